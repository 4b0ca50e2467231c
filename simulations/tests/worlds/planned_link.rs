//! Sessions as `new` creates them for home links, at real sizes in the cost model. The creator is the only voter at first.

use driftless_presets::presets::Overrides;
use driftless_presets::settings::{ExpectedPeers, LATENCY, Requested, Start, decide};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, EXTENSIBLE_RULES, Manifest};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use driftless_protocol::model::Model;
use driftless_protocol::planner::Plan;
use driftless_protocol::session::Obstacle;
use driftless_protocol::session::event::{Event, Waiting};
use driftless_sim::engine::{CostModel, EngineKind, LossCurve};
use driftless_sim::faults::Fault;
use driftless_sim::flows::Access;
use driftless_sim::random::Random;
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{at, has_event, until, world};

/// The payload that 20 and 100 Mbit/s carry, in bytes per second.
const HOME: Access = Access { up: Some(2_090_000), down: Some(10_450_000) };
/// Models of 1M, 11M, 124M, 0.6B, 1.6B and 8B parameters.
const MODELS: [&str; 6] = [
    "gpt:tiny",
    "gpt:6-6-384-256",
    "gpt:gpt2",
    "gpt:28-21-1344-1024",
    "gpt:32-16-2048-1024",
    "gpt:40-32-4096-1024",
];

/// What a creator asks for, and who comes.
#[derive(Debug, Clone)]
struct Job {
    model: &'static str,
    method: Option<MethodName>,
    period: Option<u32>,
    tokens: u64,
    tokens_per_second: f64,
    has_forecast: bool,
    /// The second in which each peer starts.
    starts: Vec<u64>,
}

impl Job {
    /// 124M parameters on fast GPUs, with friends who come a minute late.
    fn gpt2(peers: usize) -> Job {
        let starts = (0..peers).map(|peer| if peer == 0 { 0 } else { 60 }).collect();
        let (tokens, tokens_per_second) = (10_000_000_000, 50_000.0);
        Job {
            model: "gpt:gpt2",
            method: None,
            period: None,
            tokens,
            tokens_per_second,
            has_forecast: false,
            starts,
        }
    }

    /// A job for 2 to 8 machines of 3 to 100 TFLOP/s, with about 40 rounds. The friends come within the time of the first two.
    fn sampled(seed: u64) -> Job {
        use MethodName::{Co2, MuLoCo, SparseLoCo, StreamingDiLoCo, TernLoCo};
        let mut random = Random::new(seed, "job");
        let methods =
            [None, Some(StreamingDiLoCo), Some(SparseLoCo), Some(Co2), None, Some(MuLoCo), Some(TernLoCo)];
        let (model, method) = (MODELS[seed as usize % MODELS.len()], methods[seed as usize % methods.len()]);
        let parameters = Model::named(model).unwrap().parameters() as f64;
        let mut job = Job {
            model,
            method,
            period: random.chance(200).then_some(60),
            tokens: (20.0 * parameters).min(3e8) as u64,
            tokens_per_second: [3e12, 1e13, 3e13, 1e14][random.below(4) as usize]
                / (6.0 * parameters).max(5e8),
            has_forecast: random.chance(500),
            starts: vec![0; [2, 3, 4, 5, 8][random.below(5) as usize]],
        };
        if parameters > 1e9 {
            // Rounds take up to hours, and the simulation's time grows with the square of the peers.
            job.starts.truncate(3);
        }
        let pace = job.planned().1.pace;
        job.tokens = ((40.0 * pace.period).max(60.0) * pace.tokens_per_second) as u64;
        job.starts[1..].fill_with(|| 1 + random.below(5 + 2 * pace.period as u64));
        job
    }

