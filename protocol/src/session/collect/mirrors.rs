//! Who is given a copy of a contribution, and who asks whom for it, so that all lines carry as much.

use super::Collect;
use super::slots::COPIES;
use crate::basics::identity::PeerKey;
use crate::session::context::Context;

impl Collect {
    /// Reachable peers, drawn contributors and voters first, starting after this peer's own place
    /// so that not everybody asks the same ones.
    pub fn mirror_candidates(&self, cx: &Context) -> Vec<PeerKey> {
        let circle = self.circle_after(cx, &cx.me);
        let rest = cx.connected.iter().filter(|key| !circle.contains(key));
        circle.iter().filter(|key| **key != cx.me).chain(rest).copied().collect()
    }

    /// Drawn contributors whom others wait for, and voters, in reach, this peer too, by key, starting after `key`.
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

    /// Who has a contribution that was announced, in the order in which this voter asks them. Of the voters who were given no copy
    /// the first after the author asks the author, the next ones its mirrors, and so on: all give as much, whichever mirror was
    /// through first.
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
