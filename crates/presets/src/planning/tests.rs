//! Tests of the planner's choices for several peers.

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::Method;
use driftless_protocol::model::ExternalShape;
use driftless_protocol::planner::{Circumstances, Peers, plan};

use super::SearchSpace;
use super::training::adjust_to_peers;
use crate::external;
use crate::presets::Overrides;
use crate::settings::{ExpectedPeers, Requested, Settings, Start, decide};

/// What `new` chooses for invited peers on home links.
fn settings(model: &str, tokens: u64, count: u32, speed: f64, spread: Option<f64>) -> Settings {
    let peers =
        ExpectedPeers { count: Some(count), tokens_per_second: Some(speed), spread, ..Default::default() };
    settings_for(model, tokens, peers)
}

fn settings_for(model: &str, tokens: u64, peers: ExpectedPeers) -> Settings {
    let (mut preset, creator) = (Manifest::preset(model).unwrap(), PeerKey::default());
    preset.training.budget_tokens = tokens;
    let data = Data::Public { files: Vec::new(), samples_per_epoch: 1 };
    let draft = preset.clone().manifest(Committee::Elected { creator }, data);
    let draft =
        Manifest { admission: Admission::Invitation { issuer: creator }, stop_at: Some(tokens), ..draft };
    decide(draft, &Requested::new(Start::Scratch(preset.into()), Overrides::default(), peers))
}

fn machines(settings: &Settings) -> f64 {
    settings.speedup.unwrap().machines
}

/// Muon's step takes as long as 8,192 tokens here, so a search that stops at the model's usual batch sizes finds one machine.
#[test]
fn a_large_model_gets_a_batch_that_outweighs_its_optimizer() {
    let chosen = settings("gpt:4-16-2048-256", 20_000_000_000, 4, 20_000.0, None);
    assert!(chosen.manifest.training.batch >= 512 && machines(&chosen) > 2.5, "{chosen:?}");
}

#[test]
fn members_that_would_lower_the_speedup_become_reserves() {
    let (model, tokens) = ("gpt:2-4-256-256", 40_000_000);
    let chosen = settings(model, tokens, 128, 200_000.0, None);
    assert!(chosen.manifest.max_contributors < 128 && chosen.manifest.features().reserves, "{chosen:?}");
    // The same peers, all of whom contribute.
    let around = Circumstances { peers: Peers { voters: 4, ..chosen.around.peers }, ..chosen.around };
    let space =
        SearchSpace { around, counts_optimizer: true, plan, batch: true, period: true, aggregation: true };
    let manifest = chosen.manifest.clone();
    let given = Manifest {
        reserves: false,
        tuned_for: None,
        timed_rounds: None,
        fast_rounds: None,
        fast_voters: false,
        forwarding: false,
        full_work: false,
        seats: None,
        planned_link: None,
        ..manifest
    };
    let all = super::Search::new(space, given, super::Recipe::Scratch).choose();
    assert!(all.plan.drawn == 128 && machines(&chosen) > all.speedup.machines, "{all:?}");
}

/// The planner tries powers of two for the contributors, so a number between them may be a little better.
#[test]
fn more_peers_get_no_worse_a_plan() {
    let speedups = [8, 12, 16, 24, 32, 128]
        .map(|peers| machines(&settings("gpt:2-4-256-256", 40_000_000, peers, 20_000.0, None)));
    assert!(speedups.is_sorted_by(|fewer, more| 0.97 * fewer <= *more), "{speedups:?}");
}

#[test]
fn faster_voters_get_no_worse_a_plan() {
    for count in [8, 16] {
        let [home, fast] = [None, Some(Rate::bytes_per_second(125_000_000))].map(|link| {
            let peers = ExpectedPeers { voter_up: link, voter_down: link, ..Default::default() };
            let peers = ExpectedPeers { count: Some(count), tokens_per_second: Some(50_000.0), ..peers };
            machines(&settings_for("gpt:4-12-768-256", 1_000_000_000, peers))
        });
        assert!(fast >= home, "{count} peers: {fast} against {home}");
    }
}

