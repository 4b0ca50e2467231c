//! Fixed size limits. Every collection on the wire is bounded by one of them.

use super::block::{Block, CertifiedBlock, Item, Payload, Unmasking};
use super::committee::MAX_SEATS;
use crate::basics::identity::Signed;
use crate::basics::wire::{WireError, encode};
use crate::method::masking::MOST_WITH_SHARES;

/// Bytes of a block (gossipsub's cap is for a whole RPC).
pub const BLOCK: usize = 48 << 10;
/// Bytes of any control message but a reply.
pub const MESSAGE: usize = 60 << 10;
/// Bytes of a reply with blocks or a snapshot's page list.
pub const REPLY: usize = 8 << 20;
/// Blocks in one reply.
pub const BLOCKS_PER_REPLY: usize = 64;
/// Contributions counted in one closing.
pub const COUNTED: usize = 256;
/// Contributions that one block can name: each takes at least 96 bytes.
pub(crate) const BLOBS: usize = BLOCK / 96;
/// Joins in one block.
pub(crate) const JOINS: usize = 16;
/// Changes that the owner makes together.
pub(crate) const CHANGES: usize = 16;
/// Items in one block.
pub(crate) const ITEMS: usize = 64;
/// Bytes of an inline payload.
pub(crate) const INLINE: usize = 512;
/// Samples of one step, a byte each.
pub const SAMPLES: usize = 512;
/// Bytes of one blob.
pub const BLOB: u64 = 1 << 40;
/// Data-plane addresses of one peer.
pub const ADDRESSES: usize = 16;
/// Peers in the answer to a question for them.
pub const PEERS: usize = 64;
/// Mirrors named beside an announcement.
pub(crate) const MIRRORS: usize = 4;
/// Votes returned to a restarted peer that asks what its key signed.
pub(crate) const STATED_VOTES: usize = 8;
/// Announcements returned to a restarted peer that asks what its key signed.
pub(crate) const STATED_ANNOUNCEMENTS: usize = 32;
/// Control connections that a peer accepts from members. The node and the simulator share this limit.
pub const INCOMING_CONNECTIONS: u32 = 192;
/// Downloads that a peer serves to members at a time. The node and the simulator share this limit.
pub const SERVED_DOWNLOADS: usize = 64;

pub(crate) fn check_certified(what: &'static str, certified: &CertifiedBlock) -> Result<(), WireError> {
    if certified.certificate.precommits.len() > MAX_SEATS {
        return Err(WireError::OutOfBounds { what, field: "precommits" });
    }
    check_block(what, &certified.block)
}

/// Refuses blocks beyond the fixed maxima.
pub(crate) fn check_block(what: &'static str, block: &Block) -> Result<(), WireError> {
    let out = |field| Err(WireError::OutOfBounds { what, field });
    if block.items.len() > ITEMS {
        return out("items");
    }
    if encode(block).len() > BLOCK {
        return out("block length");
    }
    for closing in block.closings().chain(block.gathered()) {
        if closing.counted.len() > COUNTED {
            return out("counted");
        }
        closing.counted.iter().try_for_each(|counted| check_payload(what, &counted.payload))?;
    }
    let updates = block.arrivals().map(|arrival| &arrival.update.content.payload).chain(block.counted());
    updates.into_iter().try_for_each(|payload| check_payload(what, payload))?;
    let revealed = block.items.iter().filter_map(|item| match item {
        Item::Unmask(revealed) => Some(revealed),
        _ => None,
    });
    if revealed.flatten().any(|statement| !is_possible(statement)) {
        return out("parts of masks");
    }
    let joins = block.items.iter().filter(|item| matches!(item, Item::Join(_))).count();
    let seats = block.items.iter().map(|item| match item {
        Item::Roll(roll) => roll.content.present.len(),
        Item::Seats(seating) => seating.seats.len(),
        Item::Reset(reset) => reset.content.seats.len(),
        _ => 0,
    });
    if seats.max().unwrap_or(0) > MAX_SEATS {
        return out("seats");
    }
    if joins > JOINS { out("joins") } else { Ok(()) }
}

/// Whether the message has at most one share per contribution and site.
pub(crate) fn is_possible(statement: &Signed<Unmasking>) -> bool {
    statement.content.parts.len() <= MOST_WITH_SHARES * MOST_WITH_SHARES
}

pub(crate) fn check_payload(what: &'static str, payload: &Payload) -> Result<(), WireError> {
    match payload {
        Payload::Blob { length, .. } | Payload::Masked { length, .. } if *length > BLOB => {
            Err(WireError::OutOfBounds { what, field: "blob length" })
        }
        Payload::Inline(bytes) if bytes.len() > INLINE => {
            Err(WireError::OutOfBounds { what, field: "inline payload" })
        }
        _ => Ok(()),
    }
}

/// The copies of each blob that a committee of this many seats hands to the swarm. Few voters would take long for many.
pub(crate) fn seeded_copies(seats: usize) -> usize {
    (seats / 3).clamp(2, 4)
}
