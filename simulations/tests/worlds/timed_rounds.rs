//! Sessions as a plain `new` creates them, with unequal, late and distant machines at real speeds.

use std::path::Path;

use driftless_protocol::agreed::block::Change;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::{Command, Event};
use driftless_sim::faults::Fault;
use driftless_sim::network::Link;
use driftless_sim::random::Random;
use driftless_sim::scenario::Scenario;
use driftless_sim::{Lie, Setup, ValueLie, World};

use crate::support::{at, closings, counted, has_event, until, world};

/// A stand-in with the traffic of `gpt:tiny` and 8 tokens in a step.
const STAND_IN: &str = "tokens = 400_000\nbatch = 2\n[cost-model]\nparameters = 834_304\nloss = [[0, 5.0]]";
/// A real model that trains in no time.
const REAL: &str =
    "model = 'gpt:4-1-4-4'\ndata = 'tinyshakespeare.txt'\nreal-costs = true\ntokens = 400_000\nbatch = 2";

/// The first peer creates the session. Each is given by the milliseconds of its step and the second in which it starts.
fn setup(fields: &str, round_trip: u64, peers: &[(u64, u64)]) -> Setup {
    let mut text = format!(
        "name = 'x'\nmethod = 'auto'\nforecast = false\ncommittee = 'elected'\n{fields}\n[network]\nlatency = '{}ms'\n",
        round_trip / 2
    );
    for (index, (step, start)) in peers.iter().enumerate() {
        let role = if index == 0 { "voter" } else { "contributor" };
        text += &format!(
            "[[peers]]\nrole = '{role}'\nstep = '{step}ms'\nstart = '{start}s'\nup = '20Mbit'\ndown = '100Mbit'\nkeep-history = false\n"
        );
    }
    let beside_the_text = Path::new(env!("CARGO_MANIFEST_DIR")).join("../compute/data/scenario.toml");
    Scenario::parse(&text).unwrap().located_at(&beside_the_text).plan().unwrap().setup
}

/// The steps and the rounds per second that a session counts between two moments, which are given in seconds.
fn rates(world: &mut World, from: u64, to: u64) -> (f64, f64) {
    until(world, 1000 * to, |_| false);
    let rounds = world
        .decided()
        .iter()
        .filter(|block| block.at >= at(1000 * from) && block.closed.iter().any(|(slot, _)| slot.stream == 0));
    let rounds: Vec<_> = rounds.collect();
    let (first, last) = (rounds[0], rounds[rounds.len() - 1]);
    let seconds = last.at.since(first.at).0 as f64 / 1e6;
    ((last.tokens - first.tokens) as f64 / 8.0 / seconds, (rounds.len() - 1) as f64 / seconds)
}

fn was_counted(world: &World, peer: usize) -> bool {
    world.certified().control.member(&world.peers()[peer].key).is_some_and(|member| member.counted > 0)
}

#[test]
fn the_counted_rate_is_the_sum_of_the_speeds_whoever_creates_and_whenever_the_others_join() {
    for seed in 0..10 {
        let mut random = Random::new(seed, "machines");
        let mut peers: Vec<_> = (0..2 + random.below(4))
            .map(|_| (50 * [1, 3, 10, 30, 100][random.below(5) as usize], random.below(15)))
            .collect();
        peers[0].1 = 0;
        let round_trip = 10 + random.below(291);
        let mut world = world(setup(STAND_IN, round_trip, &peers));
        let (steps, _) = rates(&mut world, 30, 120);
        let speeds = peers.iter().map(|(step, _)| 1000.0 / *step as f64);
        let (sum, fastest) = (speeds.clone().sum::<f64>(), speeds.fold(0.0, f64::max));
        let cell = format!("{peers:?} at {round_trip} ms: {steps:.2} of {sum:.2} steps a second");
        assert!(steps >= 0.9 * sum && steps >= 0.95 * fastest, "{cell}");
        for peer in 0..peers.len() {
            assert!(
                was_counted(&world, peer)
                    && !has_event(&world, peer, |event| matches!(event, Event::Removed { .. })),
                "{cell}"
            );
        }
    }
}

#[test]
fn slow_members_and_a_slow_creator_do_not_lengthen_the_rounds_of_fast_ones() {
    let rounds = |peers: &[(u64, u64)]| rates(&mut world(setup(STAND_IN, 100, peers)), 30, 90).1;
    let fast = rounds(&[(50, 0); 3]);
    for slow in [500, 1500, 5000] {
        let mixed = rounds(&[(slow, 0), (50, 0), (50, 0), (50, 0), (slow, 7)]);
        // A member may be late by a quarter of a round.
        assert!(mixed >= fast / 1.25, "{mixed} rounds a second with steps of {slow} ms, and {fast} without");
    }
}

#[test]
fn the_fastest_member_sets_the_rounds_although_slow_ones_do_most_of_the_work() {
    let rounds = |slow: usize| {
        let peers: Vec<_> = [(300, 0)].into_iter().chain(vec![(2000, 0); slow]).collect();
        rates(&mut world(setup(STAND_IN, 20, &peers)), 30, 90).1
    };
    let (six, seven) = (rounds(6), rounds(7));
    assert!(seven >= six / 1.25, "{seven} rounds a second with seven slow members, and {six} with six");
}

