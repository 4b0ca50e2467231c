//! Secure aggregation with honest peers that fail before, during and after each block of a round.

use driftless_protocol::agreed::manifest::{Data, EXTENSIBLE_RULES, Pacing, STRICT_RULES, TABLE_RULES};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::masking::{MOST, MOST_WITH_SHARES};
use driftless_protocol::session::event::{Command, Event};
use driftless_sim::faults::Fault;
use driftless_sim::search::{Draw, try_out};
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{at, closings, complete, has_event, report, until, world};

const ALL_RULES: [u32; 3] = [TABLE_RULES, STRICT_RULES, EXTENSIBLE_RULES];

/// A coordinator and four other sites.
pub(crate) fn setup(rules: u32, seed: u64, rounds: u64) -> Setup {
    let mut setup = Setup::small(seed, 1);
    mask(&mut setup, rules);
    // As with FedAvg, a round waits for all who are there.
    setup.manifest.deadline.minimum = setup.manifest.deadline.maximum;
    setup.manifest.stop_at = Some(8 * u64::from(setup.method().period) * 5 * rounds);
    setup.peers.extend((0..4).map(|_| PeerSetup::contributor()));
    setup
}

fn mask(setup: &mut Setup, rules: u32) {
    let method = setup.method();
    (method.fragments, method.tau, method.alpha, method.codec) = (1, 0, 0.0, Codec::Masked);
    setup.manifest.data = Data::Private { max_tokens_per_slot: 1 << 20 };
    (setup.manifest.max_contributors, setup.manifest.pacing) = (MOST_WITH_SHARES as u16, Pacing::Uniform);
    setup.manifest.rules = rules;
}

fn sizes(world: &World) -> Vec<usize> {
    closings(world).iter().map(|closing| closing.counted.len()).collect()
}

fn until_gathered(world: &mut World, sites: usize) {
    let gathered = |world: &World| {
        world.certified().control.gathered().is_some_and(|closing| closing.counted.len() == sites)
    };
    assert!(until(world, 600_000, gathered), "{}", report(world));
}

#[test]
fn a_site_that_drops_out_loses_only_its_own_update() {
    for (seed, rules) in (0..4).zip(ALL_RULES.into_iter().cycle()) {
        let mut world = world(setup(rules, seed, 12));
        until_gathered(&mut world, 5);
        let slot = world.certified().control.closed[0] as usize;
        // It has contributed, and reveals no shares.
        world.inject(world.now(), Fault::Crash { peer: 3, outputs: 0, down: None });
        until_gathered(&mut world, 4);
        // The coordinator starts again in the middle of a sum.
        world.inject(world.now(), Fault::Crash { peer: 0, outputs: 0, down: Some(Span::seconds(2)) });
        let done = until(&mut world, 900_000, |world| {
            [0, 1, 2, 4].iter().all(|peer| world.peers()[*peer].ending().is_some())
        });
        assert!(done, "{}", report(&world));
        let sizes = sizes(&world);
        assert_eq!(sizes[slot], 5, "{sizes:?}");
        // From rules 6 on, the restart loses the coordinator's round key, and the three others are too few for that round.
        assert_eq!(sizes[slot + 1], if rules >= STRICT_RULES { 0 } else { 4 }, "{sizes:?}");
        assert!(sizes[slot + 2..].iter().all(|size| *size == 4), "{sizes:?}");
    }
}

#[test]
fn a_power_cut_at_any_moment_is_survived() {
    for (seed, rules) in (0..16).zip(ALL_RULES.into_iter().cycle()) {
        let mut setup = setup(rules, seed, 10);
        for (peer, moment) in [(0, 2_000), (1 + seed as usize / 2 % 4, 3_500), (0, 9_000)] {
            let outputs = (seed * 5 + peer as u64) as u32 % 13;
            let down = Some(Span::millis(900));
            setup.faults.push((at(moment + 97 * seed), Fault::Crash { peer, outputs, down }));
        }
        complete(&mut world(setup), 900);
    }
}

#[test]
fn a_sum_of_two_is_never_made() {
    ALL_RULES.into_iter().for_each(lose_three_of_five);
}

fn lose_three_of_five(rules: u32) {
    let mut world = world(setup(rules, 1, 12));
    until_gathered(&mut world, 5);
    for peer in [1, 2, 3] {
        world.inject(world.now(), Fault::Crash { peer, outputs: 0, down: Some(Span::seconds(200)) });
    }
    // Two sites have too few shares to unmask the sum, so the round is abandoned.
    let gone = world.now();
    let warned = |world: &World| {
        has_event(world, 0, |event| matches!(event, Event::Warning(text) if text.contains("counted nothing")))
    };
    assert!(until(&mut world, 190_000, warned), "{}", report(&world));
    assert!(world.now() >= gone + Span::seconds(60));
    complete(&mut world, 3_600);
    let sizes = sizes(&world);
    assert!(sizes.contains(&0) && sizes.iter().all(|size| *size == 0 || *size >= 3), "{sizes:?}");
}

fn announced(world: &World, peer: usize) -> usize {
    let events = world.peers()[peer].events().iter();
    events.filter(|(_, event)| matches!(event, Event::Announced { .. })).count()
}

