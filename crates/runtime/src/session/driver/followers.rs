//! The sites of a private session tell each other of their followers, so that every audit names all who can get the updates.

use std::collections::BTreeSet;

use driftless_protocol::PeerKey;
use driftless_protocol::session::message::Message;

use super::Driver;

/// The most followers that are taken from other sites in one run.
const MOST: usize = 4096;

#[derive(Default)]
pub(super) struct Followers {
    /// The peers that this site has admitted while they were no members.
    own: BTreeSet<PeerKey>,
    /// Each connected site, with a follower that it has been told of.
    told: BTreeSet<(PeerKey, PeerKey)>,
    heard: BTreeSet<PeerKey>,
}

impl Driver {
    /// Names this site's followers to the connected sites that have not heard of them.
    pub(super) fn announce_followers(&mut self) {
        let Some(admissions) = self.parts.members.admissions().filter(|_| self.parts.site.is_audited())
        else {
            return;
        };
        let (admitted, sites, control) =
            (admissions.admitted(), self.other_sites(), &self.session.state().control);
        let Followers { own, told, .. } = &mut self.followers;
        own.extend(admitted);
        own.retain(|peer| control.member(peer).is_none());
        told.retain(|(site, _)| sites.contains(site));
        let pairs = sites.iter().flat_map(|site| own.iter().map(|follower| (*site, *follower)));
        let news: Vec<_> = pairs.filter(|pair| told.insert(*pair)).collect();
        news.into_iter().for_each(|(site, follower)| self.send(&[site], &Message::Follower(follower)));
    }

    pub(super) fn follower_received(&mut self, from: PeerKey, follower: PeerKey) {
        let is_news = self.session.state().control.has_part(&from)
            && follower != self.parts.control.key()
            && self.followers.heard.len() < MOST
            && self.followers.heard.insert(follower);
        if is_news && let Err(error) = self.parts.site.add_recipients([(follower, false)].into_iter()) {
            tracing::warn!("the privacy records cannot be written: {error}");
        }
    }
}
