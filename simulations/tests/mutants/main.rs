//! Mutation tests: each seeded protocol bug is detected in a simulation that `driftless-sim mutants`
//! found.

use std::mem::discriminant;

use driftless_protocol::basics::mutant::Mutant;
use driftless_sim::search::{Draw, quietly, shrink, try_out};

/// For each mutant, a seed that detects it and the checker that does.
const CAUGHT: [(Mutant, u64, &str); 22] = [
    (Mutant::HalfDecides, 3, "quorum"),
    (Mutant::VotesBeforeFsync, 7, "signed once"),
    (Mutant::SkipsLock, 7, "innocent"),
    (Mutant::ForgetsVotes, 7, "innocent"),
    (Mutant::ForgetsContributions, 5, "innocent"),
    (Mutant::AsksNobody, 333, "signed once"),
    (Mutant::ShrugsAtItself, 396, "signed once"),
    (Mutant::ForgetsProposals, 7, "innocent"),
    (Mutant::LeasesTwice, 0, "counted once"),
    (Mutant::KeepsLeases, 0, "counted once"),
    (Mutant::TakesStaleBase, 190, "contributions"),
    (Mutant::KeepsWrongState, 0, "one digest"),
    (Mutant::BelievesProposers, 151, "fold"),
    (Mutant::BelievesCertificates, 167, "quorum"),
    (Mutant::SaysOnce, 3, "progress"),
    (Mutant::ConvictsVoters, 0, "progress"),
    (Mutant::SeatsAnybody, 25, "seats"),
    (Mutant::HoardsAnnouncements, 0, "bounds"),
    (Mutant::WeighsClaims, 9, "influence"),
    (Mutant::DrawsNewcomers, 3, "influence"),
    (Mutant::ShowsOutEarly, 2, "members"),
    (Mutant::WritesAlways, 5, "caps"),
];

/// How many more simulations are tried if the listed one does not detect a mutant.
const FALLBACKS: usize = 200;

/// `seed`, then other seeds whose simulations have all of its kinds of fault. A change of timing in the protocol can move a
/// rare bug from one such simulation to another.
fn similar(seed: u64) -> impl Iterator<Item = u64> {
    let kinds = |seed| -> Vec<_> {
        Draw::new(seed).setup.faults.iter().map(|(_, fault)| discriminant(fault)).collect()
    };
    let wanted = kinds(seed);
    let others = (0..100_000).filter(move |other| {
        let found = kinds(*other);
        *other != seed && wanted.iter().all(|kind| found.contains(kind))
    });
    std::iter::once(seed).chain(others.take(FALLBACKS))
}

/// A single test, because a process has only one enabled mutant at a time.
#[test]
fn every_mutant_is_caught_and_a_finding_is_made_small() {
    assert_eq!(CAUGHT.map(|(mutant, ..)| mutant), Mutant::ALL);
    let mut wrong = Vec::new();
    quietly();
    for (mutant, seed, by) in CAUGHT {
        Mutant::release(Some(mutant));
        let detects = |seed: &u64| try_out(&Draw::new(*seed)).is_err_and(|found| found.by() == by);
        let Some(found) = similar(seed).find(detects) else {
            wrong.push(format!("{mutant:?}: \"{by}\" detects it neither in seed {seed} nor in similar ones"));
            continue;
        };
        if found != seed {
            println!("{mutant:?} is detected in seed {found}: list that seed to save time");
        }
        Mutant::release(None);
        if let Err(finding) = try_out(&Draw::new(found)) {
            wrong.push(format!("seed {found} fails without {mutant:?} too: {finding}"));
        }
    }
    // This test's own panics must be printed.
    drop(std::panic::take_hook());
    assert!(wrong.is_empty(), "{wrong:#?}");
    // In a session whose voters are named: it takes 64 slots until any are elected.
    let (mutant, seed, by) = (Mutant::HalfDecides, 3, "quorum");
    Mutant::release(Some(mutant));
    let draw = Draw::new(seed);
    let (cut, finding) = shrink(&draw, try_out(&draw).expect_err("lives undetected"), &mut |_| {});
    let small = cut.of(&draw);
    assert_eq!(finding.by(), by);
    assert!(small.setup.peers.len() <= 4 && small.setup.faults.is_empty(), "{}", cut.options());
}
