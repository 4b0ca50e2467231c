//! The outcome of checking a block: its control page, and the arithmetic that is left to do.

use std::sync::Arc;

use super::block::{Merged, Payload, Slot};
use super::control::Control;
use crate::basics::identity::PeerKey;
use crate::method::masking::Mask;

/// What is left to do once the items are checked.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The control page after the block.
    pub control: Control,
    /// The outer steps, in order of the closings.
    pub aggregations: Arc<[Aggregation]>,
    /// What FedCompass sessions do instead.
    pub federated: Arc<Federated>,
}

/// One fragment's outer step.
#[derive(Debug, Clone)]
pub struct Aggregation {
    /// The slot it closes.
    pub slot: Slot,
    /// The number of members selected for it.
    pub drawn: usize,
    /// The contributions, in member-key order.
    pub parts: Vec<Part>,
    /// The masks that remain in their sum.
    pub masks: Vec<Mask>,
}

impl Aggregation {
    /// One of its updates, all of which have one codec.
    pub(crate) fn any_update(&self) -> Option<&Payload> {
        self.parts.first().map(|part| &part.payload)
    }
}

/// One contribution to an outer step.
#[derive(Debug, Clone)]
pub struct Part {
    /// The contributor.
    pub member: PeerKey,
    /// The payload.
    pub payload: Payload,
    /// Tokens that are counted.
    pub tokens: u64,
    /// Its weight among the others: the tokens, unless the pacing says otherwise.
    pub weight: u64,
    /// The selected slots of this stream that the member missed since it was last counted.
    pub missed: u16,
}

/// What a block does to a federated session.
#[derive(Debug, Clone, Default)]
pub struct Federated {
    /// The updates that arrived. They are validated before anything is built on them.
    pub arrived: Vec<(PeerKey, Slot, Payload)>,
    /// Updates that move the parameters, in this order.
    pub merged: Vec<Merged>,
    /// The clients that got new assignments. They train from the parameters after the block.
    pub(super) dispatched: Vec<PeerKey>,
}
