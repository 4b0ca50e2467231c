//! A member that does not deliver does not slow the others down, and is counted again when it can be.

use driftless_protocol::agreed::manifest::Data;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Co2, Method, Overrun};
use driftless_protocol::session::event::{Command, Ending, Event};
use driftless_sim::faults::Fault;
use driftless_sim::flows::Access;
use driftless_sim::network::Link;
use driftless_sim::search::{Draw, try_out};
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{at, complete, report, until, world};

/// The admitted bandwidth in bytes per second. An exchange takes a good part of the 3 s that a slot's steps take.
const ADMITTED: u64 = 4_000;
/// How long rates are measured, in milliseconds.
const MEASURED: u64 = 300_000;

/// Why the last member does not deliver.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    Paused,
    Blocked,
    NoBlobs,
    SlowUplink,
    SlowLink,
}

/// A session without an end in which slots wait for each other. Either every member votes, or the first alone does.
fn session(members: usize, all_vote: bool) -> Setup {
    let mut setup = Setup::small(1, if all_vote { members } else { 1 });
    setup.peers.resize(members, PeerSetup::contributor());
    for (peer, step) in setup.peers.iter_mut().zip([500, 510, 490, 505]) {
        peer.step = Span::millis(step);
        peer.access = Access { up: Some(ADMITTED), down: Some(4 * ADMITTED) };
    }
    setup.link = Link { latency: Span::millis(10), jitter: Span::millis(5), ..Link::default() };
    setup.method().max_overrun = Overrun::Strict;
    (setup.manifest.stop_at, setup.manifest.slowest_link) = (None, ADMITTED);
    (setup.manifest.deadline.minimum, setup.manifest.deadline.maximum) =
        (Span::seconds(2), Span::seconds(600));
    setup
}

fn troubled(mut setup: Setup, trouble: Trouble) -> World {
    let peer = setup.peers.len() - 1;
    let access = &mut setup.peers[peer].access;
    match trouble {
        Trouble::Paused => {}
        Trouble::Blocked => {
            setup.faults.push((at(20_000), Fault::Full { peer, lasting: Span::seconds(3_600) }))
        }
        Trouble::NoBlobs => *access = Access { up: Some(1), down: Some(1) },
        Trouble::SlowUplink => access.up = Some(ADMITTED / 20),
        Trouble::SlowLink => *access = Access { up: Some(ADMITTED / 20), down: Some(ADMITTED / 20) },
    }
    let mut world = world(setup);
    if let Trouble::Paused = trouble {
        world.command(at(20_000), peer, Command::Pause);
    }
    world
}

/// Who was counted in each slot that closed after so many milliseconds.
fn slots_after(world: &World, millis: u64) -> impl Iterator<Item = &Vec<usize>> {
    let blocks = world.decided().iter().filter(move |decided| decided.at > at(millis));
    blocks.flat_map(|decided| decided.closed.iter().map(|(_, counted)| counted))
}

/// The number of contributions of the first `peers` peers that are counted in the measured time.
fn contributions(mut world: World, peers: usize) -> usize {
    until(&mut world, MEASURED, |_| false);
    slots_after(&world, 0).flatten().filter(|peer| **peer < peers).count()
}

const TROUBLES: [Trouble; 5] =
    [Trouble::Paused, Trouble::Blocked, Trouble::NoBlobs, Trouble::SlowUplink, Trouble::SlowLink];

#[track_caller]
fn others_keep_nine_tenths(others: usize, troubles: &[Trouble], setup: impl Fn(usize) -> Setup) {
    let alone = contributions(world(setup(others)), others);
    let beside: Vec<_> = troubles
        .iter()
        .map(|trouble| (trouble, contributions(troubled(setup(others + 1), *trouble), others)))
        .collect();
    println!("{alone} alone, {beside:?}");
    assert!(alone > 50 * others && beside.iter().all(|(_, counted)| 10 * counted >= 9 * alone));
}

#[test]
fn three_members_keep_their_rate_beside_a_fourth_that_does_not_deliver() {
    others_keep_nine_tenths(3, &TROUBLES, |members| session(members, false));
}

#[test]
fn three_voters_keep_their_rate_beside_a_fourth_that_does_not_deliver() {
    others_keep_nine_tenths(3, &TROUBLES, |members| session(members, true));
}

/// The creator has no other mirror, so its first pushes hang until they time out.
#[test]
fn a_creator_gets_its_rate_back_beside_its_only_member() {
    let later = |mut world: World| {
        until(&mut world, MEASURED, |_| false);
        slots_after(&world, MEASURED / 3).filter(|counted| counted.contains(&0)).count()
    };
    let alone = later(world(session(1, false)));
    let beside = [Trouble::Paused, Trouble::Blocked, Trouble::NoBlobs, Trouble::SlowUplink]
        .map(|trouble| (trouble, later(troubled(session(2, false), trouble))));
    println!("{alone} alone, {beside:?}");
    assert!(alone > 100 && beside.iter().all(|(_, counted)| 10 * counted >= 9 * alone));
}

#[test]
fn members_that_train_during_the_exchange_keep_their_rate_too() {
    let co2 = Co2 { period: 6, eta: 1.0, beta: 0.2, phi: 1.0, penalty: true, codec: Codec::E3M0 };
    others_keep_nine_tenths(3, &TROUBLES, |members| {
        let mut setup = session(members, false);
        setup.manifest.method = Method::Co2(co2.clone());
        setup
    });
}