#[test]
fn many_peers_get_a_longer_outer_step_and_a_lookahead_that_shrinks_with_its_period() {
    let few = settings("gpt:4-12-768-256", 3_000_000_000, 4, 5_000.0, None).manifest;
    let adjusted = |peers, steps| {
        let mut manifest = few.clone();
        adjust_to_peers(&mut manifest, peers, steps);
        let Method::TernLoCo(method) = &manifest.method else { panic!() };
        (method.eta, manifest.training.warmup, manifest.muon_momentum, manifest.lookahead)
    };
    assert_eq!(adjusted(4, 2), (1.0, 0.02, None, None));
    assert_eq!(adjusted(16, 2), (1.3, 0.04, None, Some(0.8)));
    assert_eq!(adjusted(256, 12), (1.3, 0.04, Some(0.92), Some(0.2)));
}

#[test]
fn many_peers_on_home_links_get_four_seats_and_finer_codecs_for_fast_voters() {
    let [even, uneven] =
        [None, Some(10.0)].map(|spread| settings("gpt:4-12-768-256", 3_000_000_000, 64, 5_000.0, spread));
    let manifest = &even.manifest;
    assert!(manifest.max_seats() == 4 && manifest.fast_voters && manifest.fast_rounds.is_some(), "{even:?}");
    // The same work in fewer, larger shares makes longer runs of steps.
    assert!(machines(&uneven) > machines(&even));
}

/// What `driftless.create` gets for a script of this size, whose four peers share a dataset.
fn script(parameters: u64, steps: Option<u64>, peers: ExpectedPeers) -> Manifest {
    let shape = ExternalShape { parameters, creator_group_size: 1 };
    let mut preset = external::preset(shape, Overrides::default()).unwrap();
    (preset.method, preset.training.budget_tokens) = (external::for_peers(&preset.method, 4), 5_000_000);
    let (creator, data) = (PeerKey::default(), Data::Indexed { samples_per_epoch: 1, start_with: 1 });
    let mut draft = preset.manifest(Committee::Elected { creator }, data);
    (draft.admission, draft.outer_gain) = (Admission::Invitation { issuer: creator }, true);
    draft.stop_at = steps.map(|steps| 4 * steps * u64::from(draft.training.batch));
    decide(draft, &Requested::new(Start::Script, Overrides::default(), peers)).manifest
}

#[test]
fn a_script_gets_a_coarser_codec_where_the_links_limit_its_rounds() {
    let bits = |manifest: &Manifest| manifest.method.usual_bytes(4096) as f64 / 512.0;
    let home = ExpectedPeers { steps_per_second: Some(10.0), ..Default::default() };
    let fibre = ExpectedPeers { peer_up: Some(Rate::UNLIMITED), peer_down: Some(Rate::UNLIMITED), ..home };
    let [small, large, on_fibre] =
        [script(100_000, None, home), script(124_000_000, None, home), script(124_000_000, None, fibre)];
    assert!(
        bits(&large) < 1.0 && [bits(&small), bits(&on_fibre)] == [1.25; 2],
        "{:?}",
        [&small, &large, &on_fibre].map(bits)
    );
    // Copies of 7 ns per parameter take at most a twentieth of a round.
    let times = [small, large].map(|manifest| manifest.features().timed_rounds.unwrap().time.0 / 100_000);
    assert_eq!(times, [5, 173]);
}

/// At ten steps a second, 250 rounds of a session of 750 steps take 0.3 s each.
#[test]
fn a_short_script_gets_shorter_rounds_unless_its_blocks_or_its_copies_forbid_that() {
    let peers = ExpectedPeers { count: Some(4), steps_per_second: Some(10.0), ..Default::default() };
    let times =
        [(100_000, 5_000), (100_000, 750), (100_000, 100), (124_000_000, 750)].map(|(parameters, steps)| {
            script(parameters, Some(steps), peers).features().timed_rounds.unwrap().time.0 / 10_000
        });
    assert_eq!(times, [50, 30, 15, 1736]);
}
