//! Tests of SPSA and FZOO with the settings of `driftless new`, among members that are unequal, late or absent.

use driftless_protocol::agreed::manifest::Admission;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::{Command, Event};
use driftless_sim::faults::Fault;
use driftless_sim::scenario::Scenario;
use driftless_sim::{Setup, World};

use crate::support::{at, closings, has_event, report, until, world};

/// The steps of all members together.
const STEPS: u64 = 640;

/// A sole voter and contributors, whose ordinary steps would take these milliseconds. FZOO's take three times as long.
fn setup(method: &str, millis: &[u64]) -> Setup {
    let role = |peer| if peer == 0 { "voter" } else { "contributor" };
    let peer = |(peer, step)| format!("[[peers]]\nrole = \"{}\"\nstep = \"{step}ms\"\n", role(peer));
    let peers: String = millis.iter().enumerate().map(peer).collect();
    let text =
        format!("name = \"x\"\nmethod = \"{method}\"\ntokens = 1000\n[network]\nlatency = \"40ms\"\n{peers}");
    let mut setup = Scenario::parse(&text).unwrap().plan().unwrap().setup;
    let tokens = STEPS * step_tokens(&setup);
    (setup.manifest.stop_at, setup.manifest.training.budget_tokens) = (Some(tokens), tokens);
    setup.manifest.min_members = millis.len() as u16;
    setup
}

fn step_tokens(setup: &Setup) -> u64 {
    u64::from(setup.manifest.training.batch) * u64::from(setup.manifest.model.context())
}

/// Runs until the voter has ended, and returns the second of the last block.
fn finish(world: &mut World) -> u64 {
    assert!(until(world, 100_000_000, |world| world.peers()[0].ending().is_some()), "{}", report(world));
    world.decided().last().unwrap().at.0 / 1_000_000
}

#[test]
fn a_scenario_charges_a_third_of_a_step_for_each_forward_pass() {
    let steps = ["spsa", "fzoo"].map(|method| setup(method, &[300]).peers[0].step.as_millis());
    assert_eq!(steps, [1600, 900]);
}

/// Steps used to wait for two seconds at most, and the first batch after `min_members` for its deadline.
#[test]
fn slightly_unequal_members_all_take_every_step_from_the_start_to_the_last_token() {
    let mut world = world(setup("fzoo", &[6000, 6600, 8000, 8000]));
    let seconds = finish(&mut world);
    // 160 steps of 24 s, and the voter's audits.
    assert!(seconds < 3840 * 11 / 10, "{seconds}");
    let steps: u32 = closings(&world).iter().flat_map(|batch| &batch.counted).map(|one| one.work.steps).sum();
    assert!((STEPS..STEPS + 4).contains(&steps.into()), "{steps}");
}

#[test]
fn three_slow_members_cost_under_five_percent_and_are_warned() {
    let alone = finish(&mut world(setup("fzoo", &[100])));
    for millis in [[100, 1000, 1000, 1000], [1000, 1000, 1000, 100], [100, 300, 300, 300]] {
        let mut world = world(setup("fzoo", &millis));
        let seconds = finish(&mut world);
        assert!(seconds <= alone * 105 / 100, "{millis:?}: {seconds} s, and {alone} s alone");
        let is_warning =
            |event: &Event| matches!(event, Event::Warning(text) if text.contains("few of this peer's"));
        assert_eq!(
            [0, 1, 2, 3].map(|peer| has_event(&world, peer, is_warning)),
            millis.map(|step| step > 100)
        );
    }
}

#[test]
fn a_member_that_pauses_keeps_its_steps_and_is_counted_again_afterwards() {
    let mut world = world(setup("fzoo", &[100, 100]));
    world.command(at(10_000), 1, Command::Pause);
    world.command(at(45_000), 1, Command::Resume);
    finish(&mut world);
    // A batch takes 19 s.
    let members: Vec<usize> = closings(&world).iter().map(|batch| batch.counted.len()).collect();
    assert_eq!(members[..5], [2, 1, 2, 2, 2]);
}

/// Tokens used to be counted while most members were absent, and after the schedule's end.
#[test]
fn tokens_are_counted_exactly_in_the_blocks_that_change_the_model() {
    for is_open in [false, true] {
        let mut setup = setup("fzoo", &[100; 4]);
        setup.manifest.training.budget_tokens /= 2;
        if is_open {
            setup.manifest.admission = Admission::Open;
        }
        setup.faults.extend((1..4).map(|peer| (at(30_000), Fault::Crash { peer, outputs: 0, down: None })));
        let mut world = world(setup);
        let state =
            |world: &World| (world.certified().control.counted_tokens, world.certified().outer(0).digest());
        let mut before = state(&world);
        let has_ended = until(&mut world, 200_000, |world| {
            let after = state(world);
            assert_eq!(before.0 == after.0, before.1 == after.1, "{}", report(world));
            before = after;
            world.peers()[0].ending().is_some()
        });
        assert!(has_ended, "{}", report(&world));
    }
}

#[test]
fn lists_keep_within_the_least_bandwidth_that_a_member_may_allow() {
    let mut setup = setup("fzoo", &[1; 4]);
    (setup.manifest.slowest_link, setup.link.latency) = (2_000, Span::millis(1));
    // Each of 160 lists goes to three members, in packets of over 100 bytes.
    assert!(finish(&mut world(setup)) >= 160 * 3 * 100 / 2_000);
}
