//! Manages the gossip key of a session that is not public. If a revocation ends the right to read, each one rotates it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::agreed::block::{Change, Item};
use crate::agreed::charter::Charter;
use crate::agreed::circle::{Cipher, Circle};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::session::context::Context;
use crate::session::message::Message;

/// The ciphers that this peer knows.
pub(in crate::session) struct Ciphers {
    /// Keyed by the number of banned keys; empty in a public session.
    known: BTreeMap<u32, Cipher>,
    statement: Option<Signed<Circle>>,
}

impl Ciphers {
    pub(crate) fn new(charter: &Charter) -> Ciphers {
        let first = (!charter.features.is_public()).then(|| (0, Cipher::new(charter, None)));
        Ciphers { known: first.into_iter().collect(), statement: None }
    }

    /// Encrypts a message for gossip. The block that removes a member is the last one that it can read.
    pub(crate) fn encipher(&self, cx: &Context, message: &Message) -> Vec<u8> {
        let bytes = message.to_bytes();
        self.cipher_for(cx, message).map_or(bytes.clone(), |(_, cipher)| cipher.seal(&bytes))
    }

    /// Whether this peer has a key for the message that no member has who was removed before it.
    pub(crate) fn may_gossip(&self, cx: &Context, message: &Message) -> bool {
        !cx.charter.features.revokes_reading()
            || self
                .cipher_for(cx, message)
                .is_none_or(|(since, _)| since.saturating_add(removals(message)) >= out(cx))
    }

    fn cipher_for(&self, cx: &Context, message: &Message) -> Option<(&u32, &Cipher)> {
        let is_last = cx.charter.features.revokes_reading() && removals(message) > 0;
        self.known.iter().rev().find(|(since, _)| !is_last || **since < out(cx))
    }

    /// The creator's latest secret.
    pub(crate) fn statement(&self) -> Option<&Signed<Circle>> {
        self.statement.as_ref()
    }

    /// Decrypts gossip, if this peer has the key. Other peers may not have the newest key yet.
    pub(crate) fn decipher<'a>(&self, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let known = &self.known;
        match known.is_empty() {
            true => Some(Cow::Borrowed(bytes)),
            false => known.values().rev().find_map(|cipher| cipher.open(bytes)).map(Cow::Owned),
        }
    }

    /// After a member was removed, the session's creator issues a new secret to the others.
    pub(crate) fn close_circle(&mut self, cx: &mut Context) {
        let out = out(cx);
        if cx.charter.features.revokes_reading()
            && cx.charter.administrator(&cx.state.control) == Some(cx.me)
            && out > self.announced_out()
        {
            self.circle_received(cx, cx.signer.seal(Domain::Circle, circle_scope(cx), Circle { out }));
        }
    }

    pub(crate) fn circle_received(&mut self, cx: &mut Context, statement: Signed<Circle>) {
        let is_new = cx.charter.features.revokes_reading() && statement.content.out > self.announced_out();
        let is_from_creator = cx.charter.issuers(&cx.state.control).any(|key| key == statement.by);
        if is_new && is_from_creator && statement.holds(Domain::Circle, circle_scope(cx)) {
            let cipher = Cipher::new(&cx.charter, Some(&statement.signature));
            self.known.insert(statement.content.out, cipher);
            self.statement = Some(statement);
            self.send_circle(cx, cx.connected.iter().copied().collect());
        }
    }

    /// Sends the creator's secret to the remaining members. A peer that does not yet know who was
    /// removed sends nothing.
    pub(crate) fn send_circle(&self, cx: &mut Context, mut to: Vec<PeerKey>) {
        if let Some(statement) = &self.statement
            && statement.content.out <= out(cx)
        {
            to.retain(|peer| cx.state.control.convicted.binary_search(peer).is_err());
            cx.send(to, Message::Circle(statement.clone()));
        }
    }

    fn announced_out(&self) -> u32 {
        self.statement.as_ref().map_or(0, |statement| statement.content.out)
    }
}

/// The number of keys that a message bans.
fn removals(message: &Message) -> u32 {
    let Message::Block(certified) = message else { return 0 };
    let convicted = certified.block.items.iter().filter(|item| matches!(item, Item::Convict(_))).count();
    (convicted + certified.block.changes().filter(|change| matches!(change, Change::Ban(_))).count()) as u32
}

