//! How the model does on the rows that each house holds back: its members tell each other. Nothing is decided by that.

use std::collections::BTreeMap;

use super::Session;
use super::event::Event;
use super::message::Message;
use crate::agreed::block::{Height, HeldOut};
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::{Domain, PeerKey, Signed};

/// What this peer tells of its own rows, and heard of others'.
#[derive(Debug, Default)]
pub(super) struct Figures {
    /// Whether the others hear how the model does on this house's own rows.
    tells: bool,
    /// Of which height each member told last.
    heard: BTreeMap<PeerKey, Height>,
}

impl Figures {
    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "houses that told of their rows", self.heard.len(), MAX_MEMBERS);
    }
}

impl Session {
    /// Lets the other members know how the model does on this peer's own rows; before the first input.
    pub fn tell_others_of_held_out(&mut self) {
        self.figures.tells = self.charter.manifest.data.is_private() && self.charter.counts_rounds();
    }

    pub(super) fn tell_held_out(&mut self, loss: f64, accuracy: Option<f64>) {
        if !self.figures.tells || !self.is_member() {
            return;
        }
        let height = self.height();
        self.event(Event::HeldOut { member: self.me, height, loss, accuracy });
        let figures = HeldOut { height, loss: loss.to_bits(), accuracy: accuracy.map(f64::to_bits) };
        let word = self.signer.seal(Domain::HeldOut, self.scope(), figures);
        let members = self.connected.iter().filter(|key| self.state.control.index_of(key).is_some());
        let members = members.copied().collect();
        self.send(members, Message::HeldOut(word));
    }

    pub(super) fn held_out_received(&mut self, word: &Signed<HeldOut>) {
        let HeldOut { height, loss, accuracy } = word.content;
        let (loss, accuracy) = (f64::from_bits(loss), accuracy.map(f64::from_bits));
        let possible = loss.is_finite() && accuracy.is_none_or(|share| (0.0..=1.0).contains(&share));
        let member = self.state.control.index_of(&word.by).is_some();
        if possible && member && self.charter.counts_rounds() && word.holds(Domain::HeldOut, self.scope()) {
            if self.figures.heard.len() < MAX_MEMBERS || self.figures.heard.contains_key(&word.by) {
                self.figures.heard.insert(word.by, height);
            }
            self.event(Event::HeldOut { member: word.by, height, loss, accuracy });
        }
    }

    /// Whether all members in reach told how the present model does on their rows, where that is told.
    pub(super) fn has_heard_figures(&self) -> bool {
        let told = |key: &PeerKey| self.figures.heard.get(key).is_some_and(|height| *height >= self.height());
        let members = self.connected.iter().filter(|key| self.state.control.index_of(key).is_some());
        !self.figures.tells || members.into_iter().all(told)
    }
}
