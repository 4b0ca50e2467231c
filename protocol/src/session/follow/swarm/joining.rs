//! Keeps a joiner's downloads at the pace of the planned link. Voters offer it nothing while they have members, and its partners may
//! be other joiners with slow links, or members whose uplinks are full.

use super::{LEAST_WAIT, Swarm};
use crate::agreed::block::Block;
use crate::agreed::link_budget::Load;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::session::collect::blobs::Blobs;
use crate::session::context::Context;
use crate::session::follow::catch_up::CatchUp;
use crate::session::follow::offers::ENOUGH_SOURCES;

/// Peers that catch up together take about this many copies of a blob from the voters, and one more at each review.
const COPIES: usize = 4;

/// A joiner's part of the download of one block.
#[derive(Debug)]
pub(super) struct Joining {
    /// When it next reviews its sources.
    pub review: Time,
    /// The time in which the planned link uploads all of the block's blobs.
    interval: Span,
    /// The fetches that ran at the last review.
    running: Vec<(PeerKey, Hash)>,
    /// The peers that lack the block, and how many of them ask the voters for each blob.
    peers: usize,
    copies: usize,
}

/// Whether this peer wants to contribute, and has not been counted since it last joined.
pub(super) fn is_joining(cx: &Context) -> bool {
    cx.options.contribute && cx.state.control.member(&cx.me).is_none_or(|member| member.counted == 0)
}

impl Joining {
    /// Returns `None` unless this peer joins a session with a planned link. It has missed the voters' offers if it is behind, or if
    /// this `is_first` among the blocks that it downloads.
    pub(super) fn new(
        now: Time,
        cx: &Context,
        catch_up: &CatchUp,
        block: &Block,
        is_first: bool,
    ) -> Option<Joining> {
        let is_behind = catch_up.is_behind(cx.height());
        let budget = cx.charter.link_budget.filter(|_| is_joining(cx) && (is_behind || !cx.is_member()))?;
        let round = budget.one_copy(Load::of(&cx.state.control));
        let interval = LEAST_WAIT + cx.charter.share_of(block.closings().next()?.slot.stream, round);
        let ahead = catch_up.who_has(block.height).filter(|key| !cx.voters().contains(key)).count();
        let peers = 1 + cx.connected.len().saturating_sub(ahead + cx.voters().len());
        let copies = if (is_behind || is_first) && ahead < ENOUGH_SOURCES { COPIES } else { 0 };
        Some(Joining { review: now + interval, interval, running: Vec::new(), peers, copies })
    }

    /// The voters, if it is this peer's part to ask them for a blob.
    pub(super) fn helpers(&self, cx: &Context, root: &Hash) -> Vec<PeerKey> {
        let [low, high, ..] = Hash::of(&[cx.me.0, root.0].concat()).0;
        let place = usize::from(u16::from_le_bytes([low, high])) % self.peers;
        if place < self.copies { cx.other_voters() } else { Vec::new() }
    }
}

impl Swarm {
    /// If a review is due, asks the voters for more, and leaves the partners that have not sent one blob in the time for all.
    pub(in crate::session::follow) fn review(&mut self, now: Time, cx: &mut Context, blobs: &mut Blobs) {
        let Some(download) = self.download.as_mut().filter(|download| download.until.is_some()) else {
            return;
        };
        let Some(joining) = download.joining.as_mut().filter(|joining| joining.review <= now) else { return };
        for (source, root) in std::mem::take(&mut joining.running) {
            if download.fetching.get(&source) == Some(&root) && !cx.voters().contains(&source) {
                download.fetching.remove(&source);
                self.avoided.insert(source);
                blobs.cancel(cx, root);
            }
        }
        joining.running.extend(download.fetching.clone());
        (joining.review, joining.copies) = (now + joining.interval, COPIES.max(joining.copies + 1));
        self.fetch_offered(cx, blobs);
    }
}
