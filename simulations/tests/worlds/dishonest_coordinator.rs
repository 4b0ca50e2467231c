//! A dishonest coordinator cannot derive a single site's update. Every attack is also run where it must succeed, so the
//! tests show that the attack is real and that the checker sees it.

use driftless_protocol::agreed::transition::Invalid;
use driftless_sim::adversary::{Attack, Outcome, Sites, Trial};

fn run(attack: Attack, rules: u32, (honest, corrupt): (usize, usize), sites: Sites) -> Outcome {
    Trial { rules, honest, corrupt, sites }.run(attack)
}

/// How many sites are exposed and how many updates were sent, after an attack whose blocks were all valid.
#[track_caller]
fn completed(outcome: &Outcome) -> (usize, usize) {
    assert_eq!(outcome.refused, None);
    (outcome.exposed, outcome.sent)
}

#[track_caller]
fn assert_refused(outcome: &Outcome, phrase: &str) {
    assert!(matches!(outcome.refused, Some(Invalid::Masked(why)) if why.contains(phrase)), "{outcome:?}");
    assert_eq!(outcome.exposed, 0);
}

#[test]
fn a_coordinator_that_follows_the_protocol_learns_only_sums() {
    for rules in [5, 6, 7] {
        assert_eq!(completed(&run(Attack::None, rules, (2, 1), Sites::Default)), (0, 4));
        assert_eq!(completed(&run(Attack::None, rules, (3, 1), Sites::PinKeys)), (0, 6));
    }
}

#[test]
fn an_update_never_enters_a_second_sum() {
    for rules in [5, 6, 7] {
        assert_eq!(completed(&run(Attack::RepeatSum, rules, (3, 1), Sites::RepeatUpdates)), (1, 6));
        assert_eq!(completed(&run(Attack::RepeatSum, rules, (3, 1), Sites::Default)), (0, 6));
    }
}

#[test]
fn removing_a_member_from_a_gathered_sum_reveals_nothing() {
    assert_eq!(completed(&run(Attack::RemoveFromSum, 5, (3, 1), Sites::RevealAgain)), (1, 3));
    assert_eq!(completed(&run(Attack::RemoveFromSum, 5, (3, 1), Sites::Default)), (0, 3));
    assert_refused(&run(Attack::RemoveFromSum, 6, (3, 1), Sites::Default), "closed first");
}

#[test]
fn a_sum_needs_more_than_two_thirds_of_the_sites() {
    assert_eq!(completed(&run(Attack::SumWithOwnKeys, 5, (8, 2), Sites::Default)), (1, 8));
    assert_refused(&run(Attack::SumWithOwnKeys, 6, (8, 2), Sites::Default), "too few");
    assert_refused(&run(Attack::SumWithOwnKeys, 6, (7, 3), Sites::Default), "too few");
}

#[test]
fn only_pinned_keys_stop_a_coordinator_that_admits_many_keys_of_its_own() {
    // Under rules 5, four of seven keys hold enough shares to unmask every update.
    for (rules, exposed) in [(5, 3), (6, 1)] {
        assert_eq!(completed(&run(Attack::SumWithOwnKeys, rules, (3, 4), Sites::Default)), (exposed, 3));
        let pinned = run(Attack::SumWithOwnKeys, rules, (3, 4), Sites::PinKeys);
        assert_eq!((pinned.exposed, pinned.sent), (0, 0));
    }
}

#[test]
fn sites_with_pinned_keys_send_nothing_after_most_of_them_were_removed() {
    assert_eq!(completed(&run(Attack::ShrinkSession, 6, (6, 1), Sites::Default)), (0, 4));
    let pinned = run(Attack::ShrinkSession, 6, (6, 1), Sites::PinKeys);
    assert_eq!((pinned.exposed, pinned.sent), (0, 0));
}

#[test]
fn two_chains_do_not_both_get_enough_shares() {
    for honest in [4, 6, 8] {
        assert_eq!(completed(&run(Attack::TwoChains, 5, (honest, 1), Sites::Default)), (1, honest));
    }
    // The coordinator holds as many keys as it can with fewer than a third.
    for sites in 4..=10 {
        let corrupt = (sites - 1) / 3;
        let outcome = run(Attack::TwoChains, 6, (sites - corrupt, corrupt), Sites::Default);
        assert_eq!(completed(&outcome), (0, sites - corrupt));
    }
}

#[test]
fn stolen_identity_keys_do_not_open_past_rounds() {
    assert_eq!(completed(&run(Attack::StealKeys, 5, (3, 1), Sites::Default)), (3, 3));
    assert_eq!(completed(&run(Attack::StealKeys, 6, (3, 1), Sites::Default)), (0, 3));
}
