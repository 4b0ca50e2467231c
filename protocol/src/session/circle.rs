//! Members of a closed session gossip in a cipher that changes whenever somebody is shown out.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::Session;
use super::message::Message;
use crate::agreed::block::Item;
use crate::agreed::charter::Charter;
use crate::agreed::circle::{Cipher, Circle};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};

/// The ciphers that this peer knows.
pub(super) struct Ciphers {
    /// By the number of keys that were out; none where anybody may hear.
    known: BTreeMap<u32, Cipher>,
    word: Option<Signed<Circle>>,
}

impl Ciphers {
    pub fn new(charter: &Charter) -> Ciphers {
        let first = charter.is_closed().then(|| (0, Cipher::new(charter, None)));
        Ciphers { known: first.into_iter().collect(), word: None }
    }
}

impl Session {
    /// What is gossiped of a message. The block that shows somebody out is the last that they hear.
    pub fn encipher(&self, message: &Message) -> Vec<u8> {
        let (bytes, out) = (message.to_bytes(), self.out());
        let is_last = matches!(message, Message::Block(certified)
            if certified.block.items.iter().any(|item| matches!(item, Item::Convict(_))));
        let cipher = self.ciphers.known.iter().rev().find(|(since, _)| !is_last || **since < out);
        cipher.map_or(bytes.clone(), |(_, cipher)| cipher.seal(&bytes))
    }

    /// The message behind gossip, if it is for this peer. Others may not have heard of the newest cipher yet.
    pub fn decipher<'a>(&self, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let known = &self.ciphers.known;
        match known.is_empty() {
            true => Some(Cow::Borrowed(bytes)),
            false => known.values().rev().find_map(|cipher| cipher.open(bytes)).map(Cow::Owned),
        }
    }

    /// The founder has a new word for the others once somebody was shown out.
    pub(super) fn close_circle(&mut self) {
        let out = self.out();
        if self.charter.is_closed() && self.charter.token_issuer() == Some(self.me) && out > self.told_out() {
            self.circle_received(self.signer.seal(Domain::Circle, self.circle_scope(), Circle { out }));
        }
    }

    pub(super) fn circle_received(&mut self, word: Signed<Circle>) {
        let is_new = self.charter.is_closed() && word.content.out > self.told_out();
        let is_founders = self.charter.token_issuer() == Some(word.by);
        if is_new && is_founders && word.holds(Domain::Circle, self.circle_scope()) {
            let cipher = Cipher::new(&self.charter, Some(&word.signature));
            self.ciphers.known.insert(word.content.out, cipher);
            self.ciphers.word = Some(word);
            self.tell_circle(self.connected.iter().copied().collect());
        }
    }

    /// Tells the founder's word to those who are left. A peer that does not know yet who was shown out tells nobody.
    pub(super) fn tell_circle(&mut self, mut to: Vec<PeerKey>) {
        if let Some(word) = &self.ciphers.word
            && word.content.out <= self.out()
        {
            to.retain(|peer| self.state.control.convicted.binary_search(peer).is_err());
            self.send(to, Message::Circle(word.clone()));
        }
    }

    /// How many keys and invitations have no part any more.
    fn out(&self) -> u32 {
        u32::try_from(self.state.control.convicted.len()).unwrap_or(u32::MAX)
    }

    fn told_out(&self) -> u32 {
        self.ciphers.word.as_ref().map_or(0, |word| word.content.out)
    }

    /// A reset changes nothing about who is in.
    fn circle_scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: 0 }
    }
}