    /// The simulation, whose stand-in takes the steps of the real model, and the plan for the peers that come.
    fn planned(&self) -> (Setup, Plan) {
        let mut setup = Setup { elected: true, ..Setup::small(1, self.starts.len()) };
        let (creator, preset) = (setup.signers()[0].key(), Manifest::preset(self.model).unwrap());
        let mut peers = ExpectedPeers::default();
        (peers.count, peers.tokens_per_second) =
            (Some(self.starts.len() as u32), Some(self.tokens_per_second));
        let given = Overrides {
            method: self.method,
            period: self.period,
            budget_tokens: Some(self.tokens),
            ..Overrides::default()
        };
        let forecast = if self.has_forecast { peers } else { ExpectedPeers::default() };
        let requested = Requested::new(Start::Scratch(preset.clone().into()), given, forecast);
        let preset = Overrides { method: Some(requested.method(&preset.model, false)), ..given }
            .apply(preset)
            .unwrap();
        let mut draft = preset.manifest(Committee::Elected { creator }, setup.manifest.data.clone());
        (draft.admission, draft.stop_at, draft.rules) =
            (Admission::Invitation { issuer: creator }, Some(self.tokens), EXTENSIBLE_RULES);
        draft.set_owner(Some(creator));
        let choice = decide(draft, &requested).estimate(&peers);

        let Manifest { model, training, method, .. } = &choice.manifest;
        let Model::Gpt(mut stand_in) = setup.manifest.model else { unreachable!() };
        // As in a scenario, the stand-in of a large model has a layer for about 134M parameters.
        let layers = if model.parameters() > 1 << 31 { model.parameters() >> 27 } else { 1 };
        stand_in.layers = (layers as u16).next_multiple_of(method.fragments());
        let tokens = self.tokens / u64::from(training.batch * model.context()) * u64::from(stand_in.context);
        let cost = CostModel { parameters: model.parameters(), losses: LossCurve::new(&[(0, 1)]).unwrap() };
        setup.manifest = Manifest {
            name: "job".into(),
            model: Model::Gpt(stand_in),
            stop_at: Some(tokens),
            ..choice.manifest
        };
        (setup.manifest.training.batch, setup.manifest.training.budget_tokens) = (1, tokens);
        setup.link.latency = Span::millis(LATENCY);
        for (index, (peer, start)) in setup.peers.iter_mut().zip(&self.starts).enumerate() {
            let (step, engine) =
                (Span((1e6 / choice.around.steps_per_second) as u64), EngineKind::Cost(cost.clone()));
            *peer = PeerSetup {
                seat: index == 0,
                start: at(1000 * start),
                step,
                engine,
                access: HOME,
                ..PeerSetup::candidate()
            };
            peer.options.keep_history = false;
        }
        (setup, choice.plan)
    }
}

/// The second at which each round ended, and the peers that it counted.
fn rounds(world: &World) -> impl Iterator<Item = (f64, &[usize])> {
    world.decided().iter().flat_map(|block| {
        let first = block.closed.iter().filter(|(slot, counted)| slot.stream == 0 && !counted.is_empty());
        first.map(|(_, counted)| (block.at.0 as f64 / 1e6, &counted[..]))
    })
}

fn was_warned(world: &World, peer: usize, words: &str) -> bool {
    has_event(world, peer, |event| matches!(event, Event::TooSlow { warning, .. } if warning.contains(words)))
}

/// Runs a job to its end. It passes if it takes the planned time within 25%, counts every peer in 80% of the rounds after the first
/// quarter, and calls no peer too slow.
fn runs_as_planned(seed: u64) -> bool {
    let job = Job::sampled(seed);
    let (setup, Plan { pace, drawn, .. }) = job.planned();
    let mut world = world(setup);
    until(&mut world, (2000.0 * pace.seconds) as u64, |world| {
        world.charter().is_complete(&world.certified().control)
    });
    let seconds = world.now().0 as f64 / 1e6;
    let later: Vec<_> = rounds(&world).filter(|(end, _)| *end > seconds / 4.0).collect();
    let counted = |peer| later.iter().filter(|(_, counted)| counted.contains(&peer)).count();
    let mut counts: Vec<usize> = (0..job.starts.len()).map(counted).collect();
    counts.sort_unstable();
    // A forecast may leave some peers as reserves.
    let (least, ratio) = (counts[counts.len() - drawn as usize], pace.seconds / seconds);
    println!(
        "seed {seed}: planned {ratio:.2} of {seconds:.0} s, every peer in {least} of {} rounds; {job:?}",
        later.len()
    );
    (0.75..=1.25).contains(&ratio)
        && 5 * least >= 4 * later.len().max(1)
        && !was_warned(&world, 0, "cannot follow")
}

