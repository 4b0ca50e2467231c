//! Checks the offer of a snapshot, and puts its pages together.

use std::sync::Arc;

use crate::agreed::block::{Block, Height};
use crate::agreed::charter::Charter;
use crate::agreed::election::Sitting;
use crate::agreed::membership::ControlPage;
use crate::agreed::state::{Page, State, state_digest};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::wire::WireError;
use crate::session::message::SnapshotOffer;

/// Why a snapshot offer is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum OfferError {
    /// It is not newer than the state at hand.
    #[error("the snapshot is at height {0}, which is not newer than this peer's state")]
    NotNewer(Height),
    /// No quorum signed its block.
    #[error("the snapshot's block is not certified")]
    NotCertified,
    /// Control page and pages do not hash to the block's digest.
    #[error("the snapshot's pages do not match its block's digest")]
    Digest,
    /// The control page does not decode, or the number of pages is not the layout's.
    #[error("the snapshot is malformed: {0}")]
    Malformed(String),
    /// The certified control page has an extension that only a later release knows.
    #[error("{0}")]
    NeedsUpdate(String),
}

/// Checks an offer against the charter; `head` is this peer's height. `sitting`, the latest verified
/// committee, is advanced by the offer's blocks even if they do not reach the snapshot.
pub(crate) fn check_offer(
    charter: &Charter,
    sitting: &mut Sitting,
    head: Height,
    offer: &SnapshotOffer,
) -> Result<(), OfferError> {
    let height = offer.block.block.height;
    if height <= head {
        return Err(OfferError::NotNewer(height));
    }
    let led = offer.seatings.iter().all(|block| sitting.advance(charter, block));
    // The snapshot's own block may be the last that changed the seats.
    let last = led && offer.seatings.last() == Some(&offer.block);
    if !last && !sitting.certifies(charter, &offer.block) {
        return Err(OfferError::NotCertified);
    }
    // The digest comes first, so that only a certified page can ask for an update.
    if state_digest(&offer.control, offer.pages.iter().copied()) != offer.block.block.digest {
        return Err(OfferError::Digest);
    }
    let control = ControlPage::from_bytes(&offer.control).map_err(|error| match error {
        WireError::NeedsUpdate { reason, .. } => OfferError::NeedsUpdate(reason),
        error => OfferError::Malformed(error.to_string()),
    })?;
    let expected = charter.shape().page_sizes(&control).len();
    if offer.pages.len() != expected {
        return Err(OfferError::Malformed(format!("{} pages instead of {expected}", offer.pages.len())));
    }
    if control.height != height || control.closed.len() != usize::from(charter.manifest.method.fragments()) {
        return Err(OfferError::Malformed("the control page belongs to another height or method".into()));
    }
    Ok(())
}

/// The voters that signed the block of a checked offer. `seats` is the committee that its blocks led to.
pub(crate) fn certifiers<'a>(offer: &'a SnapshotOffer, seats: &'a [PeerKey]) -> &'a [PeerKey] {
    let height = offer.block.block.height;
    let before =
        offer.seatings.iter().map(|certified| &certified.block).filter(|block| block.height < height);
    let seats = before.filter_map(Block::seating).next_back().map_or(seats, |seating| &seating.seats);
    offer.block.block.reset().map_or(seats, |reset| &reset.content.seats)
}

/// A job that assembles a snapshot's pages, to be run on another thread.
#[derive(Debug, Clone)]
pub struct AssembleJob {
    charter: Arc<Charter>,
    offer: SnapshotOffer,
}

impl AssembleJob {
    /// A job for a checked offer.
    pub fn new(charter: Arc<Charter>, offer: SnapshotOffer) -> AssembleJob {
        AssembleJob { charter, offer }
    }

    /// Reads every page by root and builds the state.
    pub fn run(&self, read: &mut dyn FnMut(&Hash) -> Result<Vec<u8>, String>) -> Result<Box<State>, String> {
        let control = ControlPage::from_bytes(&self.offer.control).map_err(|error| error.to_string())?;
        let mut failed = None;
        let state = State::assemble(control, &self.charter.shape(), &self.offer.pages, |root, values| {
            let bytes = read(&root).unwrap_or_else(|error| {
                failed = Some(error);
                Vec::new()
            });
            Page::from_bytes(root, &bytes, values)
        });
        match (state, failed) {
            (_, Some(error)) => Err(error),
            (Ok(state), None) => Ok(Box::new(state)),
            (Err(error), None) => Err(error.to_string()),
        }
    }
}
