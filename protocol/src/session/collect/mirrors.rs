//! Chooses the mirrors of a contribution and the order in which voters ask for it, so that all links
//! carry a similar load.

use super::Collect;
use super::slots::COPIES;
use crate::basics::identity::{Hash, PeerKey};
use crate::session::context::Context;

impl Collect {
    /// The peers that are offered this peer's contribution, best first. Other peers than voters and sampled members are
    /// offered it only if no voter is in reach: nothing is known about their links, and a push that hangs delays the slot.
    pub(crate) fn mirror_candidates(&self, cx: &Context) -> Vec<PeerKey> {
        let mut circle = self.circle_after(cx, &cx.me);
        if (cx.charter.manifest.forwarding || cx.charter.manifest.fast_voters) && !circle.is_empty() {
            // The voters' keys are not evenly spaced, so they take turns, and a faulty one cannot keep holding up one member.
            let turn = cx.state.control.index_of(&cx.me).unwrap_or(0) + cx.height() as usize;
            let first = turn % circle.len();
            circle.sort_unstable();
            circle.rotate_left(first);
        }
        let has_voter = circle.iter().any(|key| cx.state.control.seats.contains(key));
        let rest = cx.connected.iter().filter(|key| !has_voter && !circle.contains(key));
        circle.iter().filter(|key| **key != cx.me).chain(rest).copied().collect()
    }

    /// The voters and sampled members in reach, this peer included, in the order of their keys and starting after `key`, so
    /// that authors choose different mirrors. Skipped stragglers are left out, unless they are the only voters.
    fn circle_after(&self, cx: &Context, key: &PeerKey) -> Vec<PeerKey> {
        let (drawn, seats) = (cx.ground().drawn(cx.state.control.closed[0]), &cx.state.control.seats);
        let is_prompt =
            |key: &PeerKey| *key == cx.me || cx.connected.contains(key) && !self.slots.is_always_late(key);
        // Other members never need a contribution to an encoded mean.
        let only_voters = cx.charter.manifest.combine.encoding().is_some();
        let has_prompt_voter = seats.iter().any(is_prompt);
        let wanted = |key: &&PeerKey| match seats.contains(key) {
            true => is_prompt(key) || !has_prompt_voter,
            false => drawn.contains(key) && is_prompt(key) && !only_voters,
        };
        let mut circle: Vec<PeerKey> = cx.connected.iter().chain([&cx.me]).filter(wanted).copied().collect();
        circle.sort_unstable();
        let after = circle.partition_point(|other| other <= key);
        circle.rotate_left(after);
        circle
    }

    /// Fetches an announced contribution. If voters forward it, only those that hold it are asked, since a fetch uses
    /// several sources at once. Its author is asked once that has failed.
    pub(super) fn fetch_announced(
        &mut self,
        cx: &mut Context,
        (root, length): (Hash, u64),
        author: PeerKey,
        mirrors: &[PeerKey],
    ) {
        let mut holders = self.holders(cx, author, mirrors);
        let forwards = |key: &PeerKey| cx.connected.contains(key) && cx.state.control.seats.contains(key);
        if cx.voters_forward() && holders.iter().any(forwards) {
            holders.retain(forwards);
            self.blobs.fetch_only_from(cx, root, length, holders);
        } else {
            self.blobs.fetch(cx, root, length, holders);
        }
    }

    /// The holders of an announced contribution, in the order in which this voter asks them. Among the
    /// voters without a copy, the first after the author asks the author, the next ones ask its mirrors,
    /// and so on. This balances the load whichever mirror finished first.
    fn holders(&self, cx: &Context, author: PeerKey, mirrors: &[PeerKey]) -> Vec<PeerKey> {
        if cx.charter.manifest.combine.encoding().is_some() {
            // If each author serves all voters, no link carries more as the session grows.
            let mut mirrors = mirrors.to_vec();
            cx.shuffle(&mut mirrors, &cx.head);
            return [vec![author], mirrors].concat();
        }
        let circle = self.circle_after(cx, &author);
        // Those without a seat do not ask yet.
        let mut asking = circle.iter().skip(COPIES).filter(|key| cx.state.control.seats.contains(key));
        let place = asking.position(|key| *key == cx.me).unwrap_or(0);
        let mut holders: Vec<PeerKey> = [author].into_iter().chain(circle.into_iter().take(COPIES)).collect();
        let first = place % holders.len();
        holders.rotate_left(first);
        holders.retain(|key| *key == author || mirrors.contains(key));
        holders
            .extend(mirrors.iter().filter(|mirror| !holders.contains(mirror)).copied().collect::<Vec<_>>());
        holders
    }
}
