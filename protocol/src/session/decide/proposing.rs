//! Builds this voter's proposal from the slots that can close, the pending statements, and the digest of
//! the resulting state.

use super::Decide;
use super::candidates::Purpose;
use crate::agreed::block::{Attempt, Block, Closing, Counted, Height, Item, change_requests};
use crate::agreed::state::State;
use crate::agreed::{limits, transition};
use crate::basics::time::Time;
use crate::basics::wire;
use crate::session::collect::Collect;
use crate::session::context::Context;
use crate::session::machines::batch::Batch;

impl Decide {
    /// Proposes, if it is this peer's turn and what can be closed is here.
    pub(crate) fn propose(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        collect: &Collect,
    ) {
        let Some((height, attempt, _)) = self.voting.proposing else { return };
        if height != cx.height() + 1 || self.candidates.is_running() {
            return;
        }
        let closings = collect.slot_items(now, cx);
        let reset = cx.adopted_reset().cloned();
        let nothing = closings.is_empty()
            && !collect.has_arrivals(now, cx)
            && !self.pending.has_statements(&collect.blobs)
            && reset.is_none();
        let sums = cx.state.control.gathered().is_some() && closings.is_empty() && reset.is_none();
        if sums || nothing && now < cx.head_at + cx.charter.manifest.heartbeat {
            // A blob is still being fetched, or other voters know more. An empty block would only delay
            // them.
            return;
        }
        let stands_alone = matches!(closings[..], [Item::Roster(_) | Item::Gather(_)]);
        let (control, changes) = (&cx.state.control, self.pending.changes.ready(&collect.blobs));
        let rolls_back = self.pending.changes.rollback().is_some() && !changes.is_empty();
        let together = if reset.is_some() { 0 } else { changes.len() };
        let mut items = match reset {
            Some(reset) => [Item::Reset(reset)]
                .into_iter()
                .chain(control.handovers.iter().cloned().map(Item::Change))
                .collect(),
            None if rolls_back && control.gathered().is_none() => changes,
            None if stands_alone => closings,
            None => {
                let arrivals = collect
                    .slots
                    .has_enough_sites(cx.ground())
                    .then(|| collect.coordinating.arrivals(now, cx));
                let closings = closings.into_iter().chain(arrivals.unwrap_or_default());
                let mut statements = self.pending.statements();
                statements.extend(changes.into_iter().filter(|_| !rolls_back));
                statements.extend(self.elections.roll(cx));
                within_limits(closings, statements)
            }
        };
        loop {
            if change_requests(&items).count() < together {
                items.retain(|item| !matches!(item, Item::Change(_)));
            }
            match cx.compose(&mut items) {
                Ok(plan) => {
                    return self.candidates.evaluate(
                        now,
                        cx,
                        open_batch,
                        collect,
                        Purpose::Propose { height, attempt, items },
                        plan,
                    );
                }
                // Statements were checked one by one; together they may collide (a full session).
                Err(transition::Invalid::Statement { item, reason }) => {
                    cx.warn(format!("leaving a statement out of this peer's proposal: {reason}"));
                    items.remove(item);
                }
                Err(invalid) => return cx.warn(format!("cannot propose a block: {invalid}")),
            }
        }
    }

    /// The state after the proposed items is known: the proposal can leave.
    pub(crate) fn proposal_ready(
        &mut self,
        now: Time,
        cx: &Context,
        height: Height,
        attempt: Attempt,
        items: Vec<Item>,
        state: State,
    ) {
        let generation = cx.generation();
        let block = Block { height, generation, parent: cx.head, items, digest: state.digest() };
        self.candidates.keep(block.hash(), state);
        if let Some((.., since)) = self.voting.proposing.take_if(|owed| (owed.0, owed.1) == (height, attempt))
        {
            // Waiting for the heartbeat is no work, and must not lengthen the timeouts of the following heights.
            let is_heartbeat =
                block.closings().next().is_none() && now >= cx.head_at + cx.charter.manifest.heartbeat;
            self.voting.took(now, Some(since).filter(|_| !is_heartbeat));
            self.voting.consensus.value_ready(now, height, attempt, block);
        }
    }
}

/// Drops the largest claims of a closing that would not fit in a block, so that their authors cannot
/// stall the others.
fn trim(closing: &mut Closing, most: usize) {
    while wire::encode(closing).len() > most && !closing.counted.is_empty() {
        let length = |counted: &Counted| wire::encode(counted).len();
        let longest = (0..closing.counted.len()).max_by_key(|index| length(&closing.counted[*index]));
        longest.into_iter().for_each(|index| drop(closing.counted.remove(index)));
    }
}

/// As many of the items as a block holds, closings first: what is left over goes into the next.
fn within_limits(closings: impl Iterator<Item = Item>, statements: Vec<Item>) -> Vec<Item> {
    /// What a block holds beside these items, generously: its header, its result and new seats.
    const REST: usize = 2048;
    let mut left = limits::BLOCK - REST;
    let mut items = Vec::new();
    for mut item in closings.chain(statements) {
        if let Item::Close(closing) = &mut item {
            trim(closing, left);
        }
        let length = wire::encode(&item).len();
        if length <= left && items.len() + 2 < limits::ITEMS {
            left -= length;
            items.push(item);
        }
    }
    items
}
