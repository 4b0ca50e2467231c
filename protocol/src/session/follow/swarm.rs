//! Spreads the blobs of a certified block among the peers without a seat, so that the voters' upload does not grow with
//! the session.
//!
//! The voters offer each blob to a few members. Every other peer tells some neighbours, its *partners*, which blobs it
//! lacks, and fetches those that a partner has. It fetches one at a time from each, so that faster partners serve more. If
//! nothing arrives for a while, or a fetch fails, it leaves the swarm for that block and fetches the rest from the voters.
//! While the voters' links are fast enough to serve all peers, each peer fetches from them instead of from partners.

mod joining;

use std::collections::{BTreeMap, BTreeSet};

use super::catch_up::CatchUp;
use crate::agreed::block::{Block, Height};
use crate::agreed::limits;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::session::collect::Collect;
use crate::session::collect::blobs::{Blobs, needed_blobs};
use crate::session::context::{Context, MAX_IN_REACH};
use crate::session::message::Message;

/// The partners that a peer chooses for a block. About as many others choose it.
const PARTNERS: usize = 6;
/// Fetches at a time.
const FETCHES: usize = 4;
/// The shortest wait for an offer, and the only one if no partner is known to take part in swarms.
const LEAST_WAIT: Span = Span::seconds(2);
/// Up to this many members, a peer is connected to the authors of most contributions and fetches from them.
const FULL_MESH: usize = 64;
/// Contributions that take less time than this at the session's minimum bandwidth are not worth the messages.
const WORTHWHILE: Span = Span::seconds(10);

/// This peer's part in the swarm.
#[derive(Debug, Default)]
pub(in crate::session) struct Swarm {
    /// What each neighbour said last: a height, and the blobs of that block that it cannot serve.
    known: BTreeMap<PeerKey, (Height, Vec<u16>)>,
    download: Option<Download>,
    /// The neighbours that were too slow to serve this peer while it is joining.
    avoided: BTreeSet<PeerKey>,
}

/// The download of the next block's blobs.
#[derive(Debug)]
struct Download {
    height: Height,
    blobs: Vec<(Hash, u64)>,
    missing: Vec<u16>,
    /// The blobs that are being fetched, by source.
    fetching: BTreeMap<PeerKey, Hash>,
    partners: BTreeSet<PeerKey>,
    /// The voters, if they serve all peers without an offer.
    servers: Vec<PeerKey>,
    joining: Option<joining::Joining>,
    /// How long this peer waits for an offer.
    patience: Span,
    /// When it stops waiting; `None` once it fetches from the voters.
    until: Option<Time>,
}

impl Swarm {
    /// Starts to download the next block's blobs from partners, once. Returns whether it did.
    pub(super) fn begin(
        &mut self,
        now: Time,
        cx: &mut Context,
        blobs: &mut Blobs,
        catch_up: &CatchUp,
        block: &Block,
    ) -> bool {
        if self.download.is_some() || cx.is_voter() {
            return false;
        }
        let Some(needed) = swarmed(cx, block) else { return false };
        let mut chosen: Vec<PeerKey> =
            cx.connected.iter().copied().filter(|key| is_source(cx, key)).collect();
        self.avoided.retain(|key| joining::is_joining(cx) && cx.connected.contains(key));
        chosen.retain(|key| !cx.voters().contains(key) && !self.avoided.contains(key));
        cx.shuffle(&mut chosen, &block.digest);
        let servers = if cx.state.control.has_fast_voters() { cx.other_voters() } else { Vec::new() };
        chosen.truncate(if servers.is_empty() { PARTNERS } else { 0 });
        let has_sources = !chosen.is_empty() || !servers.is_empty();
        // The last peers get their first offer when the copies have doubled often enough.
        let doublings = cx.state.control.members.len().max(2).ilog2();
        let patience = LEAST_WAIT + Span(transfer_time(cx, &needed).times(doublings.into()).0 / 2);
        // A neighbour that has never answered gets only a short wait.
        let first = if chosen.iter().any(|key| self.known.contains_key(key)) || !block.result().is_empty() {
            patience
        } else {
            LEAST_WAIT
        };
        let joining = joining::Joining::new(now, cx, catch_up, block, self.known.is_empty());
        let asking = self
            .known
            .iter()
            .filter(|(key, (height, _))| *height == block.height && !cx.voters().contains(key));
        let download = self.download.insert(Download {
            height: block.height,
            missing: (0..)
                .zip(&needed)
                .filter(|(_, (root, _))| !blobs.holds(root))
                .map(|(at, _)| at)
                .collect(),
            blobs: needed,
            fetching: BTreeMap::new(),
            partners: asking.map(|(key, _)| *key).chain(chosen.iter().copied()).collect(),
            servers,
            joining,
            patience,
            until: has_sources.then_some(now + first),
        });
        download.report(cx, download.partners.iter().copied().collect());
        self.fetch_offered(cx, blobs);
        has_sources
    }

