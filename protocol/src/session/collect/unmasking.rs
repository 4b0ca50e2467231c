//! Where contributions are masked: one block fixes whose are summed, then their houses tell what they know of the masks that
//! are left over, and the next block has the sum.

use std::collections::BTreeMap;

use super::Collect;
use crate::agreed::block::{Block, Closing, Item, Slot, Unmasking as Word, Work};
use crate::agreed::transition::{is_unmasking, masked_weight, summed};
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::{Domain, PeerKey, Signed};
use crate::basics::time::{Span, Time};
use crate::method::masking::{self, FEWEST, MOST, Round, Sealed};
use crate::session::context::Context;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// A sum of which too little is known for so long is given up, and the round with it: half of its houses are gone.
const PATIENCE: Span = Span::seconds(60);

/// What was told is told again after this.
const AGAIN: Span = Span::seconds(2);
/// Words that are kept: those of the next height may come before its block.
const MAX_TOLD: usize = 2 * MOST;

/// What this peer heard of masks.
#[derive(Debug, Default)]
pub(in crate::session) struct Unmasking {
    /// By house.
    told: BTreeMap<PeerKey, Signed<Word>>,
    /// When this peer tells again what it knows.
    again: Option<Time>,
    /// The user knows that a round came to nothing.
    warned: bool,
}

impl Unmasking {
    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "unmasking messages", self.told.len(), MAX_TOLD);
    }

    /// A new head: what was told of the one before is over.
    pub fn begin(&mut self, cx: &Context) {
        let height = cx.height();
        self.told.retain(|_, word| word.content.height >= height);
        self.again = None;
    }

    /// Tells what this peer knows of the masks that are left over.
    pub fn go_on(&mut self, now: Time, cx: &mut Context, readiness: Readiness) {
        let Some(closing) = cx.state.control.gathered() else { return };
        if !readiness.may_sign() || self.again.is_some_and(|again| now < again) {
            return;
        }
        self.again = Some(now + AGAIN);
        let sum = summed(&cx.state.control, closing);
        let Some(parts) = round(cx, closing.slot).tell(&cx.signer, &sum) else { return };
        let word = cx.signer.seal(Domain::Unmasking, cx.scope(), Word { height: cx.height(), parts });
        if cx.is_voter() {
            self.told.insert(cx.me, word.clone());
        }
        let voters = cx.other_voters();
        cx.send(voters, Message::Unmask(word));
    }

    pub fn timeout(&self, cx: &Context) -> Option<Time> {
        cx.state.control.gathered().and(self.again)
    }

    pub fn received(&mut self, cx: &Context, word: Signed<Word>) {
        let heights = cx.height()..=cx.height() + 1;
        let known = self.told.get(&word.by).is_some_and(|known| known.content == word.content);
        let room = self.told.len() < MAX_TOLD || self.told.contains_key(&word.by);
        if !known
            && room
            && cx.is_voter()
            && cx.charter.is_masked()
            && heights.contains(&word.content.height)
            && cx.ground().drawn(cx.state.control.closed[0]).contains(&word.by)
            && word.holds(Domain::Unmasking, cx.scope())
        {
            self.told.insert(word.by, word);
        }
    }

    fn sum(&self, now: Time, cx: &Context, closing: &Closing) -> Vec<Item> {
        let (control, scope) = (&cx.state.control, cx.scope());
        let told = self.told.values().filter(|word| is_unmasking(&cx.charter, scope, control, word));
        let told: Vec<Signed<Word>> = told.take(MOST).cloned().collect();
        let parts: Vec<_> = told.iter().map(|word| (word.by, word.content.parts.clone())).collect();
        if masking::recover(&summed(control, closing), &parts).is_some() {
            return vec![Item::Unmask(told), Item::Close(closing.clone())];
        }
        let given_up = end_of_unmasking(cx).is_some_and(|end| now >= end);
        let nothing = Item::Close(Closing { slot: closing.slot, counted: Vec::new() });
        if given_up { vec![nothing] } else { Vec::new() }
    }

    /// A round came to nothing.
    pub fn warn_of_few(&mut self, cx: &mut Context, block: &Block) {
        let nothing = cx.charter.is_masked() && block.closings().any(|closing| closing.counted.is_empty());
        if nothing && !std::mem::replace(&mut self.warned, true) {
            cx.warn(format!(
                "a round counted no updates: secure aggregation needs at least {FEWEST} contributing \
                 sites, or the sum would reveal their updates to each other. Their work is carried over \
                 to the next round"
            ));
        }
    }
}

impl Collect {
    /// What a proposer would say of slots now.
    pub fn slot_items(&self, now: Time, cx: &Context) -> Vec<Item> {
        if let Some(closing) = cx.state.control.gathered() {
            return self.unmasking.sum(now, cx, closing);
        }
        let closings = self.slots.closable(now, cx.ground()).into_iter();
        let item = |closing: Closing| match closing.counted.len() {
            _ if !cx.charter.is_masked() => Some(Item::Close(closing)),
            FEWEST.. => Some(Item::Gather(closing)),
            // Another round would have as few, unless somebody else is drawn for it.
            _ if !self.slots.is_whole(closing.slot) && !has_newcomers(cx, closing.slot) => None,
            _ => Some(Item::Close(Closing { counted: Vec::new(), ..closing })),
        };
        closings.filter_map(item).collect()
    }

    /// What of a proposal this voter compares with what it knows of slots; none if it has to wait.
    pub fn to_compare<'a>(&self, now: Time, cx: &Context, block: &'a Block) -> Option<Vec<&'a Closing>> {
        if let Some(end) = end_of_unmasking(cx) {
            let gives_up = block.closings().any(|closing| closing.counted.is_empty());
            return (!gives_up || now >= end).then(Vec::new);
        }
        let comes_to_nothing = |closing: &Closing| {
            let few = cx.charter.is_masked() && closing.counted.is_empty();
            few && self.slots.usable(closing.slot) < FEWEST
        };
        Some(block.closings().chain(block.gathered()).filter(|closing| !comes_to_nothing(closing)).collect())
    }
}

/// Masks an encoded contribution, where the session wants that.
pub(in crate::session) fn mask(
    cx: &Context,
    slot: Slot,
    work: &Work,
    bytes: &mut [u8],
) -> Option<Box<Sealed>> {
    if !cx.charter.is_masked() {
        return None;
    }
    let houses = cx.ground().drawn(slot.ordinal);
    let weight = masked_weight(&cx.charter, work);
    round(cx, slot).mask(&cx.signer, &houses, weight, bytes).map(Box::new)
}

fn round(cx: &Context, slot: Slot) -> Round {
    Round { session: cx.charter.session, slot }
}

/// When a sum is given up.
pub(in crate::session) fn end_of_unmasking(cx: &Context) -> Option<Time> {
    cx.state.control.gathered().map(|_| cx.head_at + PATIENCE)
}

/// Whether there are members that were not drawn for a slot.
fn has_newcomers(cx: &Context, slot: Slot) -> bool {
    cx.ground().drawn(slot.ordinal).len() < cx.state.control.members.len()
}
