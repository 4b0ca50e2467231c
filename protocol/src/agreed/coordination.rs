//! What all members know of a federated session's schedule: it is a fold over the chain, so that a coordinator that
//! starts again goes on where it was, and everybody can check what it did.

use bincode::{Decode, Encode};

use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Span;
use crate::basics::wire;
use crate::method::fedcompass::{Client, Schedule};

/// The coordinator's part of the control page.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Coordination {
    /// The coordinator's time since the session began. It stands still while no coordinator runs.
    pub time: Span,
    /// Who trains how much.
    pub schedule: Schedule,
}

impl Coordination {
    /// The coordinator's time in the schedule's terms.
    pub fn now(&self) -> f64 {
        seconds(self.time)
    }

    /// What a client works on: one that delivered and waits for its group works on nothing.
    pub fn assignment(&self, key: &PeerKey) -> Option<&Client> {
        self.schedule.client(key).filter(|_| !self.schedule.is_waiting(key))
    }
}

/// A span in the schedule's terms.
pub fn seconds(span: Span) -> f64 {
    span.0 as f64 / 1e6
}

/// The first whole microsecond after so many seconds.
pub fn after(seconds: f64) -> Span {
    // Casts end at the largest number.
    Span((seconds * 1e6) as u64).max(Span::ZERO) + Span(1)
}

/// What an update names as its base: the aggregations behind the parameters that it was trained from.
pub fn base(version: u64) -> Hash {
    Hash::of(&[&b"aggregations "[..], &wire::encode(&version)].concat())
}
