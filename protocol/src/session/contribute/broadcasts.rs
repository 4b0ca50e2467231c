//! Pushes that go to all members while their contribution is announced already.

use crate::agreed::block::Slot;
use crate::agreed::charter::Charter;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::session::collect::slots::COPIES;
use crate::session::context::Context;
use crate::session::event::Output;

/// What round trips and a busy receiver may add to a push.
const DELAYS: Span = Span::seconds(1);

/// The running pushes, at most one for each stream.
#[derive(Debug, Default)]
pub(super) struct Broadcasts(Vec<Broadcast>);

#[derive(Debug)]
pub(super) struct Broadcast {
    pub slot: Slot,
    pub root: Hash,
    since: Time,
    /// The number of receivers, and at least that of the mirrors.
    copies: u64,
}

impl Broadcast {
    /// Its duration so far, scaled to that of a push to the mirrors.
    pub(super) fn lasts(&self, now: Time) -> Span {
        Span(now.since(self.since).times(COPIES as u64).0 / self.copies)
    }
}

impl Broadcasts {
    /// Starts to push a blob to all these peers. A push to the mirrors alone would be given the time `within`.
    pub(super) fn start(
        &mut self,
        now: Time,
        cx: &mut Context,
        (slot, root): (Slot, Hash),
        to: Vec<PeerKey>,
        within: Span,
    ) {
        let copies = to.len().max(COPIES);
        self.0.retain(|other| other.slot.stream != slot.stream);
        self.0.push(Broadcast { slot, root, since: now, copies: copies as u64 });
        cx.outputs.push_back(Output::Push {
            root,
            to,
            copies,
            within: within.times(copies.div_ceil(COPIES) as u64),
        });
    }

    /// Removes the push that `matches`, if it is still running.
    pub(super) fn end(&mut self, matches: impl Fn(&Broadcast) -> bool) -> Option<Broadcast> {
        self.0.iter().position(matches).map(|at| self.0.remove(at))
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Broadcast> {
        self.0.iter()
    }
}

/// Whether a link is below the session's minimum bandwidth, if it `took` this long to push an update of a stream to the mirrors. A
/// receiver takes a blob from one peer at a time, so all would wait for that link, even after the voters have the blob.
pub(super) fn is_too_slow(Charter { manifest, lengths, .. }: &Charter, slot: Slot, took: Span) -> bool {
    let bytes = manifest.method.usual_bytes(lengths[usize::from(slot.stream)]).saturating_mul(COPIES as u64);
    took > Span(bytes.saturating_mul(1_000_000) / manifest.slowest_link.max(1)) + DELAYS
}
