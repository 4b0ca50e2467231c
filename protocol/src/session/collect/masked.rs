//! A voter's side of secure aggregation: it collects round keys and shares, and decides which step of the round is due.
//!
//! The blocks of a round are described in `agreed/transition/masked.rs`, and a site's side is `contribute/masks.rs`.

use std::collections::{BTreeMap, BTreeSet};

use super::Collect;
use crate::agreed::block::{Block, Closing, Item, Roster, RoundKey, Slot, Unmasking};
use crate::agreed::membership::MAX_MEMBERS;
use crate::agreed::transition::masked::{fewest, is_round_key, is_unmasking, recover};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, PeerKey, Signed};
use crate::basics::time::{Span, Time};
use crate::method::masking::{FEWEST, MOST, threshold};
use crate::session::context::Context;

/// A round is abandoned if too few shares have arrived this long after its sum was gathered.
const SHARES_TIMEOUT: Span = Span::seconds(60);
/// Shares for the next height may arrive before its block.
const MAX_SHARES: usize = 2 * MOST;

/// What the sites have sent to this voter.
#[derive(Debug, Default)]
pub(in crate::session) struct MaskedRound {
    /// Each member's latest round key.
    keys: BTreeMap<PeerKey, Signed<RoundKey>>,
    /// The sites of the roster that will reveal no shares.
    dropouts: BTreeSet<(Slot, PeerKey)>,
    shares: BTreeMap<PeerKey, Signed<Unmasking>>,
}

impl MaskedRound {
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "round keys", self.keys.len(), MAX_MEMBERS);
        report_size(to, "sites that dropped out of a round", self.dropouts.len(), MOST);
        report_size(to, "revealed mask shares", self.shares.len(), MAX_SHARES);
    }

    /// Keeps a member's key for the open slot or the one after it.
    pub(crate) fn key_received(&mut self, cx: &Context, from: PeerKey, key: Signed<RoundKey>) {
        let (control, slot) = (&cx.state.control, key.content.slot);
        let open = control.next_slot().ordinal;
        if cx.is_voter()
            && cx.charter.features.round_keys
            && from == key.by
            && control.index_of(&from).is_some()
            && slot.stream == 0
            && (open..=open.saturating_add(1)).contains(&slot.ordinal)
            && is_round_key(&cx.charter, slot, &key)
        {
            self.keys.insert(from, key);
        }
    }

    /// A site that restarts loses its private round key.
    pub(crate) fn forget_key(&mut self, site: &PeerKey) {
        self.keys.remove(site);
    }

    pub(crate) fn shares_received(&mut self, cx: &Context, shares: Signed<Unmasking>) {
        let heights = cx.height()..=cx.height() + 1;
        let known = self.shares.get(&shares.by).is_some_and(|known| known.content == shares.content);
        let room = self.shares.len() < MAX_SHARES || self.shares.contains_key(&shares.by);
        if !known
            && room
            && cx.is_voter()
            && cx.charter.is_masked()
            && heights.contains(&shares.content.height)
            && drawn(cx).contains(&shares.by)
            && shares.holds(Domain::Unmasking, cx.scope())
        {
            self.shares.insert(shares.by, shares);
        }
    }

    /// Whether the roster has too few sites left for the round to succeed.
    fn has_failed(&self, cx: &Context) -> bool {
        let control = &cx.state.control;
        let remains = |site: &PeerKey| {
            control.index_of(site).is_some() && !self.dropouts.contains(&(control.next_slot(), *site))
        };
        let remaining = |roster: &Roster| roster.keys.iter().filter(|key| remains(&key.by)).count();
        control.roster().is_some_and(|roster| remaining(roster) < fewest(&cx.charter, control))
    }

    /// Whether a gathered sum may be abandoned.
    fn has_timed_out(&self, now: Time, cx: &Context) -> bool {
        self.has_failed(cx) || shares_deadline(cx).is_some_and(|deadline| now >= deadline)
    }

    /// The items that unmask and close the gathered sum, once there are enough shares.
    fn unmask(&self, cx: &Context, closing: &Closing) -> Option<Vec<Item>> {
        let (control, scope) = (&cx.state.control, cx.scope());
        let shares = self.shares.values().filter(|shares| is_unmasking(&cx.charter, scope, control, shares));
        let shares: Vec<Signed<Unmasking>> = shares.take(MOST).cloned().collect();
        recover(control, closing, &shares)?;
        Some(vec![Item::Unmask(shares), Item::Close(closing.clone())])
    }
}

