//! Federated sessions: the coordinator takes updates as they come, and members deliver what they were given.
//!
//! There are no slots here. An update is announced until a block says that it arrived; the next steps follow from the
//! schedule in the state, so no message carries them.

use std::collections::{BTreeMap, BTreeSet};

use super::Session;
use super::event::{Output, Record};
use crate::agreed::block::{Announcement, Arrival, Item, Payload, Slot, Work};
use crate::agreed::coordination::{Coordination, after, base, seconds};
use crate::agreed::membership::MAX_MEMBERS;
use crate::agreed::transition::{blob_root, check_update};
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::{Span, Time};

/// Updates of a member after which others should have delivered, too, ...
const MANY: u32 = 40;
/// ... at least one for so many.
const FAIR: u32 = 4;

/// An update that no block names yet.
#[derive(Debug)]
struct Update {
    signed: Signed<Announcement>,
    root: Hash,
    length: u64,
    /// When its blob was here, by the coordinator's time.
    arrived: Option<Span>,
}

/// What a coordinator knows beside the chain.
#[derive(Debug, Default)]
pub(super) struct Coordinating {
    /// What this process's time and the coordinator's differ by: that goes on over restarts.
    ahead: Option<i128>,
    /// By author.
    updates: BTreeMap<PeerKey, Update>,
    /// Updates that cannot be merged, by their blobs.
    refused: BTreeSet<Hash>,
    /// The user knows that some silos count for more than others.
    warned: bool,
}

impl Coordinating {
    /// The coordinator's time.
    fn clock(&self, now: Time, known: &Coordination) -> Span {
        let time = i128::from(now.0) + self.ahead.unwrap_or(0);
        known.time.max(Span(u64::try_from(time).unwrap_or(0)))
    }

    /// When the coordinator's time will be that.
    fn moment(&self, at: Span) -> Time {
        Time(u64::try_from(i128::from(at.0) - self.ahead.unwrap_or(0)).unwrap_or(0))
    }

    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "updates that arrive", self.updates.len(), MAX_MEMBERS);
        tell(to, "updates that are refused", self.refused.len(), MAX_MEMBERS);
    }
}

impl Session {
    /// Whether a coordinator takes updates as they come.
    pub(super) fn is_federated(&self) -> bool {
        self.state.control.coordination().is_some()
    }

    /// A new head: the clock goes on, and what it names is not waited for any more.
    pub(super) fn go_on_coordinating(&mut self, now: Time) {
        let Some(known) = self.state.control.coordination() else { return };
        let delivered = known.schedule.client(&self.me).map_or(0, |client| client.next_update);
        let coordinating = &mut self.coordinating;
        coordinating.ahead.get_or_insert(i128::from(known.time.0) - i128::from(now.0));
        let (charter, control) = (&self.charter, &self.state.control);
        let scope = super::Ground { charter, state: &self.state, head: self.head }.scope();
        coordinating
            .updates
            .retain(|_, update| check_update(charter, scope, control, &update.signed).is_ok());
        self.contributing.jumped(&[delivered]);
        self.warn_of_skew();
    }

    /// Where the way to the coordinator takes longer than the steps, whoever is near delivers far more often.
    fn warn_of_skew(&mut self) {
        let counted =
            self.state.control.members.iter().map(|member| member.counted).filter(|counted| *counted > 0);
        let (least, most) = counted.fold((u32::MAX, 0), |(least, most), one| (least.min(one), most.max(one)));
        if !self.is_voter() || self.coordinating.warned || most < MANY || least.saturating_mul(FAIR) >= most {
            return;
        }
        self.coordinating.warned = true;
        self.warn(format!(
            "one silo delivered {most} updates and another {least}, so its rows count for more: steps take less time here \
             than the way between silos. With more steps for each update (--period), or with --method fedavg, all count alike"
        ));
    }

    /// Somebody announces an update. Returns whether it is news.
    pub(super) fn update_received(&mut self, now: Time, signed: &Signed<Announcement>) -> bool {
        let Some(root) = blob_root(&signed.content.payload) else { return false };
        let known = self.coordinating.updates.get(&signed.by).is_some_and(|update| update.root == root);
        let refused = self.coordinating.refused.contains(&root);
        if known || refused || check_update(&self.charter, self.scope(), &self.state.control, signed).is_err()
        {
            return false;
        }
        let Payload::Blob { length, .. } = signed.content.payload else { return false };
        let update = Update { signed: signed.clone(), root, length, arrived: None };
        self.coordinating.updates.insert(signed.by, update);
        self.fetch(root, length, vec![signed.by]);
        if self.held.contains(&root) {
            self.update_stored(now, &root);
        }
        true
    }

