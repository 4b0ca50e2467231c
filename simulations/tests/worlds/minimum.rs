//! The number of sites that a private session starts with stays in force.

use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::manifest::{Data, EXTENSIBLE_RULES};
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::Command;
use driftless_sim::faults::Fault;
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{closings, complete, report, until, world};

/// A session of so many `sites`, after its first rounds.
fn begun(seed: u64, sites: usize) -> World {
    let mut setup = Setup::small(seed, 1);
    setup.peers.resize(sites, PeerSetup::contributor());
    setup.manifest.rules = EXTENSIBLE_RULES;
    setup.manifest.data = Data::Private { max_tokens_per_slot: 1 << 20 };
    setup.manifest.stop_at = Some(8 * u64::from(setup.method().period) * sites as u64 * 20);
    (setup.manifest.min_members, setup.manifest.keeps_minimum) = (sites as u16, true);
    let owner = World::new(setup.clone()).unwrap().peers()[0].key;
    setup.manifest.set_owner(Some(owner));
    let mut world = world(setup);
    assert!(until(&mut world, 60_000, |world| closings(world).len() >= 4), "{}", report(&world));
    world
}

fn smallest_round(world: &World) -> usize {
    closings(world).iter().map(|closing| closing.counted.len()).filter(|count| *count > 0).min().unwrap()
}

#[test]
fn the_others_wait_for_a_site_that_is_away() {
    for seed in 0..8 {
        let sites = 2 + seed as usize % 3;
        let mut world = begun(seed, sites);
        let crash = Fault::Crash { peer: 1, outputs: seed as u32, down: Some(Span::seconds(30 + 60 * seed)) };
        world.inject(world.now(), crash);
        complete(&mut world, 1_800);
        assert_eq!(smallest_round(&world), sites, "seed {seed}");
    }
}

#[test]
fn the_others_send_hardly_any_updates_while_a_site_pauses() {
    for seed in 0..6 {
        let mut world = begun(seed, 2 + seed as usize % 3);
        world.command(world.now(), 1, Command::Pause);
        let before = closings(&world).len();
        until(&mut world, 1_800_000, |_| false);
        assert!(closings(&world).len() <= before + 6, "seed {seed}: {}", report(&world));
        world.command(world.now(), 1, Command::Resume);
        complete(&mut world, 2_400);
    }
}

#[test]
fn the_owner_lets_the_others_finish_without_a_site_that_has_left() {
    for seed in 0..6 {
        let sites = 2 + seed as usize % 3;
        let mut world = begun(seed, sites);
        world.command(world.now(), 1, Command::Leave);
        let is_over = |world: &World| world.peers()[0].ending().is_some();
        assert!(!until(&mut world, 600_000, is_over), "seed {seed}");
        assert_eq!(smallest_round(&world), sites, "seed {seed}");
        world.inject(world.now(), Fault::Change(Change::MinSites(sites as u16 - 1)));
        assert!(until(&mut world, 1_200_000, is_over), "seed {seed}: {}", report(&world));
    }
}
