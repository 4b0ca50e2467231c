//! Fetches the blobs of later blocks while the next one is applied. With a round trip for each block, a distant peer would never
//! catch up with a session that makes several blocks in that time.

use super::Follow;
use crate::agreed::block::Block;
use crate::agreed::link_budget::Load;
use crate::basics::identity::Hash;
use crate::basics::time::{Span, Time};
use crate::session::collect::blobs::{Blobs, needed_blobs};
use crate::session::context::{Context, MAX_BLOBS_AHEAD};

/// The most blocks and bytes that are fetched at a time. Larger blobs take longer than a round trip anyway.
const MAX_BLOCKS: usize = 16;
const MAX_BYTES: u64 = 4 << 20;
/// If a block takes longer than this, the link is full, and later blobs would only delay the next block's.
const SLOW_BLOCK: Span = Span::seconds(1);
/// Hardly any round trip is longer than this.
const ROUND_TRIP: Span = Span::millis(300);
/// The window grows at most this often, since blocks that were fetched together are applied in a burst.
const GROWTH_INTERVAL: Span = Span::millis(200);

/// The number of blocks after the next one that are fetched.
#[derive(Debug, Default)]
pub(in crate::session) struct Window {
    blocks: usize,
    changed: Time,
}

impl Window {
    /// The head has moved, after it had stayed since `before`.
    pub(in crate::session) fn advanced(&mut self, now: Time, before: Time) {
        if now.since(before) > SLOW_BLOCK {
            *self = Window { blocks: self.blocks / 2, changed: now };
        } else if now.since(self.changed) >= GROWTH_INTERVAL {
            *self = Window { blocks: (2 * self.blocks + 1).min(MAX_BLOCKS), changed: now };
        }
    }
}

impl Follow {
    /// As many blocks after the head as fit the limits. They are certified, but not validated yet.
    fn blocks_ahead(&self, cx: &Context) -> Vec<&Block> {
        let (mut count, mut bytes) = (0, 0_u64);
        (cx.height()..)
            .map_while(|height| self.catch_up.next_block(height).map(|certified| &certified.block))
            .take(MAX_BLOCKS)
            .take_while(|block| {
                block.closings().all(|closing| usize::from(closing.slot.stream) < cx.charter.lengths.len())
            })
            .take_while(|block| {
                for (_, length) in needed_blobs(cx, block) {
                    (count, bytes) = (count + 1, bytes.saturating_add(length));
                }
                count <= MAX_BLOBS_AHEAD && bytes <= MAX_BYTES
            })
            .collect()
    }

    /// The blobs that may have been fetched ahead, and must be kept.
    pub(in crate::session) fn blobs_ahead(&self, cx: &Context) -> impl Iterator<Item = Hash> {
        self.blocks_ahead(cx).into_iter().flat_map(|block| needed_blobs(cx, block)).map(|(root, _)| root)
    }

    /// Asks once for the blobs of the blocks after the next. One that fails is asked for again when its block's turn comes.
    pub(in crate::session) fn fetch_ahead(&self, cx: &mut Context, blobs: &mut Blobs) {
        let uses_blocks = self.catch_up.pages().is_none() && !self.catch_up.needs_snapshot();
        if !uses_blocks || !self.catch_up.is_behind(cx.height()) || has_long_blocks(cx) {
            return;
        }
        for block in self.blocks_ahead(cx).into_iter().skip(1).take(self.window.blocks) {
            let needed = needed_blobs(cx, block);
            // If the members change on the way, another one than the author is asked first.
            let missing = if block.result().is_empty() {
                blobs.missing_blobs(cx, block)
            } else {
                blobs.missing_pieces(cx, block)
            };
            for (root, length, sources) in
                missing.into_iter().filter(|(root, length, _)| needed.contains(&(*root, *length)))
            {
                blobs.fetch(cx, root, length, sources);
            }
        }
    }
}

/// Whether a block takes longer than a round trip on the planned link. Fetching ahead then gains little, and bypasses the swarm.
fn has_long_blocks(cx: &Context) -> bool {
    let round = cx.charter.link_budget.map(|budget| budget.one_copy(Load::of(&cx.state.control)));
    round.is_some_and(|round| cx.charter.share_of(0, round) > ROUND_TRIP)
}