/// A joiner fetched one block per round trip, while the creator made more.
#[test]
fn a_late_joiner_is_counted_within_15_seconds() {
    for (period, step) in [("", 66), ("", 7), ("period = 4", 66)] {
        for round_trip in [10, 100, 300] {
            let mut world = world(setup(&format!("{period}\n{REAL}"), round_trip, &[(step, 0), (66, 10)]));
            assert!(until(&mut world, 25_000, |world| was_counted(world, 1)), "{period} {step} {round_trip}");
        }
    }
}

/// The creator's rounds take 30 seconds or more, and the joiner sat out two of them. It may wait for one step, and no second.
#[test]
fn a_fast_joiner_does_not_wait_for_the_rounds_of_a_slow_creator() {
    let fields = format!(
        "{REAL}\n[session.extensions]\nfull_work.value = true\ntimed_rounds.value = {{ time = '500ms', steps = 30 }}"
    );
    for (step, start) in [(1000, 5), (1000, 35), (5000, 7)] {
        let mut world = world(setup(&fields, 100, &[(step, 0), (66, start)]));
        assert!(until(&mut world, 1000 * (start + 6), |world| was_counted(world, 1)), "{start}");
    }
}

/// Each snapshot took longer than the interval between two, so joiners fetched one after another.
#[test]
fn several_joiners_catch_up_although_snapshots_are_large() {
    let mut world = world(setup(STAND_IN, 100, &[&[(50, 0); 2][..], &[(50, 60); 4]].concat()));
    assert!(until(&mut world, 85_000, |world| (2..6).all(|peer| was_counted(world, peer))));
}

#[test]
fn a_distant_peer_catches_up_with_many_peers_on_a_fast_network() {
    let mut setup = setup(REAL, 10, &[&[(66, 0); 8][..], &[(66, 10)]].concat());
    let far = Link { latency: Span::millis(150), ..setup.link };
    setup.special.extend((0..8).flat_map(|peer| [(peer, 8, far), (8, peer, far)]));
    assert!(until(&mut world(setup), 25_000, |world| was_counted(world, 8)));
}

#[test]
fn with_a_given_period_a_fast_member_is_counted_in_full_among_slow_ones() {
    let peers = [(12, 0), (360, 5), (360, 5), (360, 5)];
    let (steps, _) = rates(&mut world(setup(&format!("period = 4\n{STAND_IN}"), 10, &peers)), 20, 60);
    assert!(steps >= 1000.0 / 12.0, "{steps}");
}

#[test]
fn a_period_that_the_owner_sets_replaces_the_time() {
    let mut setup = setup(STAND_IN, 10, &[(100, 0); 2]);
    setup.faults.push((at(10_000), Fault::Change(Change::Period(40))));
    let (_, rounds) = rates(&mut world(setup), 20, 100);
    assert!((rounds - 0.25).abs() < 0.02, "{rounds}");
}

#[test]
fn a_partner_with_empty_updates_is_reported() {
    let mut setup = setup(REAL, 100, &[(66, 0); 2]);
    setup.peers[1].lie = Some(Lie::Values(ValueLie::Zeros));
    let mut world = world(setup);
    until(&mut world, 15_000, |_| false);
    let warning = format!("the updates of member {} are empty", world.peers()[1].key.short());
    assert!(has_event(&world, 0, |event| matches!(event, Event::Warning(text) if text.contains(&warning))));
}

#[test]
fn training_waits_for_the_required_members() {
    let fields = format!("{STAND_IN}\n[session.extensions]\nmin_members.value = 3");
    let mut world = world(setup(&fields, 100, &[(100, 0), (100, 5), (100, 20)]));
    assert!(!until(&mut world, 20_000, |world| has_event(world, 0, |event| matches!(
        event,
        Event::Trained { .. }
    ))));
    until(&mut world, 30_000, |_| false);
    assert_eq!(closings(&world)[0].counted.len(), 3);
}

/// A creator is paused until its script attaches.
#[test]
fn the_first_round_waits_for_a_creator_that_has_resumed_before_the_others_came() {
    let fields = format!("period = 4\n{STAND_IN}\n[session.extensions]\nmin_members.value = 2");
    let mut world = world(setup(&fields, 10, &[(200, 0), (50, 5)]));
    world.command(at(100), 0, Command::Pause);
    world.command(at(2_000), 0, Command::Resume);
    until(&mut world, 30_000, |_| false);
    assert_eq!(closings(&world)[0].counted.len(), 2);
}

#[test]
fn no_step_is_lost_because_it_spans_several_rounds() {
    for seconds in [7, 12, 20] {
        let (step, link) = (1000 * seconds + 300, "up = '1000Mbit'\ndown = '1000Mbit'\nkeep-history = false");
        let text = format!(
            "name = 'x'\nmethod = 'auto'\ncommittee = 'elected'\nduration = '10min'\n\
             session.method.tern-loco = {{ fragments = 1, period = 1 }}\n\
             session.extensions.timed_rounds.value = {{ steps = 1, time = '500ms' }}\n\
             cost-model = {{ parameters = 10_000, loss = [[0, 5.0]] }}\n\
             [[peers]]\nrole = 'voter'\nstep = '1s'\n{link}\n[[peers]]\nrole = 'contributor'\ncount = 2\nstep = '{step}ms'\n{link}"
        );
        let mut world = world(Scenario::parse(&text).unwrap().plan().unwrap().setup);
        until(&mut world, 400_000, |_| false);
        // Joining, and the step that is under way at the end, may each cost one.
        let (steps, possible) = (counted(&world, 1).len() as u64, 400_000 / step);
        assert!(steps + 2 >= possible, "{steps} of {possible} steps of {step} ms");
    }
}
