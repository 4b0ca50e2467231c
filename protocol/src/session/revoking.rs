//! Who invites to a closed session shows somebody out, or takes an invitation back.

use super::Session;
use super::message::Message;
use crate::agreed::block::{Evidence, Revocation};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};

impl Session {
    /// This peer's user takes back a place, or an invitation.
    pub(super) fn revoke(&mut self, key: PeerKey) {
        let scope = Scope { session: self.charter.session, generation: 0 };
        let word = self.signer.seal(Domain::Revocation, scope, Revocation { key });
        self.revocation_received(word);
        self.repeat_revocations();
    }

    pub(super) fn revocation_received(&mut self, word: Signed<Revocation>) {
        self.keep_evidence(Evidence::Revoked(word));
    }

    /// Tells the voters what no block says yet.
    pub(super) fn repeat_revocations(&mut self) {
        let own = self.evidence.iter().filter_map(|evidence| match evidence {
            Evidence::Revoked(word) if word.by == self.me => Some(Message::Revoke(word.clone())),
            _ => None,
        });
        for message in own.collect::<Vec<_>>() {
            self.send(self.other_voters(), message);
        }
    }
}
