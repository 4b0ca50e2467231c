//! Leases, which assign ranges of training samples to members, and the pool of unassigned samples.
//!
//! A lease holds more than the open slots need, because a peer keeps training while they are decided.

use bincode::{Decode, Encode};

use super::Member;
use crate::basics::mutant::Mutant;
use crate::basics::positions::{Piece, Positions};

/// The most pieces one member's lease consists of.
pub(crate) const MAX_LEASE_PIECES: usize = 16;

/// A range of the order of training samples.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Lease {
    /// First position in the order (epoch x samples per epoch + position).
    pub start: u64,
    /// Number of samples.
    pub samples: u32,
    /// The stream-0 slot at whose opening it was granted.
    pub granted: u32,
}

/// The samples of leases, in order of use.
pub(crate) fn positions(leases: &[Lease]) -> Positions {
    leases.iter().map(|lease| Piece { start: lease.start, samples: lease.samples }).collect()
}

/// What is left of `leases` once `used` is taken out of them.
pub(crate) fn consume(leases: &[Lease], used: &Positions) -> Vec<Lease> {
    let left = |lease: &Lease| {
        let rest = Positions::range(lease.start, lease.samples).without(used);
        let part = |piece: &Piece| Lease { start: piece.start, samples: piece.samples, ..*lease };
        rest.pieces().iter().map(part).collect::<Vec<_>>()
    };
    leases.iter().flat_map(left).collect()
}

/// The positions of the sample order that are not leased.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Pool {
    /// The first position never granted.
    pub next: u64,
    /// Returned ranges, which are leased out first.
    pub returned: Vec<(u64, u32)>,
}

/// The manifest's settings that leases depend on.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRules {
    /// Samples a member's leases are filled up to; 0 in sessions without leases.
    pub target: u32,
    /// The number of stream-0 slots after which a lease expires.
    pub max_lag: u32,
    /// Slots of one stream that are open at a time.
    pub window: u32,
    /// The batch size. Returned ranges that are shorter are useless.
    pub batch: u32,
}

impl Pool {
    pub(super) fn give_back(&mut self, leases: &[Lease]) {
        self.returned.extend(leases.iter().map(|lease| (lease.start, lease.samples)));
        self.returned.sort_unstable();
        // Merge adjacent ranges. Otherwise a member could fill others' leases with tiny fragments.
        self.returned.dedup_by(|(start, samples), (before, length)| {
            let whole = u64::from(*length) + u64::from(*samples);
            let touches = *before + u64::from(*length) == *start && whole <= u64::from(u32::MAX);
            if touches {
                *length = whole as u32;
            }
            touches
        });
    }

    pub(super) fn take(&mut self, want: u32, shortest: u32) -> (u64, u32) {
        while self.returned.first().is_some_and(|(_, samples)| *samples < shortest) {
            // Skipped in this epoch: a member with only such fragments could not take a step.
            self.returned.remove(0);
        }
        if let Some((start, samples)) = self.returned.first_mut() {
            let taken = want.min(*samples);
            let range = (*start, taken);
            *start += u64::from(taken);
            *samples -= taken;
            if *samples == 0 {
                self.returned.remove(0);
            }
            return range;
        }
        let start = self.next;
        if !Mutant::LeasesTwice.lives() {
            self.next += u64::from(want);
        }
        (start, want)
    }
}

pub(super) fn grant(pool: &mut Pool, member: &mut Member, rules: LeaseRules, ordinal: u32) {
    while member.leased() < u64::from(rules.target) && member.leases.len() < MAX_LEASE_PIECES {
        let missing = rules.target - member.leased() as u32;
        let (start, samples) = pool.take(missing, rules.batch);
        member.leases.push(Lease { start, samples, granted: ordinal });
    }
}