#[test]
fn a_pause_costs_no_timeout_outlasts_a_restart_and_ends_with_resume() {
    let mut world = troubled(session(4, false), Trouble::Paused);
    world.inject(at(70_000), Fault::Crash { peer: 3, outputs: 0, down: Some(Span::seconds(1)) });
    world.command(at(120_000), 3, Command::Resume);
    until(&mut world, 120_000, |_| false);
    let times: Vec<_> =
        world.decided().iter().map(|decided| decided.at).filter(|time| *time > at(15_000)).collect();
    // Two streams close a slot about every 2 s, and the shortest timeout is 2 s more.
    assert!(times.windows(2).all(|pair| pair[1].since(pair[0]) < Span::seconds(3)), "{times:?}");
    assert!(slots_after(&world, 25_000).all(|counted| !counted.contains(&3)));
    let joins = world.peers()[3].events().iter().filter(|(_, event)| matches!(event, Event::Joined { .. }));
    assert_eq!(joins.count(), 1, "it does not rejoin while it is paused");
    until(&mut world, 160_000, |_| false);
    assert!(slots_after(&world, 135_000).all(|counted| counted.len() == 4), "{}", report(&world));
}

/// A slot that does not wait for it closes before its contribution arrives.
#[test]
fn a_distant_member_is_waited_for_again_after_it_was_blocked() {
    let mut setup = session(4, false);
    for peer in &mut setup.peers {
        (peer.step, peer.access) = (Span::millis(60), Access::default());
    }
    let far = Link { latency: Span::millis(80), ..Link::default() };
    setup.special = (0..3).flat_map(|near| [(near, 3, far), (3, near, far)]).collect();
    setup.faults.push((at(10_000), Fault::Full { peer: 3, lasting: Span::seconds(4) }));
    let mut world = world(setup);
    until(&mut world, 35_000, |_| false);
    assert!(slots_after(&world, 10_000).any(|counted| counted.len() == 3));
    assert!(slots_after(&world, 25_000).all(|counted| counted.len() == 4), "{}", report(&world));
}

#[test]
fn a_session_in_which_every_link_is_slow_counts_everybody() {
    let mut setup = session(4, false);
    setup.peers.iter_mut().for_each(|peer| peer.access.up = Some(ADMITTED / 20));
    let mut world = world(setup);
    until(&mut world, MEASURED, |_| false);
    let times = |peer: usize| slots_after(&world, 0).filter(|counted| counted.contains(&peer)).count();
    let times = [0, 1, 2, 3].map(times);
    assert!(times.iter().all(|times| *times >= 12), "{times:?}");
}

/// One member of this simulation has a twentieth of the admitted uplink.
#[test]
fn world_2995_ends_in_time() {
    assert_eq!(try_out(&Draw::with_oldest_rules(2_995)), Ok(()));
}

/// The slow member of this simulation mirrors updates, and its retry begins while a slot that skips it is still open.
#[test]
fn a_retry_does_not_delay_an_older_slot() {
    assert_eq!(try_out(&Draw::with_oldest_rules(1_159)), Ok(()));
}

/// The slow member of this simulation announces its updates while it still pushes them, so the voters fetch them too.
#[test]
fn the_fetch_of_an_update_that_was_left_out_does_not_delay_the_next_slot() {
    assert_eq!(try_out(&Draw::new(559)), Ok(()));
}

#[test]
fn a_member_that_was_offline_gets_the_final_model_from_a_peer_that_keeps_serving() {
    let mut setup = session(3, false);
    setup.manifest.stop_at = Some(8 * 6 * 3 * 10);
    setup.faults.push((at(10_000), Fault::Crash { peer: 2, outputs: 0, down: Some(Span::seconds(2_000)) }));
    setup.peers[0].options.keeps_serving = true;
    setup.faults.push((at(1_000_000), Fault::Crash { peer: 0, outputs: 0, down: Some(Span::seconds(10)) }));
    let mut world = world(setup);
    until(&mut world, 2_000_000, |_| false);
    let endings: Vec<_> = world.peers().iter().map(|peer| peer.ending()).collect();
    assert_eq!(endings, [None, Some(Ending::Complete), None]);
    world.command(at(2_100_000), 0, Command::Stop);
    complete(&mut world, 2_200);
}

/// Other members catch up by sending a fragment after fewer steps, which the minimum of rows forbids.
#[test]
fn a_site_whose_minimum_of_rows_fills_most_of_a_round_is_counted_in_full_again() {
    const LEAST_STEPS: u64 = 5;
    for (period, outages, phase) in
        (0..54).map(|case| ([5, 6, 8][case % 3], 1 + case / 3 % 3, case as u64 / 9))
    {
        let mut setup = session(3, false);
        setup.peers.iter_mut().for_each(|peer| peer.access = Access::default());
        setup.manifest.data = Data::Private { max_tokens_per_slot: 1 << 20 };
        let method = setup.method();
        (method.period, method.tau, method.alpha) = (period, 0, 0.0);
        let outage =
            |number| (at(20_000 * number + 500 * phase), Fault::Full { peer: 1, lasting: Span::seconds(10) });
        setup.faults = (1..=outages as u64).map(outage).collect();
        let samples = LEAST_STEPS * u64::from(setup.manifest.training.batch);
        let mut world = world(setup);
        until(&mut world, 1, |_| false);
        (0..3).for_each(|peer| world.require_samples(peer, samples));
        until(&mut world, 220_000, |_| false);
        let counted: Vec<usize> = slots_after(&world, 120_000).map(Vec::len).collect();
        // The slowest site takes 510 ms for a step, and a round has two slots.
        let possible = 2 * 100_000 / (510 * period as usize);
        let is_full = counted.iter().all(|sites| *sites == 3) && counted.len() >= possible * 9 / 10;
        assert!(is_full, "period {period}, {outages} outages, phase {phase}: {counted:?}");
    }
}
