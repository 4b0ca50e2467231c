//! Secure aggregation: two blocks make a sum, whoever goes before, between and after them.

use driftless_protocol::agreed::manifest::{Data, Pacing};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::masking::MOST;
use driftless_protocol::session::event::{Command, Event};
use driftless_sim::faults::Fault;
use driftless_sim::search::{Draw, try_out};
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{at, closings, complete, report, told, until, world};

/// A coordinator and four other houses.
fn setup(seed: u64, rounds: u64) -> Setup {
    let mut setup = Setup::small(seed, 1);
    mask(&mut setup);
    // As with FedAvg, a round waits for all who are there.
    setup.manifest.deadline.minimum = setup.manifest.deadline.maximum;
    setup.manifest.stop_at = Some(8 * u64::from(setup.method().period) * 5 * rounds);
    setup.peers.extend((0..4).map(|_| PeerSetup::contributor()));
    setup
}

fn mask(setup: &mut Setup) {
    let method = setup.method();
    (method.fragments, method.tau, method.alpha, method.codec) = (1, 0, 0.0, Codec::Masked);
    setup.manifest.data = Data::Private { max_tokens_per_slot: 1 << 20 };
    (setup.manifest.max_contributors, setup.manifest.pacing) = (MOST as u16, Pacing::Uniform);
    setup.manifest.rules = setup.manifest.needed_rules();
}

fn sizes(world: &World) -> Vec<usize> {
    closings(world).iter().map(|closing| closing.counted.len()).collect()
}

fn until_gathered(world: &mut World, houses: usize) {
    let gathered = |world: &World| {
        world.certified().control.gathered().is_some_and(|closing| closing.counted.len() == houses)
    };
    assert!(until(world, 600_000, gathered), "{}", report(world));
}

#[test]
fn whoever_goes_loses_its_own_update_only() {
    for seed in 0..4 {
        let mut world = world(setup(seed, 12));
        until_gathered(&mut world, 5);
        let slot = world.certified().control.closed[0] as usize;
        // It contributed, and says nothing of its masks any more.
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
        assert!(sizes[slot + 1..].iter().all(|size| *size == 4), "{sizes:?}");
    }
}

#[test]
fn a_power_cut_at_any_moment_is_survived() {
    for seed in 0..16 {
        let mut setup = setup(seed, 10);
        for (peer, moment) in [(0, 2_000), (1 + seed as usize % 4, 3_500), (0, 9_000)] {
            let outputs = (seed * 5 + peer as u64) as u32 % 13;
            let down = Some(Span::millis(900));
            setup.faults.push((at(moment + 97 * seed), Fault::Crash { peer, outputs, down }));
        }
        complete(&mut world(setup), 900);
    }
}

#[test]
fn a_sum_of_two_is_never_made() {
    let mut world = world(setup(1, 12));
    until_gathered(&mut world, 5);
    for peer in [1, 2, 3] {
        world.inject(world.now(), Fault::Crash { peer, outputs: 0, down: Some(Span::seconds(200)) });
    }
    // Of five houses three are needed to know the masks: the sum is given up, and two learn nothing from each other.
    let gone = world.now();
    let warned = |world: &World| {
        told(world, 0, |event| matches!(event, Event::Warning(text) if text.contains("counted no updates")))
    };
    assert!(until(&mut world, 190_000, warned), "{}", report(&world));
    assert!(world.now() >= gone + Span::seconds(60));
    complete(&mut world, 3_600);
    let sizes = sizes(&world);
    assert!(sizes.contains(&0) && sizes.iter().all(|size| *size == 0 || *size >= 3), "{sizes:?}");
}

/// Those of the search in which three houses stay that neither lie nor miscompute, and whose lines are not made for updates of an eighth the size.
#[test]
fn random_worlds_come_to_their_end_under_masks() {
    let mut tried = 0;
    for seed in 0..400 {
        let mut draw = Draw::streaming(seed);
        let peers = &draw.setup.peers;
        let contributors = peers.iter().filter(|peer| peer.options.contribute).count();
        let leave = draw
            .wishes
            .iter()
            .filter(|wish| matches!(wish.command, Command::Leave | Command::Finish))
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
        mask(&mut draw.setup);
        assert_eq!(try_out(&draw), Ok(()), "seed {seed}");
        tried += 1;
    }
    assert!(tried >= 50, "{tried}");
}
