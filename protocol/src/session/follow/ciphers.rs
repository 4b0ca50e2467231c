//! Manages the gossip key of a closed session, which is rotated whenever a member is removed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::agreed::block::Item;
use crate::agreed::charter::Charter;
use crate::agreed::circle::{Cipher, Circle};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::session::context::Context;
use crate::session::message::Message;

/// The ciphers that this peer knows.
pub(in crate::session) struct Ciphers {
    /// Keyed by the number of banned keys; empty in an open session.
    known: BTreeMap<u32, Cipher>,
    word: Option<Signed<Circle>>,
}

impl Ciphers {
    pub fn new(charter: &Charter) -> Ciphers {
        let first = charter.is_closed().then(|| (0, Cipher::new(charter, None)));
        Ciphers { known: first.into_iter().collect(), word: None }
    }

    /// Encrypts a message for gossip. The block that removes a member is the last one that it can read.
    pub fn encipher(&self, cx: &Context, message: &Message) -> Vec<u8> {
        let (bytes, out) = (message.to_bytes(), out(cx));
        let is_last = matches!(message, Message::Block(certified)
            if certified.block.items.iter().any(|item| matches!(item, Item::Convict(_))));
        let cipher = self.known.iter().rev().find(|(since, _)| !is_last || **since < out);
        cipher.map_or(bytes.clone(), |(_, cipher)| cipher.seal(&bytes))
    }

    /// Decrypts gossip, if this peer has the key. Other peers may not have the newest key yet.
    pub fn decipher<'a>(&self, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let known = &self.known;
        match known.is_empty() {
            true => Some(Cow::Borrowed(bytes)),
            false => known.values().rev().find_map(|cipher| cipher.open(bytes)).map(Cow::Owned),
        }
    }

    /// After a member was removed, the session's creator issues a new secret to the others.
    pub fn close_circle(&mut self, cx: &mut Context) {
        let out = out(cx);
        if cx.charter.is_closed() && cx.charter.token_issuer() == Some(cx.me) && out > self.told_out() {
            self.circle_received(cx, cx.signer.seal(Domain::Circle, circle_scope(cx), Circle { out }));
        }
    }

    pub fn circle_received(&mut self, cx: &mut Context, word: Signed<Circle>) {
        let is_new = cx.charter.is_closed() && word.content.out > self.told_out();
        let is_founders = cx.charter.token_issuer() == Some(word.by);
        if is_new && is_founders && word.holds(Domain::Circle, circle_scope(cx)) {
            let cipher = Cipher::new(&cx.charter, Some(&word.signature));
            self.known.insert(word.content.out, cipher);
            self.word = Some(word);
            self.tell_circle(cx, cx.connected.iter().copied().collect());
        }
    }

    /// Sends the creator's secret to the remaining members. A peer that does not yet know who was
    /// removed sends nothing.
    pub fn tell_circle(&self, cx: &mut Context, mut to: Vec<PeerKey>) {
        if let Some(word) = &self.word
            && word.content.out <= out(cx)
        {
            to.retain(|peer| cx.state.control.convicted.binary_search(peer).is_err());
            cx.send(to, Message::Circle(word.clone()));
        }
    }

    fn told_out(&self) -> u32 {
        self.word.as_ref().map_or(0, |word| word.content.out)
    }
}

/// The number of banned keys and revoked invitations.
fn out(cx: &Context) -> u32 {
    u32::try_from(cx.state.control.convicted.len()).unwrap_or(u32::MAX)
}

/// A reset does not change the membership.
fn circle_scope(cx: &Context) -> Scope {
    Scope { session: cx.charter.session, generation: 0 }
}
