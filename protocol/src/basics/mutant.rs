//! Seeded protocol bugs for mutation testing. One is enabled at a time, to check that the simulator's
//! search detects it.
//!
//! They exist only in builds with the feature `mutants`; all other builds compile them out.

/// Whether this build contains the seeded bugs.
pub const ARE_HERE: bool = cfg!(feature = "mutants");

/// A protocol bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "mutants"), allow(dead_code))]
pub enum Mutant {
    /// A simple majority decides where two thirds are required.
    HalfDecides,
    /// A vote is sent before it is durable.
    VotesBeforeFsync,
    /// A locked voter prevotes for the proposal when it should prevote nil.
    SkipsLock,
    /// A restart does not replay the log of the running height.
    ForgetsVotes,
    /// A restart forgets what it signed for open slots.
    ForgetsContributions,
    /// A restarted peer does not ask the voters what it signed.
    AsksNobody,
    /// A peer keeps signing after it sees statements by its own key that it does not remember.
    ShrugsAtItself,
    /// A proposal is sent without being logged.
    ForgetsProposals,
    /// The next lease repeats the same samples.
    LeasesTwice,
    /// Samples that were counted stay leased.
    KeepsLeases,
    /// A contribution against other parameters is counted.
    TakesStaleBase,
    /// A state that does not have the certified digest is kept.
    KeepsWrongState,
    /// Voters vote for a proposal without checking its digest.
    BelievesProposers,
    /// Blocks are applied without checking their certificate.
    BelievesCertificates,
    /// Votes and proposals are never retransmitted.
    SaysOnce,
    /// Any two votes by one key count as equivocation.
    ConvictsVoters,
    /// Any member that asks for a seat gets one.
    SeatsAnybody,
    /// A peer keeps its own contributions after their slot has closed.
    HoardsAnnouncements,
    /// A contribution's weight is not capped relative to the others'.
    WeighsClaims,
    /// The share of newcomers among the selected members is not limited.
    DrawsNewcomers,
    /// A member is removed after missing only three slots.
    ShowsOutEarly,
    /// Snapshots and checkpoints ignore the daily write budget.
    WritesAlways,
    /// Voters step with the exact mean instead of the result that they encode.
    StepsWithExactMean,
}

#[cfg(feature = "mutants")]
mod living {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::Mutant;

    /// The number of the enabled mutant, counted from 1; 0 if none is enabled.
    static LIVING: AtomicU8 = AtomicU8::new(0);

    impl Mutant {
        /// All of them.
        pub const ALL: [Mutant; 23] = [
            Mutant::HalfDecides,
            Mutant::VotesBeforeFsync,
            Mutant::SkipsLock,
            Mutant::ForgetsVotes,
            Mutant::ForgetsContributions,
            Mutant::AsksNobody,
            Mutant::ShrugsAtItself,
            Mutant::ForgetsProposals,
            Mutant::LeasesTwice,
            Mutant::KeepsLeases,
            Mutant::TakesStaleBase,
            Mutant::KeepsWrongState,
            Mutant::BelievesProposers,
            Mutant::BelievesCertificates,
            Mutant::SaysOnce,
            Mutant::ConvictsVoters,
            Mutant::SeatsAnybody,
            Mutant::HoardsAnnouncements,
            Mutant::WeighsClaims,
            Mutant::DrawsNewcomers,
            Mutant::ShowsOutEarly,
            Mutant::WritesAlways,
            Mutant::StepsWithExactMean,
        ];

        /// Enables this mutant in every session of the process, or disables all of them.
        pub fn release(mutant: Option<Mutant>) {
            LIVING.store(mutant.map_or(0, |mutant| mutant as u8 + 1), Ordering::Relaxed);
        }

        pub(crate) fn lives(self) -> bool {
            LIVING.load(Ordering::Relaxed) == self as u8 + 1
        }
    }
}

#[cfg(not(feature = "mutants"))]
impl Mutant {
    pub(crate) const fn lives(self) -> bool {
        false
    }
}