impl Collect {
    /// Adopts a new head, after the slots have been refreshed.
    pub(super) fn begin_masked_height(&mut self, now: Time, cx: &Context) {
        let (control, round) = (&cx.state.control, &mut self.masked);
        let slot = control.next_slot();
        round.shares.retain(|_, shares| shares.content.height >= control.height);
        round.keys.retain(|site, key| key.content.slot >= slot && control.index_of(site).is_some());
        let listed = |site: &PeerKey| control.roster().is_some_and(|roster| roster.key_of(site).is_some());
        round.dropouts.retain(|(of, site)| *of == slot && listed(site));
        if let Some(roster) = control.roster() {
            self.slots.await_roster(now, slot, &roster.sites());
        }
    }

    /// A member does not contribute: it is paused, or it takes no further part in a round of secure aggregation.
    pub(crate) fn dropout_received(&mut self, cx: &Context, member: PeerKey, slot: Slot) {
        let control = &cx.state.control;
        let is_open = slot == control.next_slot();
        let is_excused = match control.roster() {
            Some(roster) => {
                is_open && roster.key_of(&member).is_some() && self.masked.dropouts.insert((slot, member))
            }
            // A pause outlasts the slot that it names. Dropping out of a round does not.
            None => control.index_of(&member).is_some() && (is_open || !cx.charter.features.round_keys),
        };
        if is_excused {
            self.slots.began_anew(member);
        }
    }

    /// The items about slots that this voter would propose now.
    pub(crate) fn slot_items(&self, now: Time, cx: &Context) -> Vec<Item> {
        if cx.charter.is_on_hold(&cx.state.control) {
            return Vec::new();
        }
        if !cx.charter.is_masked() {
            return self.slots.closable(now, cx.ground()).into_iter().map(Item::Close).collect();
        }
        let (control, slot) = (&cx.state.control, cx.state.control.next_slot());
        let (step, abandon) = match control.gathered() {
            Some(closing) => (self.masked.unmask(cx, closing), self.masked.has_timed_out(now, cx)),
            None if !self.slots.is_open(slot) => (None, false),
            // A site that has restarted drops out, although its update may be here.
            None if cx.charter.features.whole_rosters && control.roster().is_some() => {
                (self.gather(now, cx), self.masked.has_failed(cx) || self.has_lost_site(now, cx))
            }
            None if self.masked.has_failed(cx) => (None, true),
            None if control.roster().is_some() => (self.gather(now, cx), self.slots.is_overdue(now, slot)),
            None if cx.charter.features.round_keys => (self.roster(now, cx), self.should_resample(now, cx)),
            None => (self.gather(now, cx), self.should_resample(now, cx)),
        };
        let abandoned = || abandon.then(|| vec![Item::Close(Closing { slot, counted: Vec::new() })]);
        step.or_else(abandoned).unwrap_or_default()
    }

    fn roster(&self, now: Time, cx: &Context) -> Option<Vec<Item>> {
        let (slot, drawn) = (cx.state.control.next_slot(), drawn(cx));
        let present = drawn.iter().filter(|site| !self.slots.is_gone(site));
        let keys =
            present.filter_map(|site| self.masked.keys.get(site)).filter(|key| key.content.slot == slot);
        let roster = Roster { keys: keys.cloned().collect(), threshold: threshold(drawn.len()) as u8 };
        (roster.keys.len() >= least_sites(cx) && self.is_final(now, cx, &roster))
            .then(|| vec![Item::Roster(roster)])
    }

