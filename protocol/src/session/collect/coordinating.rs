//! The coordinator of a FedCompass session, which accepts updates asynchronously.
//!
//! There are no slots. A member announces its update until a block records its arrival. Its next
//! assignment follows from the schedule in the state, so no message carries it.

use std::collections::{BTreeMap, BTreeSet};

use super::blobs::Blobs;
use crate::agreed::block::{Announcement, Arrival, Item, Payload};
use crate::agreed::coordination::{Coordination, after, seconds};
use crate::agreed::membership::MAX_MEMBERS;
use crate::agreed::transition::{blob_root, check_update};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::{Span, Time};
use crate::session::context::Context;

/// The number of updates by one member after which the members' shares are compared.
const MANY: u32 = 40;
/// The largest ratio between two members' numbers of updates that causes no warning.
const FAIR: u32 = 4;

/// An update that no block names yet.
#[derive(Debug)]
pub(in crate::session) struct Update {
    signed: Signed<Announcement>,
    root: Hash,
    length: u64,
    /// When its blob was here, by the coordinator's time.
    arrived: Option<Span>,
}

/// The coordinator's local state, besides the chain.
#[derive(Debug, Default)]
pub(in crate::session) struct Coordinating {
    /// The offset between this process's time and the coordinator's, which continues across restarts.
    ahead: Option<i128>,
    /// By author.
    updates: BTreeMap<PeerKey, Update>,
    /// Updates that cannot be merged, by their blobs.
    refused: BTreeSet<Hash>,
    /// The user was warned that some sites have more weight than others.
    warned: bool,
}

impl Coordinating {
    /// The coordinator's time.
    fn clock(&self, now: Time, known: &Coordination) -> Span {
        let time = i128::from(now.0) + self.ahead.unwrap_or(0);
        known.time.max(Span(u64::try_from(time).unwrap_or(0)))
    }

    /// Converts a coordinator's time to this process's time.
    fn moment(&self, at: Span) -> Time {
        Time(u64::try_from(i128::from(at.0) - self.ahead.unwrap_or(0)).unwrap_or(0))
    }

    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "incoming updates", self.updates.len(), MAX_MEMBERS);
        report_size(to, "rejected updates", self.refused.len(), MAX_MEMBERS);
    }

    /// Handles a new head: advances the clock and stops waiting for the updates that it lists.
    pub(crate) fn begin(&mut self, now: Time, cx: &mut Context) {
        let Some(known) = cx.state.control.coordination() else { return };
        self.ahead.get_or_insert(i128::from(known.time.0) - i128::from(now.0));
        let (charter, control) = (&cx.charter, &cx.state.control);
        let scope = cx.scope();
        self.updates.retain(|_, update| check_update(charter, scope, control, &update.signed).is_ok());
        self.warn_of_skew(cx);
    }

    /// If latency exceeds training time, nearby sites deliver far more updates than distant ones.
    fn warn_of_skew(&mut self, cx: &mut Context) {
        let counted =
            cx.state.control.members.iter().map(|member| member.counted).filter(|counted| *counted > 0);
        let (least, most) = counted.fold((u32::MAX, 0), |(least, most), one| (least.min(one), most.max(one)));
        if !cx.is_voter() || self.warned || most < MANY || least.saturating_mul(FAIR) >= most {
            return;
        }
        self.warned = true;
        cx.warn(format!(
            "one site delivered {most} updates and another only {least}, so the first site's rows have \
             more weight: training an update takes less time than sending it between sites. To weight the \
             sites equally, use more steps per update (--period) or --method fedavg"
        ));
    }

    /// Handles an announced update. Returns whether it is new.
    pub(crate) fn update_received(
        &mut self,
        now: Time,
        cx: &mut Context,
        blobs: &mut Blobs,
        signed: &Signed<Announcement>,
    ) -> bool {
        let Some(root) = blob_root(&signed.content.payload) else { return false };
        let known = self.updates.get(&signed.by).is_some_and(|update| update.root == root);
        let refused = self.refused.contains(&root);
        if known || refused || check_update(&cx.charter, cx.scope(), &cx.state.control, signed).is_err() {
            return false;
        }
        let Payload::Blob { length, .. } = signed.content.payload else { return false };
        let update = Update { signed: signed.clone(), root, length, arrived: None };
        self.updates.insert(signed.by, update);
        blobs.fetch(cx, root, length, vec![signed.by]);
        if blobs.held.contains(&root) {
            self.update_stored(now, cx, &root);
        }
        true
    }

    /// A blob is in the store: it may be that of an update.
    pub(crate) fn update_stored(&mut self, now: Time, cx: &Context, root: &Hash) {
        let Some(known) = cx.state.control.coordination() else { return };
        let at = self.clock(now, known);
        for update in self.updates.values_mut().filter(|update| update.root == *root) {
            update.arrived.get_or_insert(at);
        }
    }

    /// Rejects an update that cannot be merged and stops waiting for it. Its author learns this from the
    /// chain.
    pub(crate) fn refuse_update(&mut self, member: &PeerKey) {
        if let Some(update) = self.updates.remove(member) {
            if self.refused.len() >= MAX_MEMBERS {
                self.refused.clear();
            }
            self.refused.insert(update.root);
        }
    }

    /// Updates whose blobs are not here yet, with their authors.
    pub(crate) fn missing_updates(&self) -> Vec<(Hash, u64, Vec<PeerKey>)> {
        let missing = self.updates.values().filter(|update| update.arrived.is_none());
        missing.map(|update| (update.root, update.length, vec![update.signed.by])).collect()
    }

    /// Blobs of updates that are still to be merged.
    pub(crate) fn updates_under_way(&self, cx: &Context) -> impl Iterator<Item = Hash> {
        let pending = cx.state.control.coordination().into_iter().flat_map(|known| known.schedule.pending());
        let pending = pending.filter_map(|update| blob_root(&update.payload));
        self.updates.values().map(|update| update.root).chain(pending)
    }

    /// Whether the schedule has new input.
    pub(crate) fn has_arrivals(&self, now: Time, cx: &Context) -> bool {
        let Some(known) = cx.state.control.coordination() else { return false };
        let arrived = self.updates.values().any(|update| update.arrived.is_some());
        let rules = cx.charter.manifest.method.fedcompass().map(|method| method.rules());
        let now = seconds(self.clock(now, known));
        let silent = rules.is_some_and(|rules| known.schedule.silent(&rules, now).is_some());
        arrived || silent || known.schedule.due(now).is_some()
    }

    /// When the next group times out.
    pub(crate) fn next_group_timeout(&self, cx: &Context) -> Option<Time> {
        let known = cx.state.control.coordination()?;
        let (_, latest) = known.schedule.due(f64::INFINITY)?;
        Some(self.moment(after(latest)))
    }

    /// What a coordinator's block says of updates, in their order.
    pub(crate) fn arrivals(&self, now: Time, cx: &Context) -> Vec<Item> {
        let Some(known) = cx.state.control.coordination() else { return Vec::new() };
        let arrived = self.updates.values();
        let mut arrived: Vec<(Span, &Update)> =
            arrived.filter_map(|update| Some((update.arrived?, update))).collect();
        arrived.sort_by_key(|(at, _)| *at);
        let arrivals = arrived.into_iter().map(|(at, update)| {
            let at = at.max(known.time);
            Item::Arrive(Arrival { at, update: update.signed.clone() })
        });
        arrivals.chain([Item::Clock(self.clock(now, known))]).collect()
    }
}
