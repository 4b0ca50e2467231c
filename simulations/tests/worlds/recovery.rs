//! Mishaps of sessions with an owner. The search draws more of them.

use std::collections::BTreeMap;

use driftless_protocol::agreed::block::{Change, Rollback};
use driftless_protocol::agreed::block::{ChangeRequest, Item};
use driftless_protocol::agreed::state::{Array, State};
use driftless_protocol::agreed::transition::{self, CandidateJob, Parent};
use driftless_protocol::basics::identity::{Domain, Scope};
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::Event;
use driftless_sim::faults::Fault;
use driftless_sim::record::record;
use driftless_sim::scenario::Scenario;
use driftless_sim::session_folder::SessionFolder;
use driftless_sim::{PeerSetup, Setup, World};

use crate::support::{at, complete, has_event, report, until, world};
use crate::{federated, masked};

fn with_owner(mut setup: Setup) -> Setup {
    setup.manifest.rules = 7;
    setup.manifest.set_owner(Some(setup.signers()[0].key()));
    setup
}

#[test]
fn a_rollback_restores_the_parameters_bit_for_bit_and_keeps_the_members() {
    for seed in 0..4 {
        for setup in [Setup::small(seed, 4), masked::setup(7, seed, 14), federated::setup(seed, 3, 14)] {
            let (mut world, mut states) = (world(with_owner(setup)), BTreeMap::new());
            world.inject(at(4_000 + 350 * seed), Fault::rollback(4));
            let rolled_back = |world: &World| {
                states.insert(world.certified().control.height, world.certified().clone());
                !world.certified().control.changes().is_empty()
            };
            assert!(until(&mut world, 60_000, rolled_back), "{}", report(&world));
            assert_eq!(world.certified().arrays[0], states[&4].arrays[0]);
            assert_eq!(world.certified().control.counted_tokens, states[&4].control.counted_tokens);
            complete(&mut world, 600);
            assert!(
                (0..world.peers().len())
                    .all(|peer| !has_event(&world, peer, |event| matches!(event, Event::Removed { .. })))
            );
        }
    }
}

/// Depending on the seed, the replaced changes are in a proposal already, or only with the voters.
#[test]
fn the_latest_command_wins_when_a_voter_returns() {
    let rate = |times| Fault::Change(Change::LearningRate(times * Change::WHOLE_RATE));
    for seed in 0..8 {
        let mut setup = with_owner(Setup::small(seed, 2));
        setup.manifest.stop_at = None;
        let (mut world, start) = (world(setup), 8_000 + 170 * seed);
        world.inject(at(start), Fault::Crash { peer: 1, outputs: 0, down: Some(Span::seconds(10)) });
        let mut commands =
            vec![rate(3), Fault::Change(Change::Pause), rate(1), Fault::Change(Change::Resume)];
        let target = (seed % 2 == 0).then_some(3);
        if let Some(height) = target {
            commands.insert(0, Fault::rollback(1));
            commands.push(Fault::rollback(height));
        }
        for (number, command) in (0..).zip(commands) {
            world.inject(at(start + 10 + 1_000 * number), command);
        }
        until(&mut world, start + 9_000, |_| false);
        let later = world.certified().control.height + 8;
        assert!(
            until(&mut world, 300_000, |world| world.certified().control.height > later),
            "{}",
            report(&world)
        );
        let control = &world.certified().control;
        let latest = control.changes().iter().rev().find_map(|(_, change)| change.rollback());
        assert_eq!(latest.map(|rollback| rollback.height), target, "{seed}");
        assert_eq!((control.rate_in_millionths(), control.is_paused()), (1_000_000, false), "{seed}");
    }
}

