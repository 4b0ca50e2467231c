//! Members of a closed session gossip in a cipher that changes whenever somebody is shown out.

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
    /// By the number of keys that were out; none where anybody may hear.
    known: BTreeMap<u32, Cipher>,
    word: Option<Signed<Circle>>,
}

impl Ciphers {
    pub fn new(charter: &Charter) -> Ciphers {
        let first = charter.is_closed().then(|| (0, Cipher::new(charter, None)));
        Ciphers { known: first.into_iter().collect(), word: None }
    }

    /// What is gossiped of a message. The block that shows somebody out is the last that they hear.
    pub fn encipher(&self, cx: &Context, message: &Message) -> Vec<u8> {
        let (bytes, out) = (message.to_bytes(), out(cx));
        let is_last = matches!(message, Message::Block(certified)
            if certified.block.items.iter().any(|item| matches!(item, Item::Convict(_))));
        let cipher = self.known.iter().rev().find(|(since, _)| !is_last || **since < out);
        cipher.map_or(bytes.clone(), |(_, cipher)| cipher.seal(&bytes))
    }

    /// The message behind gossip, if it is for this peer. Others may not have heard of the newest cipher yet.
    pub fn decipher<'a>(&self, bytes: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let known = &self.known;
        match known.is_empty() {
            true => Some(Cow::Borrowed(bytes)),
            false => known.values().rev().find_map(|cipher| cipher.open(bytes)).map(Cow::Owned),
        }
    }

    /// The founder has a new word for the others once somebody was shown out.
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

    /// Tells the founder's word to those who are left. A peer that does not know yet who was shown out tells nobody.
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

/// How many keys and invitations have no part any more.
fn out(cx: &Context) -> u32 {
    u32::try_from(cx.state.control.convicted.len()).unwrap_or(u32::MAX)
}

/// A reset changes nothing about who is in.
fn circle_scope(cx: &Context) -> Scope {
    Scope { session: cx.charter.session, generation: 0 }
}
