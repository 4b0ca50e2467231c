//! Audits a member's one-byte samples by recomputing them and comparing the results.

use super::{Log, Measurement, byte};
use crate::basics::identity::PeerKey;

/// The relative difference allowed between two honest measurements of a step. Each byte is off by at
/// most 6.45%, and machines round differently.
const ALLOWED: f32 = 0.25;

/// A member's samples of a step, recomputed by another peer at the same parameters.
#[derive(Clone, PartialEq, Debug)]
pub struct Audit {
    /// Whose samples.
    pub member: PeerKey,
    /// The step of the batch.
    pub step: u32,
    /// The bytes that the step's list attributes to the member.
    pub listed: Option<Vec<u8>>,
    /// The recomputed values.
    pub found: Measurement,
}

impl Audit {
    /// Whether the recomputed values contradict what the member signed or, if it signed nothing for the
    /// step, what it sent. A member that was not listed claimed nothing.
    pub(crate) fn contradicts(&self, log: &Log) -> bool {
        let reported = log.at(self.step).or(self.listed.as_deref());
        reported.is_some_and(|reported| !self.found.agrees(reported))
    }
}

impl Measurement {
    /// Whether another peer's bytes are consistent with the same losses.
    pub(crate) fn agrees(&self, reported: &[u8]) -> bool {
        let both = || {
            self.bytes
                .iter()
                .zip(reported)
                .map(|(own, reported)| (byte::decode(*own), byte::decode(*reported)))
        };
        let apart: f32 = both().map(|(own, reported)| (own - reported).abs()).sum();
        let size: f32 = both().map(|(own, reported)| own.abs().max(reported.abs())).sum();
        apart <= ALLOWED * size + self.noise * self.bytes.len() as f32
    }
}