#[test]
fn late_friends_train_and_the_session_takes_the_planned_time() {
    assert!([1, 2, 20, 25].into_iter().all(runs_as_planned));
}

#[test]
#[ignore = "takes minutes; the long part `planned-link` runs it"]
fn late_friends_train_at_every_size_with_every_method() {
    let failed: Vec<u64> = (0..42).filter(|seed| !runs_as_planned(*seed)).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}

/// The seconds of a round between two moments, in seconds, and the world at the second of them.
fn round_between(setup: Setup, from: u64, to: u64) -> (f64, World) {
    let mut world = world(setup);
    until(&mut world, 1000 * to, |_| false);
    let ends: Vec<f64> = rounds(&world).map(|(end, _)| end).filter(|end| *end > from as f64).collect();
    ((ends[ends.len() - 1] - ends[0]) / (ends.len() - 1) as f64, world)
}

#[test]
fn a_member_on_a_slower_link_does_not_slow_the_others_and_it_and_the_owner_are_warned() {
    let (equal, _) = Job::gpt2(5).planned();
    let (usual, _) = round_between(equal.clone(), 500, 700);
    for access in [Access { up: Some(200_000), ..HOME }, Access { down: Some(200_000), ..HOME }] {
        let mut setup = equal.clone();
        setup.peers[4].access = access;
        let (seconds, world) = round_between(setup, 500, 700);
        assert!(seconds <= 1.1 * usual, "{access:?}: rounds of {seconds} s instead of {usual} s");
        assert!(
            was_warned(
                &world,
                4,
                "this peer cannot follow the session, which is planned for links of 20Mbit up"
            ),
            "{access:?}"
        );
        assert!(
            was_warned(&world, 0, &format!("peer {} cannot follow", world.peers()[4].key.short())),
            "{access:?}"
        );
        assert!(!(1..4).any(|peer| was_warned(&world, peer, "cannot follow")), "{access:?}");
    }
}

#[test]
fn a_member_that_restarts_on_a_faster_link_is_counted_again_and_the_warning_ends() {
    for access in [Access { up: Some(200_000), ..HOME }, Access { down: Some(200_000), ..HOME }] {
        let (mut setup, _) = Job::gpt2(5).planned();
        setup.peers[4].access = access;
        let restart = Fault::Crash { peer: 4, outputs: 0, down: Some(Span::seconds(20)) };
        setup.faults =
            vec![(at(701_000), Fault::Bandwidth { peer: 4, access: HOME }), (at(710_000), restart)];
        let mut world = world(setup);
        let key = world.peers()[4].key;
        let applies = |world: &World| world.peers()[0].session().unwrap().is_still_too_slow(&key);
        until(&mut world, 700_000, |_| false);
        assert!(was_warned(&world, 0, "cannot follow") && applies(&world), "{access:?}");
        until(&mut world, 800_000, |_| false);
        assert!(applies(&world) && until(&mut world, 1_200_000, |world| !applies(world)), "{access:?}");
        until(&mut world, 1_400_000, |_| false);
        let mut later = rounds(&world).filter(|(end, _)| *end > 1_200.0).peekable();
        assert!(later.peek().is_some() && later.all(|(_, counted)| counted.contains(&4)), "{access:?}");
    }
}

#[test]
fn a_member_that_trains_ahead_reports_that_the_voter_is_gone() {
    let (mut setup, _) = Job { tokens_per_second: 2000.0, starts: vec![0; 2], ..Job::gpt2(2) }.planned();
    setup.faults.push((at(2_000_000), Fault::Crash { peer: 0, outputs: 0, down: None }));
    let mut world = world(setup);
    let reports = |world: &World| {
        world.peers()[1].session().is_some_and(|session| {
            session.status().waiting == Waiting::No
                && matches!(session.obstacle(world.now()), Some(Obstacle::Voters(_)))
        })
    };
    assert!(!until(&mut world, 2_000_000, reports));
    assert!(until(&mut world, 2_060_000, reports));
}
