//! The changes with which a session's owner steers it while it runs.

use std::fmt;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Block, Height, Item};
use crate::basics::identity::{Hash, PeerKey, Signed};

/// A change to a running session. It holds from the block after the one that has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(tag = "change", content = "value", rename_all = "snake_case")]
pub enum Change {
    /// The session and its learning rate schedule end at this many counted tokens.
    End(u64),
    /// The inner learning rates are this many millionths of the manifest's.
    LearningRate(u32),
    /// The inner steps between two exchanges of a fragment.
    Period(u32),
    /// Nobody trains, and no slot closes.
    Pause,
    /// Ends a pause.
    Resume,
    /// Bans a peer or an invitation's ticket.
    Ban(PeerKey),
    /// Lifts a ban.
    Unban(PeerKey),
    /// This member becomes the owner.
    Owner(PeerKey),
    /// The model returns to an earlier state.
    Rollback(Rollback),
    /// The signer's upload bandwidth is this many bytes per second. Unlike the others, this is a statement of any member.
    Uplink(u64),
    /// A round needs this many sites.
    MinSites(u16),
}

/// An earlier certified state, and the blob that has its parameters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode, Serialize, Deserialize)]
pub struct Rollback {
    /// The height of that state.
    pub height: Height,
    /// Its digest.
    pub digest: Hash,
    /// Its counted tokens.
    pub tokens: u64,
    /// The blob's hash.
    pub root: Hash,
    /// The blob's length in bytes.
    pub length: u64,
    /// The height at which the owner asked for it. Any later rollback makes it void, so that it is not carried out twice.
    pub asked_at: Height,
}

impl Change {
    /// The value of [`Change::LearningRate`] that stands for the manifest's rates.
    pub const WHOLE_RATE: u32 = 1_000_000;

    /// The rollback, if it is one.
    pub fn rollback(self) -> Option<Rollback> {
        if let Change::Rollback(rollback) = self { Some(rollback) } else { None }
    }
}

impl Block {
    /// The changes that it makes. Those that come with a reset only show who the owner is.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        change_requests(&self.items).filter(|_| self.reset().is_none()).map(|request| request.content.change)
    }

    /// The rollback that it makes.
    pub fn rollback(&self) -> Option<Rollback> {
        self.changes().find_map(Change::rollback)
    }
}

/// The owner's signed changes among these items.
pub(crate) fn change_requests(items: &[Item]) -> impl Iterator<Item = &Signed<ChangeRequest>> {
    items.iter().filter_map(|item| match item {
        Item::Change(request) if request.content.uplink().is_none() => Some(request),
        _ => None,
    })
}

/// A change as the owner signs it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ChangeRequest {
    /// The number of changes before it, so that it cannot be replayed.
    pub number: u32,
    /// The height of the state at which it was signed, so that it cannot be held back for long.
    pub height: Height,
    /// The change.
    pub change: Change,
}

impl ChangeRequest {
    /// The bandwidth that it declares, if it is a member's statement and not the owner's.
    pub(crate) fn uplink(&self) -> Option<u64> {
        if let Change::Uplink(rate) = self.change { Some(rate) } else { None }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::End(tokens) => write!(f, "the session ends at {tokens} tokens"),
            Change::LearningRate(millionths) => {
                write!(f, "the learning rate is {}% of the original one", f64::from(*millionths) / 1e4)
            }
            Change::Period(steps) => write!(f, "the period is {steps} steps"),
            Change::Pause => write!(f, "training is paused for all members"),
            Change::Resume => write!(f, "training resumes for all members"),
            Change::Ban(key) => write!(f, "{} is revoked", key.short()),
            Change::Unban(key) => write!(f, "the ban of {} is lifted", key.short()),
            Change::Owner(key) => write!(f, "{} is the session's owner", key.short()),
            Change::Rollback(rollback) => write!(f, "the model is rolled back to height {}", rollback.height),
            Change::MinSites(sites) => write!(f, "the minimum of sites is {sites}"),
            Change::Uplink(rate) => write!(f, "a member uploads {rate} bytes per second"),
        }
    }
}
