//! The replicated schedule of a FedCompass session. It is computed from the chain, so a restarted
//! coordinator resumes where it was and every member can verify its decisions.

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
    /// The clients' assignments.
    pub schedule: Schedule,
}

impl Coordination {
    /// The coordinator's time in seconds, as the schedule uses it.
    pub(crate) fn now(&self) -> f64 {
        seconds(self.time)
    }

    /// A client's current assignment. A client that has delivered and waits for its group has none.
    pub(crate) fn assignment(&self, key: &PeerKey) -> Option<&Client> {
        self.schedule.client(key).filter(|_| !self.schedule.is_waiting(key))
    }
}

/// A span in seconds, as the schedule uses it.
pub fn seconds(span: Span) -> f64 {
    span.0 as f64 / 1e6
}

/// The first whole microsecond after this many seconds.
pub(crate) fn after(seconds: f64) -> Span {
    // The cast saturates.
    Span((seconds * 1e6) as u64).max(Span::ZERO) + Span(1)
}

/// The base hash of an update that was trained from the parameters after `version` aggregations.
pub(crate) fn base(version: u64) -> Hash {
    Hash::of(&[&b"aggregations "[..], &wire::encode(&version)].concat())
}
