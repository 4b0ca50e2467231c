//! Where contributions are masked: one block fixes whose are summed, then their houses tell what they know of the masks that
//! are left over, and the next block has the sum.

use std::collections::BTreeMap;

use super::Session;
use super::message::Message;
use crate::agreed::block::{Block, Closing, Item, Slot, Unmasking as Word, Work};
use crate::agreed::transition::{is_unmasking, masked_weight, summed};
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::{Domain, PeerKey, Signed};
use crate::basics::time::{Span, Time};
use crate::method::masking::{self, FEWEST, MOST, Round, Sealed};

/// What was told is told again after this.
const AGAIN: Span = Span::seconds(2);
/// A sum of which too little is known for so long is given up, and the round with it: half of its houses are gone.
const PATIENCE: Span = Span::seconds(60);
/// Words that are kept: those of the next height may come before its block.
const MAX_TOLD: usize = 2 * MOST;

/// What this peer heard of masks.
#[derive(Debug, Default)]
pub(super) struct Unmasking {
    /// By house.
    told: BTreeMap<PeerKey, Signed<Word>>,
    /// When this peer tells again what it knows.
    again: Option<Time>,
    /// The user knows that a round came to nothing.
    warned: bool,
}

impl Unmasking {
    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "words about masks", self.told.len(), MAX_TOLD);
    }
}

impl Session {
    /// Masks an encoded contribution, where the session wants that.
    pub(super) fn mask(&self, slot: Slot, work: &Work, bytes: &mut [u8]) -> Option<Box<Sealed>> {
        if !self.charter.is_masked() {
            return None;
        }
        let houses = self.ground().drawn(slot.ordinal);
        let weight = masked_weight(&self.charter, work);
        self.round(slot).mask(&self.signer, &houses, weight, bytes).map(Box::new)
    }

    fn round(&self, slot: Slot) -> Round {
        Round { session: self.charter.session, slot }
    }

    /// A new head: what was told of the one before is over.
    pub(super) fn begin_unmasking(&mut self) {
        let height = self.height();
        self.unmasking.told.retain(|_, word| word.content.height >= height);
        self.unmasking.again = None;
    }

    /// Tells what this peer knows of the masks that are left over.
    pub(super) fn go_on_unmasking(&mut self, now: Time) {
        let Some(closing) = self.state.control.gathered() else { return };
        if !self.recall.may_sign() || self.unmasking.again.is_some_and(|again| now < again) {
            return;
        }
        self.unmasking.again = Some(now + AGAIN);
        let sum = summed(&self.state.control, closing);
        let Some(parts) = self.round(closing.slot).tell(&self.signer, &sum) else { return };
        let word = self.signer.seal(Domain::Unmasking, self.scope(), Word { height: self.height(), parts });
        if self.is_voter() {
            self.unmasking.told.insert(self.me, word.clone());
        }
        let voters = self.other_voters();
        self.send(voters, Message::Unmask(word));
    }

    pub(super) fn unmasking_timeout(&self) -> Option<Time> {
        self.state.control.gathered().and(self.unmasking.again)
    }

    /// When a sum is given up.
    pub(super) fn end_of_unmasking(&self) -> Option<Time> {
        self.state.control.gathered().map(|_| self.head_at + PATIENCE)
    }

    pub(super) fn unmasking_received(&mut self, word: Signed<Word>) {
        let heights = self.height()..=self.height() + 1;
        let known = self.unmasking.told.get(&word.by).is_some_and(|known| known.content == word.content);
        let room = self.unmasking.told.len() < MAX_TOLD || self.unmasking.told.contains_key(&word.by);
        if !known
            && room
            && self.is_voter()
            && self.charter.is_masked()
            && heights.contains(&word.content.height)
            && self.ground().drawn(self.state.control.closed[0]).contains(&word.by)
            && word.holds(Domain::Unmasking, self.scope())
        {
            self.unmasking.told.insert(word.by, word);
        }
    }

    /// What a proposer would say of slots now.
    pub(super) fn slot_items(&self, now: Time) -> Vec<Item> {
        if let Some(closing) = self.state.control.gathered() {
            return self.sum(now, closing);
        }
        let closings = self.slots.closable(now, self.ground()).into_iter();
        let item = |closing: Closing| match closing.counted.len() {
            _ if !self.charter.is_masked() => Some(Item::Close(closing)),
            FEWEST.. => Some(Item::Gather(closing)),
            // Another round would have as few, unless somebody else is drawn for it.
            _ if !self.slots.is_whole(closing.slot) && !self.has_newcomers(closing.slot) => None,
            _ => Some(Item::Close(Closing { counted: Vec::new(), ..closing })),
        };
        closings.filter_map(item).collect()
    }

    /// Whether there are members that were not drawn for a slot.
    fn has_newcomers(&self, slot: Slot) -> bool {
        self.ground().drawn(slot.ordinal).len() < self.state.control.members.len()
    }

    fn sum(&self, now: Time, closing: &Closing) -> Vec<Item> {
        let (control, scope) = (&self.state.control, self.scope());
        let told =
            self.unmasking.told.values().filter(|word| is_unmasking(&self.charter, scope, control, word));
        let told: Vec<Signed<Word>> = told.take(MOST).cloned().collect();
        let parts: Vec<_> = told.iter().map(|word| (word.by, word.content.parts.clone())).collect();
        if masking::recover(&summed(control, closing), &parts).is_some() {
            return vec![Item::Unmask(told), Item::Close(closing.clone())];
        }
        let given_up = self.end_of_unmasking().is_some_and(|end| now >= end);
        let nothing = Item::Close(Closing { slot: closing.slot, counted: Vec::new() });
        if given_up { vec![nothing] } else { Vec::new() }
    }

    /// What of a proposal this voter compares with what it knows of slots; none if it has to wait.
    pub(super) fn to_compare<'a>(&self, now: Time, block: &'a Block) -> Option<Vec<&'a Closing>> {
        if let Some(end) = self.end_of_unmasking() {
            let gives_up = block.closings().any(|closing| closing.counted.is_empty());
            return (!gives_up || now >= end).then(Vec::new);
        }
        let comes_to_nothing = |closing: &Closing| {
            let few = self.charter.is_masked() && closing.counted.is_empty();
            few && self.slots.usable(closing.slot) < FEWEST
        };
        Some(block.closings().chain(block.gathered()).filter(|closing| !comes_to_nothing(closing)).collect())
    }

    /// A round came to nothing.
    pub(super) fn warn_of_few(&mut self, block: &Block) {
        let nothing = self.charter.is_masked() && block.closings().any(|closing| closing.counted.is_empty());
        if nothing && !std::mem::replace(&mut self.unmasking.warned, true) {
            self.warn(format!(
                "a round counted nothing: with masks at least {FEWEST} houses have to contribute, or the sum would tell them what \
                 the others sent. What they learned counts in the next one"
            ));
        }
    }
}
