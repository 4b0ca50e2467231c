//! Tests of peers that keep failing: a short form of the chaos table, and the cost of one failure.

use driftless_protocol::agreed::block::Slot;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use driftless_protocol::session::event::Event;
use driftless_sim::World;
use driftless_sim::faults::Fault;
use driftless_sim::table::chaos::{Cell, Terms};
use driftless_sim::timesheet::Timesheet;

use crate::support::{at, until};

const TERMS: Terms = Terms { seed: 1, lasting: Span::seconds(1_200), decoupled: false };

fn cell(minutes: u64) -> Cell {
    Cell { peers: 8, failures: Some(Span::seconds(60 * minutes)) }
}

#[test]
fn most_tokens_are_counted_though_machines_keep_failing() {
    let undisturbed = Cell { peers: 8, failures: None }.run(TERMS).unwrap();
    let outcome = cell(15).run(TERMS).unwrap();
    let goodput = outcome.tokens as f64 / undisturbed.tokens as f64;
    assert!(outcome.crashes > 0 && goodput > 0.8, "{goodput} with {} failures", outcome.crashes);
    assert!(goodput > cell(15).synchronous(TERMS));
}

#[test]
fn a_seed_replays_its_chaos() {
    let terms = Terms { lasting: Span::seconds(300), ..TERMS };
    let outcome = cell(5).run(terms).unwrap();
    assert_eq!(outcome, cell(5).run(terms).unwrap());
    assert_ne!(outcome.trace, cell(5).run(Terms { seed: 2, ..terms }).unwrap().trace);
}

/// Voters must not wait until the deadline for a peer that they saw disconnect. When it is back, it must
/// fall into phase with the others, or they would wait for it at every slot.
#[test]
fn one_failure_stalls_no_other_peer() {
    let mut setup = Cell { peers: 8, failures: None }.setup(TERMS);
    setup.faults.push((at(410_000), Fault::Crash { peer: 3, outputs: 0, down: Some(Span::seconds(20)) }));
    let mut world = World::new(setup).unwrap();
    until(&mut world, 600_000, |_| false);
    let decided = world.decided();
    for pair in decided.windows(2) {
        assert!(pair[1].at.since(pair[0].at) < Span::seconds(17), "{:?}", pair[1]);
    }
    let left_out = decided.iter().flat_map(|decided| &decided.closed).filter(|(_, peers)| peers.len() < 8);
    assert!(left_out.count() <= 3);
}

/// Eight voters of TernLoCo, of whom these are off from second 100 on for this long.
fn with_outage(peers: &[usize], seconds: u64) -> World {
    let mut setup = Cell { peers: 8, failures: None }.setup_of(TERMS, MethodName::TernLoCo);
    let down = Some(Span::seconds(seconds));
    setup.faults =
        peers.iter().map(|peer| (at(100_000), Fault::Crash { peer: *peer, outputs: 0, down })).collect();
    let mut world = World::new(setup).unwrap();
    until(&mut world, 600_000, |world| {
        let ends_a_period = |closed: &[_]| matches!(closed, [(Slot { stream: 0, .. }, _), ..]);
        world.decided().last().is_some_and(|last| last.at > at(400_000) && ends_a_period(&last.closed))
    });
    world
}

#[test]
fn peers_train_through_a_minute_without_a_quorum_and_it_is_counted() {
    let world = with_outage(&[0, 1, 2], 60);
    let sheet = Timesheet::of(&world);
    let all: f64 = sheet.columns().iter().map(|(_, seconds)| seconds).sum();
    assert!((all - 8.0 * world.now().0 as f64 / 1e6).abs() < 1e-3, "{sheet:?}");
    assert_eq!(sheet.off, 180.0);
    // Each of the three loses its ten seconds since the last contribution, and every peer has a few in
    // flight.
    assert!(sheet.counted > all - 180.0 - 3.0 * 10.0 - 8.0 * 3.0, "{sheet:?}");
}

#[test]
fn after_an_outage_all_contribute_at_the_same_time_again() {
    let world = with_outage(&[0, 1, 2], 47);
    for peer in world.peers() {
        let announced = peer
            .events()
            .iter()
            .rfind(|(_, event)| matches!(event, Event::Announced { slot, .. } if slot.stream == 0));
        assert!(world.now().since(announced.unwrap().0) < Span::seconds(3), "{announced:?}");
    }
}

/// Its turn would cost the 3 s in which a proposal may come, and the one in which more votes may.
#[test]
fn the_proposal_of_a_voter_that_is_gone_is_not_waited_for() {
    let world = with_outage(&[0], 1_000);
    for pair in world.decided().windows(2).filter(|pair| pair[0].at > at(140_000)) {
        assert!(pair[1].at.since(pair[0].at) < Span::seconds(15 + 3), "{pair:?}");
    }
}

#[test]
fn in_a_large_session_turns_last_and_every_member_gets_some() {
    let mut setup = Cell { peers: 16, failures: None }.setup_of(TERMS, MethodName::TernLoCo);
    setup.peers[1..].iter_mut().for_each(|peer| peer.seat = false);
    setup.manifest.max_contributors = 4;
    let mut world = World::new(setup).unwrap();
    until(&mut world, 6_000_000, |_| false);
    let closed = world.decided().iter().flat_map(|decided| &decided.closed);
    let counted: Vec<&Vec<usize>> =
        closed.filter(|(slot, _)| slot.stream == 0).map(|(_, peers)| peers).collect();
    let stayed: usize =
        counted.windows(2).map(|pair| pair[0].iter().filter(|peer| pair[1].contains(peer)).count()).sum();
    // Three in four, and a few by the shuffle; by that alone it would be one in four.
    let share = stayed as f64 / (4 * counted.len()) as f64;
    assert!((0.7..0.85).contains(&share), "{share}");
    assert!((0..16).all(|peer| counted.iter().any(|peers| peers.contains(&peer))));
}