    /// Whether the next block's blobs are still expected from partners.
    pub(super) fn is_waiting(&mut self, now: Time, blobs: &Blobs) -> bool {
        let Some(download) = &mut self.download else { return false };
        download.until.take_if(|until| {
            now >= *until && !download.fetching.values().any(|root| blobs.is_on_its_way(root))
        });
        download.until.is_some() && !download.missing.is_empty()
    }

    /// When this peer stops waiting for offers, or reviews its sources.
    pub(in crate::session) fn timeout(&self) -> Option<Time> {
        let download = self.download.as_ref()?;
        download.until.map(|until| download.joining.as_ref().map_or(until, |it| it.review.min(until)))
    }

    /// Handles a neighbour's list of the blobs that it cannot serve.
    pub(in crate::session) fn received(
        &mut self,
        now: Time,
        cx: &mut Context,
        blobs: &mut Blobs,
        from: PeerKey,
        (height, missing): (Height, Vec<u16>),
    ) {
        if cx.is_voter() || !cx.connected.contains(&from) {
            return;
        }
        let asks = !missing.is_empty() && !cx.voters().contains(&from);
        let is_first = self.known.insert(from, (height, missing)).is_none();
        if let Some(download) =
            self.download.as_mut().filter(|download| is_first && download.partners.contains(&from))
        {
            download.until = download.until.map(|_| now + download.patience);
        }
        match &mut self.download {
            _ if asks && height <= cx.height() => {
                cx.send(vec![from], Message::Pieces { height, missing: Vec::new() })
            }
            Some(download) if asks && height == download.height && !download.partners.contains(&from) => {
                download.partners.insert(from);
                download.report(cx, vec![from]);
            }
            _ => {}
        }
        self.fetch_offered(cx, blobs);
    }

    /// Offers a blob that has arrived to the partners that lack it, and fetches the next.
    pub(in crate::session) fn stored(&mut self, now: Time, cx: &mut Context, blobs: &mut Blobs, root: &Hash) {
        let Some(download) = &mut self.download else { return };
        let arrived: Vec<u16> =
            download.missing.extract_if(.., |at| download.blobs[usize::from(*at)].0 == *root).collect();
        let Some(at) = arrived.first() else { return };
        download.fetching.retain(|_, fetched| fetched != root);
        download.until = download.until.map(|_| now + download.patience);
        let lacks = |key: &&PeerKey| {
            self.known
                .get(key)
                .is_some_and(|(height, missing)| *height == download.height && missing.contains(at))
        };
        download.report(cx, download.partners.iter().filter(lacks).copied().collect());
        self.fetch_offered(cx, blobs);
    }

    /// Leaves the swarm for this block if the fetch that failed was one of its blobs.
    pub(super) fn failed(&mut self, root: &Hash) {
        if let Some(download) =
            self.download.as_mut().filter(|it| it.fetching.values().any(|fetched| fetched == root))
        {
            download.until = None;
        }
    }

    /// Forgets a neighbour that has disconnected.
    pub(in crate::session) fn forget(&mut self, peer: &PeerKey) {
        self.known.remove(peer);
        if let Some(download) = &mut self.download {
            download.partners.remove(peer);
        }
    }

    /// The head has moved, so the download is over.
    pub(super) fn give_up(&mut self) {
        self.download = None;
    }

    /// Offers the blobs of the block that has become the head: as one of the `voters` who certified it to a few members, and
    /// otherwise to the neighbours that have asked for them. Those whom the block has seated may not have its blobs yet.
    pub(in crate::session) fn offer(
        &self,
        cx: &mut Context,
        collect: &Collect,
        block: &Block,
        voters: &[PeerKey],
    ) {
        let Some(needed) = swarmed(cx, block) else { return };
        let height = block.height;
        let Some(seat) = voters.iter().position(|key| *key == cx.me) else {
            let asking = self
                .known
                .iter()
                .filter(|(key, (at, missing))| *at == height && !missing.is_empty() && !voters.contains(key));
            let asking = asking.map(|(key, _)| *key).collect();
            return cx.send(asking, Message::Pieces { height, missing: Vec::new() });
        };
        let mut peers: Vec<PeerKey> =
            cx.connected.iter().copied().filter(|key| !voters.contains(key)).collect();
        // A member that has missed a slot may be catching up, and would take its blobs only after that.
        let is_current = |key: &PeerKey| {
            let member = cx.state.control.member(key).filter(|_| !collect.slots.is_always_late(key));
            member.is_some_and(|member| member.missed.iter().all(|missed| *missed == 0))
        };
        let is_prompt = |key: &PeerKey| cx.state.control.has_part(key) && !collect.slots.is_always_late(key);
        if peers.iter().any(is_current) {
            peers.retain(is_current);
        } else if peers.iter().any(is_prompt) {
            peers.retain(is_prompt);
        }
        cx.shuffle(&mut peers, &block.digest);
        let (seats, all) = (voters.len(), 0..needed.len() as u16);
        let copies = all.clone().flat_map(|at| std::iter::repeat_n(at, limits::seeded_copies(seats)));
        let own = copies.skip((seat + height as usize) % seats).step_by(seats);
        let mut offers: BTreeMap<PeerKey, Vec<u16>> = BTreeMap::new();
        own.zip(peers.iter().cycle()).for_each(|(at, peer)| offers.entry(*peer).or_default().push(at));
        for (peer, offered) in offers {
            let missing = all.clone().filter(|at| !offered.contains(at)).collect();
            cx.send(vec![peer], Message::Pieces { height, missing });
        }
    }

