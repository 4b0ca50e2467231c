//! Tests of open sessions with dishonest contributors, on a small GPT that really trains.

use driftless_protocol::agreed::block::{Defect, Evidence, Item};
use driftless_sim::World;
use driftless_sim::scenario::Scenario;

use crate::support::{report, until};

/// Honest voters, followed by contributors with these lies.
fn session(rules: u32, voters: usize, lies: &[&str]) -> World {
    let mut text = format!(
        "name = 'open'\nmodel = 'gpt:1-2-32-32'\nbatch = 4\ntokens = 200_000\nmethod = 'tern-loco'\nperiod = 10\n\
         session.rules = {rules}\n[[peers]]\ncount = {voters}\nrole = 'voter'\nstep = '1s'\n"
    );
    text.extend(
        lies.iter().map(|lie| format!("[[peers]]\nrole = 'contributor'\nstep = '1s'\nlie = '{lie}'\n")),
    );
    Scenario::parse(&text).unwrap().plan().unwrap().world().unwrap()
}

/// The last defect that the chain gives as the reason for a peer's ban.
fn reason(world: &World, peer: usize) -> Option<Defect> {
    let items = world.peers()[0].disk().blocks().values().flat_map(|certified| &certified.block.items);
    let findings = items.flat_map(|item| match item {
        Item::Convict(Evidence::FailedChecks(findings)) => &findings[..],
        _ => &[],
    });
    findings.rev().find(|finding| finding.content.member == world.peers()[peer].key)?.content.defect
}

fn run_for(world: &mut World, slots: u32, bans: usize) {
    let is_over = |world: &World| {
        world.certified().control.closed[0] >= slots || world.certified().control.convicted.len() >= bans
    };
    assert!(until(world, 3_600_000, is_over), "{}", report(world));
}

/// The simulator's own checker fails if an honest peer is banned.
#[test]
fn liars_are_banned_within_forty_slots_and_the_chain_says_why() {
    let mut world = session(6, 5, &["zeros", "noise", "flipped"]);
    run_for(&mut world, 40, 3);
    let height = world.certified().control.height;
    assert!(until(&mut world, 3_600_000, |world| world.peers()[0].disk().blocks().contains_key(&height)));
    assert_eq!(
        [5, 6, 7].map(|peer| reason(&world, peer)),
        [Defect::Zeros, Defect::NoEffect, Defect::RaisesLoss].map(Some)
    );
}

#[test]
fn a_sole_voter_leaves_a_majority_of_zeros_out_before_it_could_earn_seats_and_bans_nobody() {
    let mut world = session(7, 1, &["zeros"; 3]);
    run_for(&mut world, 60, 1);
    let closed: Vec<_> = world.decided().iter().flat_map(|decided| &decided.closed).collect();
    assert!(closed[closed.len() - 10..].iter().all(|(_, counted)| counted.len() == 1), "{closed:?}");
    assert!(world.certified().control.convicted.is_empty());
}

/// Honest scores spread widely once a model fits its data.
#[test]
fn nobody_is_banned_and_hardly_anybody_left_out_long_after_convergence() {
    for voters in [1, 4] {
        let text = format!(
            "name = 'fitted'\nmodel = 'mlp:64-32-10'\nmethod = 'muloco'\nduration = '20min'\nsession.rules = 6\n\
             [[peers]]\ncount = {voters}\nrole = 'voter'\nstep = '100ms'\n\
             [[peers]]\ncount = 3\nrole = 'contributor'\nstep = '100ms'\n"
        );
        let mut world = Scenario::parse(&text).unwrap().plan().unwrap().world().unwrap();
        run_for(&mut world, 400, 1);
        let counted: Vec<usize> = world
            .decided()
            .iter()
            .flat_map(|decided| &decided.closed)
            .skip(2)
            .map(|(_, counted)| counted.len())
            .collect();
        let (all, possible) = (counted.iter().sum::<usize>(), counted.len() * (voters + 3));
        assert!(100 * all >= 99 * possible, "{all} of {possible}");
    }
}

#[test]
fn honest_members_are_always_counted_and_checks_take_a_twentieth_of_the_time() {
    let mut world = session(7, 4, &[]);
    run_for(&mut world, 30, 1);
    assert!(
        world.decided().iter().flat_map(|decided| &decided.closed).all(|(_, counted)| counted.len() == 4)
    );
    let trained = world.peers()[0].trained().0 as f64 / world.now().0 as f64;
    assert!((0.945..0.97).contains(&trained), "{trained}");
}