/// Encoding an update is what spends a privacy budget.
#[test]
fn two_sites_wait_without_sending_and_resume_with_a_third() {
    for (rules, leaves) in ALL_RULES.into_iter().flat_map(|rules| [(rules, true), (rules, false)]) {
        let mut setup = setup(rules, 2, 12);
        setup.peers.truncate(4);
        setup.peers[3].start = at(200_000);
        let mut world = world(setup);
        assert!(until(&mut world, 60_000, |world| sizes(world).len() == 2), "{}", report(&world));
        match leaves {
            true => world.command(world.now(), 2, Command::Leave),
            false => world.inject(world.now(), Fault::Crash { peer: 2, outputs: 0, down: None }),
        }
        until(&mut world, 199_000, |_| false);
        // Rules 5 have no roster, so the sites cannot know that the round in progress lacks the third.
        let wasted = usize::from(rules == TABLE_RULES);
        for peer in [0, 1] {
            assert!(announced(&world, peer) <= 2 + wasted, "rules {rules}, {leaves}: {}", report(&world));
        }
        assert_eq!(sizes(&world), [3, 3], "rules {rules}, {leaves}");
        let done = until(&mut world, 900_000, |world| world.peers()[0].ending().is_some());
        assert!(done, "rules {rules}, {leaves}: {}", report(&world));
    }
}

#[test]
fn three_of_five_sites_send_nothing_until_the_others_are_removed() {
    let mut world = world(setup(STRICT_RULES, 3, 8));
    assert!(until(&mut world, 60_000, |world| sizes(world).contains(&5)), "{}", report(&world));
    for peer in [3, 4] {
        world.inject(world.now(), Fault::Crash { peer, outputs: 0, down: None });
    }
    let (lost, before) = (world.now(), announced(&world, 1));
    let removed = until(&mut world, 600_000, |world| world.certified().control.members.len() == 3);
    assert!(removed && world.now() < lost + Span::seconds(20), "{}", report(&world));
    assert_eq!(announced(&world, 1), before);
    assert!(until(&mut world, 600_000, |world| world.peers()[0].ending().is_some()), "{}", report(&world));
    assert_eq!(sizes(&world).last(), Some(&3));
}

/// The site tells the voters that it has lost its round key, so they do not wait for its shares.
#[test]
fn a_restart_in_a_round_of_three_costs_that_round_and_no_timeout() {
    let mut setup = setup(STRICT_RULES, 4, 6);
    setup.peers.truncate(3);
    let mut world = world(setup);
    until_gathered(&mut world, 3);
    let restart = world.now();
    world.inject(restart, Fault::Crash { peer: 2, outputs: 0, down: Some(Span::seconds(1)) });
    assert!(until(&mut world, 600_000, |world| sizes(world).contains(&3)), "{}", report(&world));
    assert_eq!(sizes(&world), [0, 3]);
    assert!(world.now() < restart + Span::seconds(15), "{}", report(&world));
    complete(&mut world, 600);
}

/// A coordinator and further `sites`, with the masks of new sessions.
fn with_whole_rosters(seed: u64, sites: usize, rounds: u64) -> Setup {
    let mut setup = setup(EXTENSIBLE_RULES, seed, rounds * sites as u64 / 5);
    (setup.manifest.whole_rosters, setup.manifest.max_contributors) = (true, MOST as u16);
    setup.manifest.min_members = sites as u16;
    setup.peers.resize(sites, PeerSetup::contributor());
    setup
}

#[test]
fn a_sum_covers_all_of_up_to_32_sites() {
    for sites in [3, 11, 32] {
        let mut world = world(with_whole_rosters(1, sites, 5));
        complete(&mut world, 900);
        let sizes = sizes(&world);
        assert!(sizes.len() >= 4 && sizes.iter().all(|size| *size == sites), "{sizes:?}");
    }
}

#[test]
fn a_whole_roster_survives_a_power_cut_at_any_moment_and_never_sums_two() {
    for seed in 0..16 {
        let mut setup = with_whole_rosters(seed, 3 + seed as usize % 3, 10);
        for (peer, moment) in [(0, 2_000), (1 + seed as usize / 2 % 2, 3_500), (0, 9_000)] {
            let (outputs, down) = ((seed * 5 + peer as u64) as u32 % 13, Some(Span::millis(900)));
            setup.faults.push((at(moment + 97 * seed), Fault::Crash { peer, outputs, down }));
        }
        let mut world = world(setup);
        complete(&mut world, 900);
        assert!(
            sizes(&world).iter().all(|size| *size == 0 || *size >= 3),
            "seed {seed}: {:?}",
            sizes(&world)
        );
    }
}

/// Those of the search in which three sites stay that neither lie nor miscompute, and whose lines are not made for updates of an eighth the size.
#[test]
fn random_simulations_finish_with_secure_aggregation() {
    let mut tried = 0;
    for seed in 0..400 {
        let mut draw = Draw::streaming(seed);
        let peers = &draw.setup.peers;
        let contributors = peers.iter().filter(|peer| peer.options.contribute).count();
        let leave = draw
            .commands
            .iter()
            .filter(|command| matches!(command.command, Command::Leave | Command::Finish))
            .count();
        let thin = draw.setup.link.bandwidth.is_some() || peers.iter().any(|peer| peer.access.up.is_some());
        let broken =
            |(_, fault): &(_, Fault)| matches!(fault, Fault::Miscompute { .. } | Fault::Unreadable { .. });
        if thin
            || draw.setup.faults.iter().any(broken)
            || peers.iter().any(|peer| peer.lie.is_some())
            || draw.setup.elected
            || contributors < leave + 3
        {
            continue;
        }
        mask(&mut draw.setup, ALL_RULES[tried % 3]);
        draw.setup.manifest.whole_rosters = tried % 6 == 2;
        assert_eq!(try_out(&draw), Ok(()), "seed {seed}");
        tried += 1;
    }
    assert!(tried >= 50, "{tried}");
}