    /// Fetches from each idle source one blob that it has, the rarest first.
    fn fetch_offered(&mut self, cx: &mut Context, blobs: &mut Blobs) {
        let Some(download) = self.download.as_mut().filter(|download| download.until.is_some()) else {
            return;
        };
        while download.fetching.len() < FETCHES {
            let holders = |at: u16| {
                if !download.servers.is_empty() {
                    return download.servers.clone();
                }
                let has = |(height, missing): &(Height, Vec<u16>)| {
                    *height > download.height || (*height == download.height && !missing.contains(&at))
                };
                let holders = self
                    .known
                    .iter()
                    .filter(|(key, known)| has(known) && is_source(cx, key) && !self.avoided.contains(key));
                // A voter's offer for a later block has replaced any for this one. It counts if nobody else has the blob.
                let (spared, offering): (Vec<_>, Vec<_>) = holders
                    .partition(|(key, (height, _))| *height > download.height && cx.voters().contains(key));
                let holders =
                    if offering.is_empty() && download.joining.is_none() { spared } else { offering };
                let helpers =
                    download.joining.iter().flat_map(|it| it.helpers(cx, &download.blobs[usize::from(at)].0));
                let holders: BTreeSet<PeerKey> =
                    holders.into_iter().map(|(key, _)| *key).chain(helpers).collect();
                holders.into_iter().collect::<Vec<_>>()
            };
            let is_idle = |key: &PeerKey| !download.fetching.contains_key(key);
            let wanted = download.missing.iter().map(|at| (download.blobs[usize::from(*at)], *at));
            let wanted =
                wanted.filter(|((root, _), _)| !download.fetching.values().any(|fetched| fetched == root));
            let offered = wanted
                .map(|(blob, at)| (blob, holders(at)))
                .filter(|(_, holders)| holders.iter().any(is_idle));
            let rarest = offered.min_by_key(|((root, _), holders)| (holders.len(), cx.rank(&cx.me, root)));
            let Some(((root, length), mut sources)) = rarest else { return };
            cx.shuffle(&mut sources, &root);
            sources
                .sort_by_key(|key| (!is_idle(key), download.joining.is_some() && cx.voters().contains(key)));
            download.fetching.insert(sources[0], root);
            // The voters take over from a partner that fails or crawls.
            sources.extend(
                cx.shuffled_voters(&root)
                    .into_iter()
                    .filter(|key| !sources.contains(key))
                    .collect::<Vec<_>>(),
            );
            blobs.fetch(cx, root, length, sources);
        }
    }

    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "neighbours in the swarm", self.known.len(), MAX_IN_REACH);
        report_size(to, "avoided sources", self.avoided.len(), MAX_IN_REACH);
    }
}

impl Download {
    fn report(&self, cx: &mut Context, to: Vec<PeerKey>) {
        cx.send(to, Message::Pieces { height: self.height, missing: self.missing.clone() });
    }
}

/// The blobs of a block with their lengths, if they spread through the swarm.
fn swarmed(cx: &Context, block: &Block) -> Option<Vec<(Hash, u64)>> {
    let is_large =
        cx.state.control.members.len() > FULL_MESH && cx.charter.manifest.method.averaged_codec().is_some();
    let has_result = !block.result().is_empty();
    let needed = (has_result || is_large).then(|| needed_blobs(cx, block))?;
    (has_result || transfer_time(cx, &needed) >= WORTHWHILE).then_some(needed)
}

/// How long these blobs take at the session's minimum bandwidth.
fn transfer_time(cx: &Context, blobs: &[(Hash, u64)]) -> Span {
    let bytes: u64 = blobs.iter().map(|(_, length)| length).sum();
    Span(bytes.saturating_mul(1_000_000) / cx.charter.manifest.slowest_link.max(1))
}

/// A member does not depend on non-members, which could delay it at no cost to themselves.
fn is_source(cx: &Context, key: &PeerKey) -> bool {
    !cx.is_member() || cx.state.control.has_part(key)
}