#[test]
fn the_owner_cannot_roll_back_to_parameters_that_were_never_certified() {
    let setup = with_owner(Setup::small(1, 1));
    let (owner, mut world) = (setup.signers().remove(0), world(setup));
    until(&mut world, 60_000, |world| world.certified().control.height == 3);
    let (state, block, charter) =
        (world.certified(), &*world.peers()[0].disk().blocks()[&3], world.charter());
    let is_accepted = |block, earlier: &State| {
        let (rollback, blob) = Rollback::to(block, earlier, 3);
        let request = ChangeRequest { number: 0, height: 3, change: Change::Rollback(rollback) };
        let item = Item::Change(owner.seal(
            Domain::Change,
            Scope { session: charter.session, generation: 0 },
            request,
        ));
        let plan = transition::check(charter, Parent { state, hash: block.block.hash() }, &[item]).unwrap();
        CandidateJob::new(0, charter.clone().into(), state.clone(), plan)
            .run(&mut |_| Ok(blob.clone()))
            .is_ok()
    };
    let (mut invented, mut forged) = (state.clone(), block.clone());
    invented.arrays[0][0] = Array::new(&vec![1.0; state.arrays[0][0].len()]);
    forged.block.digest = invented.digest();
    assert_eq!(
        [is_accepted(block, state), is_accepted(block, &invented), is_accepted(&forged, &invented)],
        [true, false, false]
    );
}

#[test]
fn a_member_keeps_its_state_when_a_restored_voter_has_forked_the_chain() {
    for (snapshot_every, away) in [(1_000, 35), (4, 35), (4, 300)] {
        let mut setup = with_owner(Setup::small(away, 1));
        setup.peers.push(PeerSetup::contributor());
        (setup.manifest.stop_at, setup.manifest.snapshot_every) = (None, snapshot_every);
        setup.faults = vec![
            (at(4_000), Fault::Copy { peer: 0 }),
            (at(8_000), Fault::Crash { peer: 1, outputs: 0, down: Some(Span::seconds(away)) }),
            (at(8_000), Fault::Restore { peer: 0, down: Span::seconds(1) }),
        ];
        let mut world = world(setup);
        until(&mut world, 9_000, |_| false);
        let before = world.peers()[1].head();
        until(&mut world, 1000 * (away + 40), |_| false);
        let status = world.peers()[1].session().unwrap().status();
        assert!(status.halted.is_some_and(|why| why.contains("has forked")), "{}", report(&world));
        assert_eq!(Some((status.height, status.digest)), before);
    }
}

/// `simulations/studies/nights.toml` has a week of this.
#[test]
fn the_owner_votes_alone_while_the_candidates_are_switched_off() {
    let text = "name = 'x'\nmethod = 'auto'\ncommittee = 'elected'\ntokens = 400_000\nbatch = 2\n\
                peers = [{ role = 'voter', step = '200ms' }, { role = 'candidate', count = 3, step = '200ms' }]\n\
                [cost-model]\nparameters = 834_304\nloss = [[0, 5.0]]";
    let mut world = Scenario::parse(text).unwrap().plan().unwrap().world().unwrap();
    let wait_for_seats = |world: &mut World, seats: usize| {
        assert!(
            until(world, 900_000, |world| world.certified().control.seats.len() == seats),
            "{}",
            report(world)
        );
    };
    wait_for_seats(&mut world, 4);
    for peer in 1..=3 {
        world.inject(world.now(), Fault::Crash { peer, outputs: 0, down: Some(Span::seconds(200)) });
        wait_for_seats(&mut world, 1);
    }
    let (height, soon) = (world.decided().len(), world.now().0 / 1000 + 60_000);
    assert!(until(&mut world, soon, |world| world.decided().len() > height + 8), "{}", report(&world));
    wait_for_seats(&mut world, 4);
}

#[test]
fn the_changes_of_a_scenario_are_made_and_recorded() {
    let text = "name = 'x'\ntokens = 2000\npeers = [{ role = 'voter', step = '100ms' }, { role = 'contributor', step = '100ms' }]\nfaults = [\n\
                { kind = 'change', at = '2s', learning-rate-factor = 0.5, end = 2500 },\n\
                { kind = 'change', at = '5s', rollback = 8, owner = 1 },\n]";
    let plan = Scenario::parse(text).unwrap().plan().unwrap();
    let mut world = plan.world().unwrap();
    complete(&mut world, 600);
    let chain = world.peers()[0].disk().blocks().values().map(|block| block.as_ref().clone()).collect();
    let recorded =
        record(&SessionFolder { path: "none".into(), charter: world.charter().clone().into(), chain })
            .unwrap()
            .text;
    for field in ["learning-rate-factor = 0.5", "end = 2500", "rollback = 8", "owner = 1"] {
        assert!(recorded.contains(field), "{recorded}");
    }
    let error = Scenario::parse(&text.replace("owner = 1", "owner = 2")).unwrap().plan().unwrap_err();
    assert!(error.to_string().contains("no peer 2"));
}