/// The number of bans of keys and invitations. It never falls.
fn out(cx: &Context) -> u32 {
    u32::try_from(cx.state.control.bans()).unwrap_or(u32::MAX)
}

/// A reset does not change the membership.
fn circle_scope(cx: &Context) -> Scope {
    Scope { session: cx.charter.session, generation: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::block::{Block, Certificate, CertifiedBlock, Evidence, Revocation};
    use crate::agreed::committee::Committee;
    use crate::agreed::manifest::{Admission, Data, DataFile, EXTENSIBLE_RULES, Manifest, TABLE_RULES};
    use crate::basics::identity::{Hash, Signer};
    use crate::basics::time::Time;
    use crate::session::Options;

    fn block(items: Vec<Item>) -> Message {
        let block =
            Block { height: 1, generation: 0, parent: Hash::default(), items, digest: Hash::default() };
        Message::Block(CertifiedBlock {
            block,
            certificate: Certificate { attempt: 0, precommits: Vec::new() },
        })
    }

    #[test]
    fn nothing_is_gossiped_under_a_key_that_a_removed_member_has() {
        let [creator, member] = [1, 2].map(|seed| Signer::from_seed([seed; 32]));
        let committee = Committee::SoleVoter { key: creator.key() };
        let data = Data::Private { max_tokens_per_slot: 1 << 20 };
        let manifest = Manifest::preset("mlp:4-4-2").unwrap().manifest(committee, data);
        let admission = Admission::Invitation { issuer: creator.key() };
        let manifest = Manifest { name: "ward".into(), rules: TABLE_RULES, admission, ..manifest };
        let charter = Charter::new(manifest).unwrap();
        let (mut ciphers, removed) = (Ciphers::new(&charter), Ciphers::new(&charter));
        let state = charter.genesis_state();
        let mut cx =
            Context::new(Time(0), charter.into(), member, Options::default(), state, Hash::default());
        let revocation =
            creator.seal(Domain::Revocation, circle_scope(&cx), Revocation { key: PeerKey([7; 32]) });
        let (plain, removal) = (block(Vec::new()), block(vec![Item::Convict(Evidence::Revoked(revocation))]));
        assert!(ciphers.may_gossip(&cx, &plain));

        cx.state.control.convicted.push(PeerKey([7; 32]));
        assert!(ciphers.may_gossip(&cx, &removal) && !ciphers.may_gossip(&cx, &plain));
        cx.state.control.convicted.push(PeerKey([8; 32]));
        assert!(!ciphers.may_gossip(&cx, &removal), "the member that was removed first could read it");

        let statement = creator.seal(Domain::Circle, circle_scope(&cx), Circle { out: 2 });
        ciphers.circle_received(&mut cx, statement);
        assert!(ciphers.may_gossip(&cx, &plain));
        assert_eq!(removed.decipher(&ciphers.encipher(&cx, &plain)), None);
    }

    #[test]
    fn an_invited_session_keeps_its_gossip_key_after_a_removal() {
        let creator = Signer::from_seed([1; 32]);
        let committee = Committee::Elected { creator: creator.key() };
        let file = DataFile { name: "text".into(), length: 1 << 20, root: Hash::of(b"text") };
        let data = Data::Public { files: vec![file], samples_per_epoch: 1000 };
        let manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
        let admission = Admission::Invitation { issuer: creator.key() };
        let mut manifest = Manifest { name: "plays".into(), rules: EXTENSIBLE_RULES, admission, ..manifest };
        manifest.invited_readers = true;
        let charter = Charter::new(manifest).unwrap();
        let (ciphers, first, state) =
            (Ciphers::new(&charter), Cipher::new(&charter, None), charter.genesis_state());
        let mut cx =
            Context::new(Time(0), charter.into(), creator, Options::default(), state, Hash::default());
        cx.state.control.convicted.push(PeerKey([7; 32]));
        let message = block(Vec::new());
        assert!(ciphers.may_gossip(&cx, &message));
        assert_eq!(first.open(&ciphers.encipher(&cx, &message)), Some(message.to_bytes()));
    }
}