    /// A blob is in the store: it may be that of an update.
    pub(super) fn update_stored(&mut self, now: Time, root: &Hash) {
        let Some(known) = self.state.control.coordination() else { return };
        let at = self.coordinating.clock(now, known);
        for update in self.coordinating.updates.values_mut().filter(|update| update.root == *root) {
            update.arrived.get_or_insert(at);
        }
    }

    /// An update cannot be merged: its author is told by what follows from that, nobody waits for it.
    pub(super) fn refuse_update(&mut self, member: &PeerKey) {
        if let Some(update) = self.coordinating.updates.remove(member) {
            if self.coordinating.refused.len() >= MAX_MEMBERS {
                self.coordinating.refused.clear();
            }
            self.coordinating.refused.insert(update.root);
        }
    }

    /// Updates whose blobs are not here yet, with their authors.
    pub(super) fn missing_updates(&self) -> Vec<(Hash, u64, Vec<PeerKey>)> {
        let missing = self.coordinating.updates.values().filter(|update| update.arrived.is_none());
        missing.map(|update| (update.root, update.length, vec![update.signed.by])).collect()
    }

    /// Blobs of updates that are still to be merged.
    pub(super) fn updates_under_way(&self) -> impl Iterator<Item = Hash> {
        let pending =
            self.state.control.coordination().into_iter().flat_map(|known| known.schedule.pending());
        let pending = pending.filter_map(|update| blob_root(&update.payload));
        let own = self.is_federated().then(|| self.contributing.blobs().map(|(_, root)| root));
        self.coordinating
            .updates
            .values()
            .map(|update| update.root)
            .chain(pending)
            .chain(own.into_iter().flatten())
    }

    /// Whether the schedule has something to go on with.
    pub(super) fn has_arrivals(&self, now: Time) -> bool {
        let Some(known) = self.state.control.coordination() else { return false };
        let arrived = self.coordinating.updates.values().any(|update| update.arrived.is_some());
        let rules = self.charter.manifest.method.fedcompass().map(|method| method.rules());
        let now = seconds(self.coordinating.clock(now, known));
        let silent = rules.is_some_and(|rules| known.schedule.silent(&rules, now).is_some());
        arrived || silent || known.schedule.due(now).is_some()
    }

    /// When the next group runs out of time.
    pub(super) fn next_group_timeout(&self) -> Option<Time> {
        let known = self.state.control.coordination()?;
        let (_, latest) = known.schedule.due(f64::INFINITY)?;
        Some(self.coordinating.moment(after(latest)))
    }

    /// What a coordinator's block says of updates, in their order.
    pub(super) fn arrivals(&self, now: Time) -> Vec<Item> {
        let Some(known) = self.state.control.coordination() else { return Vec::new() };
        let arrived = self.coordinating.updates.values();
        let mut arrived: Vec<(Span, &Update)> =
            arrived.filter_map(|update| Some((update.arrived?, update))).collect();
        arrived.sort_by_key(|(at, _)| *at);
        let arrivals = arrived.into_iter().map(|(at, update)| {
            let at = at.max(known.time);
            Item::Arrive(Arrival { at, update: update.signed.clone() })
        });
        arrivals.chain([Item::Clock(self.coordinating.clock(now, known))]).collect()
    }

    /// This peer's update is encoded: it is signed once and announced until it arrived.
    pub(super) fn deliver(&mut self, now: Time, slot: Slot, work: Work, bytes: Vec<u8>) {
        let assigned = self.state.control.coordination().and_then(|known| known.assignment(&self.me));
        let trained_from =
            assigned.filter(|client| client.next_update == slot.ordinal).map(|client| client.base);
        let Some(version) = trained_from.filter(|_| self.may_announce(slot)) else {
            return self.training.not_announced(slot);
        };
        let (root, length) = (Hash::of(&bytes), bytes.len() as u64);
        self.outputs.push_back(Output::Persist { record: Record::Blob { root, bytes }, sync: true });
        self.hold(root);
        self.training.announced(slot, work.clone());
        let payload = Payload::Blob { root, length };
        self.sign_and_announce(now, Announcement { slot, base: base(version), payload, work }, Vec::new());
    }
}
