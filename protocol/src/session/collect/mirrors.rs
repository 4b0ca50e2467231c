//! Chooses the mirrors of a contribution and the order in which voters ask for it, so that all links
//! carry a similar load.

use super::Collect;
use super::slots::COPIES;
use crate::basics::identity::PeerKey;
use crate::session::context::Context;

impl Collect {
    /// Reachable peers, selected contributors and voters first. The list starts after this peer's own
    /// key, so that peers choose different mirrors.
    pub fn mirror_candidates(&self, cx: &Context) -> Vec<PeerKey> {
        let circle = self.circle_after(cx, &cx.me);
        let rest = cx.connected.iter().filter(|key| !circle.contains(key));
        circle.iter().filter(|key| **key != cx.me).chain(rest).copied().collect()
    }

    /// The reachable voters and awaited contributors, including this peer, ordered by key starting after
    /// `key`.
    fn circle_after(&self, cx: &Context, key: &PeerKey) -> Vec<PeerKey> {
        let drawn = cx.ground().drawn(cx.state.control.closed[0]);
        let awaited = |key: &PeerKey| drawn.contains(key) && !self.slots.is_always_late(key);
        let wanted = |key: &&PeerKey| cx.state.control.seats.contains(key) || awaited(key);
        let mut circle: Vec<PeerKey> = cx.connected.iter().chain([&cx.me]).filter(wanted).copied().collect();
        circle.sort_unstable();
        let after = circle.partition_point(|other| other <= key);
        circle.rotate_left(after);
        circle
    }

    /// The holders of an announced contribution, in the order in which this voter asks them. Among the
    /// voters without a copy, the first after the author asks the author, the next ones ask its mirrors,
    /// and so on. This balances the load whichever mirror finished first.
    pub fn holders(&self, cx: &Context, author: PeerKey, mirrors: &[PeerKey]) -> Vec<PeerKey> {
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
