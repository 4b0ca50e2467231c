//! The link that a session is planned for. `agreed/link_budget.rs` derives the session's pace from it.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::ManifestError;
use super::check::need;

/// A member's bandwidth, in bytes per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedLink {
    /// The upload bandwidth.
    pub up: u64,
    /// The download bandwidth.
    pub down: u64,
}

impl PlannedLink {
    /// A link with these bandwidths.
    pub fn new(up: u64, down: u64) -> PlannedLink {
        PlannedLink { up, down }
    }

    pub(super) fn check(self) -> Result<(), ManifestError> {
        need(self.up > 0, "extensions.planned_link.up", 0, "at least 1 byte per second")?;
        need(self.down > 0, "extensions.planned_link.down", 0, "at least 1 byte per second")
    }
}
