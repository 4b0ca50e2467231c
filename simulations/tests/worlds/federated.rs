//! Tests of FedCompass: sites of any speed deliver when they are done, and the coordinator's chain
//! records the result.

use std::collections::BTreeSet;

use driftless_protocol::agreed::manifest::{Data, Optimizer};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::fedhyper::{Follows, rate};
use driftless_protocol::method::{Combine, FedCompass, Method};
use driftless_protocol::session::event::{Command, Event};
use driftless_sim::faults::Fault;
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{at, complete, has_event, report, until, world};

/// A coordinator that trains as well, and sites that take 1 to 8 times as long for a step. Odd seeds have rules 7.
pub(crate) fn setup(seed: u64, sites: u64, rounds: u64) -> Setup {
    let mut setup = Setup::small(seed, 1);
    setup.manifest.method = Method::FedCompass(FedCompass::of(20, Codec::F32));
    setup.manifest.data = Data::Private { max_tokens_per_slot: 1 << 20 };
    setup.manifest.rules = if seed % 2 == 1 { 7 } else { setup.manifest.needed_rules() };
    setup.manifest.stop_at = Some(8 * 20 * rounds);
    let site = |index: u64| PeerSetup {
        step: Span::millis(50 + 350 * index / sites.max(1)),
        jitter: 50,
        start: at(100 * index),
        ..PeerSetup::contributor()
    };
    setup.peers.extend((1..=sites).map(site));
    setup
}

/// Every update that arrived was merged once, except those that are still pending.
fn merged_once(world: &World) -> usize {
    let blocks = || world.peers()[0].disk().blocks().values().map(|certified| &certified.block);
    let arrived: BTreeSet<_> = blocks()
        .flat_map(|block| block.arrivals())
        .map(|arrival| (arrival.update.by, arrival.update.content.slot.ordinal))
        .collect();
    let merged: Vec<_> =
        blocks().flat_map(|block| block.merged()).map(|merged| (merged.member, merged.number)).collect();
    let once: BTreeSet<_> = merged.iter().copied().collect();
    assert_eq!(once.len(), merged.len(), "an update counts twice");
    let schedule = &world.certified().control.coordination().unwrap().schedule;
    let pending: BTreeSet<_> = schedule.pending().map(|update| (update.client, update.number)).collect();
    assert_eq!(&once | &pending, arrived, "{}", report(world));
    merged.len()
}

#[test]
fn sites_of_different_speed_are_counted_together_and_nothing_is_lost() {
    for seed in 0..4 {
        let mut world = world(setup(seed, 4, 12));
        complete(&mut world, 600);
        let merged = merged_once(&world);
        let schedule = &world.certified().control.coordination().unwrap().schedule;
        // After the last block nothing is pending.
        assert_eq!((schedule.pending().count(), schedule.counted), (0, merged as u64));
        // The slow sites were assigned fewer steps, and delivered nearly as often as the fast ones.
        let given: Vec<u32> = schedule.clients.iter().map(|client| client.steps).collect();
        assert!(given.iter().min() < given.iter().max(), "{given:?}");
        let members = &world.certified().control.members;
        let counted: Vec<u32> = members.iter().map(|member| member.counted).collect();
        let (least, most) = (counted.iter().min().unwrap(), counted.iter().max().unwrap());
        assert!(*least >= 4 && *most <= 4 * least, "{counted:?}\n{}", report(&world));
    }
}

/// It is killed at any moment. Updates that arrived are kept, and the others are delivered again.
#[test]
fn a_coordinator_that_is_killed_resumes_where_it_was() {
    for seed in 0..8 {
        let mut setup = setup(seed, 4, 12);
        setup.faults = vec![
            (
                at(6_130 + 170 * seed),
                Fault::Crash { peer: 0, outputs: seed as u32 % 5, down: Some(Span::seconds(3)) },
            ),
            (
                at(17_410 + 290 * seed),
                Fault::Crash { peer: 0, outputs: seed as u32 % 3, down: Some(Span::seconds(11)) },
            ),
        ];
        let mut world = world(setup);
        complete(&mut world, 600);
        merged_once(&world);
    }
}

#[test]
fn sites_come_go_and_are_cut_off_in_the_middle() {
    for seed in 0..4 {
        let mut setup = setup(seed, 4, 20);
        setup.manifest.snapshot_every = 4;
        let mut late = PeerSetup { start: at(9_000 + 500 * seed), ..PeerSetup::contributor() };
        late.options.keep_history = false;
        setup.peers.push(late);
        setup.faults = vec![(at(7_000), Fault::Crash { peer: 3, outputs: 0, down: Some(Span::seconds(20)) })];
        let mut world = world(setup);
        world.command(at(4_200 + 300 * seed), 2, Command::Leave);
        let done =
            until(&mut world, 900_000, |world| world.peers().iter().all(|peer| peer.ending().is_some()));
        assert!(done, "{}", report(&world));
        merged_once(&world);
        assert!(has_event(&world, 5, |event| matches!(event, Event::Joined { .. })));
        let key = world.peers()[5].key;
        let counted = world.certified().control.member(&key).map_or(0, |member| member.counted);
        assert!(counted >= 2, "{counted}\n{}", report(&world));
    }
}

/// FedHyper's learning rates are replicated, also to peers that join later.
#[test]
fn rates_follow_rounds_alike_everywhere() {
    for (seed, follows) in
        [(0, Follows::Global), (1, Follows::ServerLocal), (2, Follows::GlobalAndClientLocal)]
    {
        let mut setup = setup(seed, 4, 12);
        setup.manifest.combine = Combine::FedHyper(follows);
        setup.manifest.training.optimizer = Optimizer::Sgd;
        setup.manifest.snapshot_every = 4;
        setup.peers.push(PeerSetup { start: at(9_000), ..PeerSetup::contributor() });
        let mut world = world(setup);
        complete(&mut world, 600);
        merged_once(&world);
        let rate = rate(&world.certified().arrays[1][0].to_vec());
        assert!((0.1..=10.0).contains(&rate) && (rate - 1.0).abs() > 1e-3, "{follows:?}: {rate}");
    }
    // And with rounds of all, and several voters.
    let mut setup = Setup::small(3, 4);
    setup.method().mu = 0.0;
    setup.manifest.combine = Combine::FedHyper(Follows::ServerLocal);
    setup.manifest.rules = setup.manifest.needed_rules();
    setup.manifest.stop_at = Some(4000);
    let mut world = world(setup);
    complete(&mut world, 600);
    let rates = world.certified().arrays[1].iter().map(|rounds| rate(&rounds.to_vec()));
    assert!(rates.clone().all(|rate| rate != 1.0), "{:?}", rates.collect::<Vec<_>>());
}