    /// Whether this voter waits for none of the sampled sites that a roster lacks.
    fn is_final(&self, now: Time, cx: &Context, roster: &Roster) -> bool {
        let slot = cx.state.control.next_slot();
        // A site that has only just restarted is worth waiting for if the round needs it.
        let is_dispensable = |site: &PeerKey| match roster.is_sufficient() {
            true => self.slots.is_excused(slot, site) || self.slots.is_gone(site),
            false => self.slots.is_always_late(site) || self.slots.is_gone(site),
        };
        self.slots.is_overdue(now, slot)
            || drawn(cx).iter().all(|site| roster.key_of(site).is_some() || is_dispensable(site))
    }

    fn gather(&self, now: Time, cx: &Context) -> Option<Vec<Item>> {
        let closing = self.slots.closable(now, cx.ground()).pop()?;
        let item = if cx.charter.features.whole_rosters { Item::Close } else { Item::Gather };
        (closing.counted.len() >= fewest(&cx.charter, &cx.state.control)).then(|| vec![item(closing)])
    }

    /// Whether this voter waits no longer for the updates that the open slot lacks.
    fn has_lost_site(&self, now: Time, cx: &Context) -> bool {
        let slot = cx.state.control.next_slot();
        self.slots.is_overdue(now, slot) || self.slots.is_whole(slot)
    }

    /// Whether a slot with too few sites should close empty, because the next one may have enough. Otherwise it waits.
    fn should_resample(&self, now: Time, cx: &Context) -> bool {
        let (slot, drawn) = (cx.state.control.next_slot(), drawn(cx));
        let members = cx.state.control.members.iter().map(|member| member.key);
        let present = members.filter(|member| !self.slots.is_gone(member));
        let (sampled, others): (Vec<PeerKey>, Vec<PeerKey>) =
            present.partition(|member| drawn.contains(member));
        if sampled.len() < least_sites(cx) {
            return sampled.len() + others.len() >= least_sites(cx);
        }
        // A site that is present may be unable to contribute to this particular slot, as after restoring a backup.
        let is_stuck = match cx.charter.features.round_keys {
            true => now >= cx.head_at + cx.charter.manifest.heartbeat,
            false => self.slots.is_whole(slot),
        };
        self.slots.is_overdue(now, slot) && (is_stuck || !others.is_empty())
    }

    /// The closings of a proposal that this voter compares with its own slots. Returns `None` while it withholds its vote.
    pub(crate) fn to_compare<'a>(
        &self,
        now: Time,
        cx: &Context,
        block: &'a Block,
    ) -> Option<Vec<&'a Closing>> {
        let control = &cx.state.control;
        if control.gathered().is_some() {
            let agrees = match &block.items[..] {
                [Item::Unmask(_), Item::Close(_), ..] | [Item::Reset(_), ..] => true,
                [Item::Close(_), ..] => self.masked.has_timed_out(now, cx),
                _ => false,
            };
            return agrees.then(Vec::new);
        }
        if let Some(Item::Roster(roster)) = block.items.first() {
            return self.is_final(now, cx, roster).then(Vec::new);
        }
        let is_abandoned = |closing: &Closing| {
            cx.charter.is_masked()
                && closing.counted.is_empty()
                && (self.slots.usable(closing.slot) < fewest(&cx.charter, control)
                    || self.masked.has_failed(cx))
        };
        let is_compared =
            |closing: &&Closing| !is_abandoned(closing) && !self.slots.is_given_up(cx.ground(), closing);
        Some(block.closings().chain(block.gathered()).filter(is_compared).collect())
    }
}

/// When a gathered sum is abandoned for lack of shares.
pub(in crate::session) fn shares_deadline(cx: &Context) -> Option<Time> {
    cx.state.control.gathered().map(|_| cx.head_at + SHARES_TIMEOUT)
}

/// The fewest sites with which a round is worth beginning.
fn least_sites(cx: &Context) -> usize {
    FEWEST.max(cx.charter.min_updates(&cx.state.control))
}

/// The sites that are sampled for the open slot.
fn drawn(cx: &Context) -> Vec<PeerKey> {
    cx.ground().drawn(cx.state.control.next_slot().ordinal)
}
