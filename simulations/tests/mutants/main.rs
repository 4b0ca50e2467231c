//! Mutation tests: each seeded protocol bug is detected in a simulation that `driftless-sim mutants`
//! found.

use driftless_protocol::basics::mutant::Mutant;
use driftless_sim::search::{Draw, quietly, shrink, try_out};

/// For each mutant, a seed that detects it and the checker that does.
const CAUGHT: [(Mutant, u64, &str); 23] = [
    (Mutant::HalfDecides, 3, "quorum"),
    (Mutant::VotesBeforeFsync, 7, "signed once"),
    (Mutant::SkipsLock, 7, "innocent"),
    (Mutant::ForgetsVotes, 7, "innocent"),
    (Mutant::ForgetsContributions, 7, "innocent"),
    (Mutant::AsksNobody, 273, "signed once"),
    (Mutant::ShrugsAtItself, 448, "signed once"),
    (Mutant::ForgetsProposals, 7, "innocent"),
    (Mutant::LeasesTwice, 0, "counted once"),
    (Mutant::KeepsLeases, 0, "counted once"),
    (Mutant::TakesStaleBase, 190, "contributions"),
    (Mutant::KeepsWrongState, 0, "one digest"),
    (Mutant::BelievesProposers, 151, "fold"),
    (Mutant::BelievesCertificates, 322, "quorum"),
    (Mutant::SaysOnce, 3, "progress"),
    (Mutant::ConvictsVoters, 0, "progress"),
    (Mutant::SeatsAnybody, 29, "seats"),
    (Mutant::HoardsAnnouncements, 0, "bounds"),
    (Mutant::WeighsClaims, 9, "influence"),
    (Mutant::DrawsNewcomers, 3, "influence"),
    (Mutant::ShowsOutEarly, 2, "members"),
    (Mutant::WritesAlways, 5, "caps"),
    (Mutant::StepsWithExactMean, 9, "fold"),
];

/// A single test, because a process has only one enabled mutant at a time.
#[test]
fn every_mutant_is_caught_and_a_finding_is_made_small() {
    assert_eq!(CAUGHT.map(|(mutant, ..)| mutant), Mutant::ALL);
    let mut wrong = Vec::new();
    quietly();
    for (mutant, seed, by) in CAUGHT {
        let draw = Draw::with_oldest_rules(seed);
        Mutant::release(None);
        let whole = try_out(&draw);
        Mutant::release(Some(mutant));
        let found = try_out(&draw);
        if whole.is_err() || !found.as_ref().is_err_and(|found| found.by() == by) {
            wrong.push(format!("{mutant:?}, seed {seed}: {found:?}, without it {whole:?}"));
        }
    }
    // This test's own panics must be printed.
    drop(std::panic::take_hook());
    assert!(wrong.is_empty(), "{wrong:#?}");
    // In a session whose voters are named: it takes 64 slots until any are elected.
    let (mutant, seed, by) = (Mutant::HalfDecides, 3, "quorum");
    Mutant::release(Some(mutant));
    let draw = Draw::with_oldest_rules(seed);
    let (cut, finding) = shrink(&draw, try_out(&draw).expect_err("lives undetected"), &mut |_| {});
    let small = cut.of(&draw);
    assert_eq!(finding.by(), by);
    assert!(small.setup.peers.len() <= 4 && small.setup.faults.is_empty(), "{}", cut.options());
}
