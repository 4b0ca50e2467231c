//! What a peer tells the voters so that they wait for it, or do not, and how long it stays.

use crate::agreed::block::Height;
use crate::agreed::membership::{Convergence, Noise};
use crate::basics::identity::PeerKey;
use crate::basics::rate::Rate;
use crate::basics::time::Time;
use crate::session::Session;
use crate::session::message::Message;

impl Session {
    /// After the last block: the members and connected peers that are not known to have it.
    pub fn peers_without_result(&self) -> Vec<PeerKey> {
        self.participation.without_result(&self.cx).into_iter().collect()
    }

    /// Whether a peer is known to have the session's last block.
    pub fn has_result(&self, peer: &PeerKey) -> bool {
        *peer == self.cx.me || self.participation.has_acknowledged(peer)
    }

    /// Tells the other members that this site adds noise. Call it before the first input.
    pub fn declare_noise(&mut self, noise: Option<Noise>) {
        self.participation.declaring.noise = noise;
    }

    /// Sets the user's limit on downloads, beyond which this peer declares no bandwidth to the voters.
    pub fn limit_downloads(&mut self, limit: Rate) {
        self.participation.measuring.download_limit = limit.limit();
    }

    /// Tells the other members that the validation loss has stopped improving, and which state was the `best`.
    pub fn declare_convergence(&mut self, now: Time, best: Option<Height>) {
        let best = best.filter(|_| self.cx.charter.manifest.names_best);
        self.participation.declaring.conclude(&self.cx, best.map_or(Convergence::Reached, Convergence::Best));
        self.make_progress(now);
    }

    /// While this member does not train, it tells the voters not to wait for it. It does so once for each height, because
    /// the message may be lost, and an announcement that was already under way cancels it.
    pub(super) fn announce_pause(&mut self) {
        let Session { cx, contribute, collect, participation, .. } = self;
        let paused_at = contribute.training.is_paused().then(|| cx.height());
        let is_news = std::mem::replace(&mut participation.paused_at, paused_at) != paused_at;
        // During a round of secure aggregation, `contribute/masks.rs` decides whether this site drops out.
        if is_news && paused_at.is_some() && cx.is_member() && cx.state.control.roster().is_none() {
            collect.slots.began_anew(cx.me);
            let slot = cx.state.control.next_slot();
            cx.send(cx.other_voters(), Message::DropOut { slot });
        } else if is_news && paused_at.is_none() {
            collect.slots.resumed(&cx.me);
        }
    }

    /// Tells the voters not to wait for this member in the timed rounds that it cannot be ready for.
    pub(in crate::session) fn announce_skips(&mut self, now: Time) {
        let Session { cx, contribute, collect, .. } = self;
        let skipped = contribute.keep_time(now, cx);
        for slot in &skipped {
            collect.slots.skipped(cx.ground(), cx.me, *slot);
            cx.send(cx.other_voters(), Message::Skip(*slot));
        }
        if !skipped.is_empty() {
            self.vote(now);
        }
    }

    /// The head has left this member out of a slot. Voters wait for it again only once they know that it follows the chain.
    pub(super) fn announce_return(&mut self) {
        let height = self.cx.height();
        self.cx.send(self.cx.other_voters(), Message::Head { height });
    }

    /// Passes on how far the stragglers say that they have followed the chain.
    pub(super) fn note_heads_of_stragglers(&mut self) {
        let Session { cx, collect, follow, .. } = self;
        for peer in collect.slots.stragglers() {
            let height = if peer == cx.me { cx.height() } else { follow.catch_up.claimed_head(&peer) };
            collect.slots.reached(&peer, height);
        }
    }
}
