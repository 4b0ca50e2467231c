//! Delivers this peer's contributions. Each is encoded, made durable, pushed to mirrors, signed once,
//! and announced until its slot closes.
//!
//! A push waits until earlier slots have closed. If exchanges take longer than the steps between them,
//! it would otherwise compete for bandwidth with the earlier slot, which all peers are waiting for.
//! Pushes that start together, at a block, also finish together. With an encoded mean, links are idle while the
//! voters compute, so the exchanges of a few fragments may overlap. Small updates do not wait, and are announced while they
//! are pushed to all members.

use std::collections::BTreeMap;

use super::Contribute;
use super::broadcasts::{Broadcasts, is_too_slow};
use crate::agreed::block::{Announcement, Payload, Slot, Work as ClaimedWork};
use crate::agreed::charter::Charter;
use crate::agreed::coordination::base;
use crate::agreed::limits;
use crate::agreed::transition::blob_root;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signed, Signer};
use crate::basics::mutant::Mutant;
use crate::basics::positions::Positions;
use crate::basics::time::{Span, Time};
use crate::session::collect::Collect;
use crate::session::collect::priorities::LONGEST_WAIT;
use crate::session::collect::slots::{COPIES, Slots};
use crate::session::context::Context;
use crate::session::event::{Event, Output, Record};
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// The time allowed for connection setup, on top of a push's transfer time.
const FINDING: Span = Span::seconds(5);

/// An announcement is first resent after half the time that the previous one waited for its slot to
/// close, and the interval then doubles. This is the shortest interval.
const RESEND_MINIMUM: Span = Span::seconds(1);
/// The longest resend interval. Connections lose no messages while they last, and a voter that
/// reconnects gets the announcement at once.
const RESEND_MAXIMUM: Span = Span::seconds(20);

/// A signed announcement, and who holds its blob.
#[derive(Debug)]
pub(in crate::session) struct Ready {
    pub signed: Signed<Announcement>,
    mirrors: Vec<PeerKey>,
}

/// One contribution of this peer.
#[derive(Debug)]
struct Own {
    announcement: Announcement,
    stage: Stage,
    /// When it reached that stage.
    since: Time,
    /// The usual length of a contribution to its stream.
    usual_length: u64,
    /// The duration of its push at the session's minimum bandwidth. A stalled mirror says nothing about
    /// this peer's own link.
    longest: Span,
}

impl Own {
    fn new(now: Time, charter: &Charter, announcement: Announcement, stage: Stage) -> Own {
        let manifest = &charter.manifest;
        let usual_length =
            manifest.method.usual_bytes(charter.lengths[usize::from(announcement.slot.stream)])
                + manifest.wide_bytes();
        let bytes = announcement.payload.bytes().saturating_mul(COPIES as u64);
        let longest =
            Span(bytes.saturating_mul(1_000_000) / manifest.slowest_link.max(1)) + FINDING + LONGEST_WAIT;
        Own { announcement, stage, since: now, usual_length, longest }
    }

    fn slot(&self) -> Slot {
        self.announcement.slot
    }

    fn root(&self) -> Option<Hash> {
        blob_root(&self.announcement.payload)
    }

    fn is_announced(&self) -> bool {
        matches!(self.stage, Stage::Announced(_))
    }

    /// The push's duration so far, scaled to the usual length, since a member's first contribution may
    /// be longer.
    fn lasts(&self, now: Time) -> Span {
        let length = self.announcement.payload.bytes();
        let usual = self.usual_length.min(length);
        Span((u128::from(now.since(self.since).0) * u128::from(usual) / u128::from(length.max(1))) as u64)
    }
}

#[derive(Debug)]
enum Stage {
    /// Waits for earlier slots, but not beyond a time limit, since the members they wait for may be
    /// gone.
    Encoded {
        until: Time,
    },
    Pushing,
    Announced(Box<Announced>),
}

#[derive(Debug)]
struct Announced {
    ready: Ready,
    again: Time,
    delay: Span,
}

/// This peer's contributions to open slots.
#[derive(Debug, Default)]
pub(in crate::session) struct Outgoing {
    own: Vec<Own>,
    broadcasts: Broadcasts,
    /// Whether a slot has closed without this peer's update while that was pushed, and no push has arrived since.
    is_slow: bool,
    /// Blobs of abandoned unsigned contributions, whose pushes would only waste bandwidth.
    dropped: Vec<Hash>,
    /// The durations of the last two pushes, scaled to the usual length.
    took: [Span; 2],
    /// How long the last announcement waited until its slot closed.
    waited: Span,
}

impl Outgoing {
    /// A slot closed: what is not announced yet comes too late.
    pub(crate) fn closed(&mut self, now: Time, charter: &Charter, slot: Slot, is_counted: bool) {
        if let Some(push) = self.broadcasts.end(|push| push.slot == slot) {
            self.note(push.lasts(now));
            self.is_slow = !is_counted;
            let is_in_the_way = !is_counted || is_too_slow(charter, slot, push.lasts(now));
            self.dropped.extend(is_in_the_way.then_some(push.root));
        }
        match self.own.iter().find(|own| own.slot() == slot).map(|own| (own, &own.stage)) {
            Some((own, Stage::Announced(_))) => self.waited = now.since(own.since),
            // The push did not finish, so its duration can only be guessed.
            Some((own, Stage::Pushing)) => self.note(own.lasts(now).times(2).min(own.longest)),
            _ => {}
        }
        self.keep(|own| own.slot() != slot || own.is_announced() && Mutant::HoardsAnnouncements.lives());
    }

    /// The state jumped: slots below `closed` are over.
    pub(crate) fn jumped(&mut self, closed: &[u32]) {
        self.keep(|own| {
            closed.get(usize::from(own.slot().stream)).is_some_and(|next| own.slot().ordinal >= *next)
        });
    }

    /// Drops all contributions that are not signed yet.
    pub(crate) fn drop_unsigned(&mut self) {
        self.keep(Own::is_announced);
    }

    /// Drops contributions that use samples no longer leased: they would not be counted, and signing one
    /// would block the slot for any other. Returns their slots.
    pub(crate) fn drop_lost(&mut self, leased: &Positions) -> Vec<Slot> {
        let holds = |own: &Own| own.is_announced() || own.announcement.work.samples.are_in(leased);
        let lost = self.own.iter().filter(|own| !holds(own)).map(Own::slot).collect();
        self.keep(holds);
        lost
    }

    fn keep(&mut self, keep: impl Fn(&Own) -> bool) {
        let gone = self.own.extract_if(.., |own| !keep(own));
        self.dropped.extend(gone.filter(|own| !own.is_announced()).filter_map(|own| own.root()));
    }

    /// Blobs whose pushes are of no use any more.
    pub(crate) fn take_dropped(&mut self) -> Vec<Hash> {
        let mut dropped = std::mem::take(&mut self.dropped);
        dropped.retain(|root| self.own.iter().all(|own| own.is_announced() || own.root() != Some(*root)));
        dropped
    }

    fn note(&mut self, took: Span) {
        self.took = [self.took[1], took];
    }

    /// The typical duration of a push, ignoring a single stalled one. For the first pushes, their
    /// duration so far.
    pub(crate) fn push_time(&self, now: Time) -> Span {
        match self.took {
            [Span::ZERO, last] => {
                let running = self.own.iter().filter(|own| matches!(own.stage, Stage::Pushing));
                running
                    .map(|own| own.lasts(now))
                    .chain(self.broadcasts.running().map(|push| push.lasts(now)))
                    .fold(last, Span::max)
            }
            [one, other] => one.min(other),
        }
    }

    /// When a waiting push starts regardless of earlier slots.
    pub(crate) fn next_push(&self) -> Option<Time> {
        self.own
            .iter()
            .filter_map(|own| if let Stage::Encoded { until } = own.stage { Some(until) } else { None })
            .min()
    }

    pub(crate) fn next_resend(&self) -> Option<Time> {
        let again = |own: &Own| if let Stage::Announced(it) = &own.stage { Some(it.again) } else { None };
        self.own.iter().filter_map(again).min()
    }

    /// Open slots for which a contribution was signed.
    pub(crate) fn signed(&self) -> impl Iterator<Item = Slot> {
        self.own.iter().filter(|own| own.is_announced()).map(Own::slot)
    }

    /// In the order of their slots.
    fn announced_mut(&mut self) -> impl Iterator<Item = &mut Announced> {
        let announced = self.own.iter_mut().filter_map(|own| match &mut own.stage {
            Stage::Announced(announced) => Some((own.announcement.slot, &mut **announced)),
            _ => None,
        });
        announced.collect::<BTreeMap<_, _>>().into_values()
    }

    /// Resends at once, because a voter connected that may have missed the announcements.
    pub(crate) fn resend_now(&mut self) {
        self.announced_mut().for_each(|announced| announced.again = Time::default());
    }

    /// Signs the open announcements again, in another scope.
    pub(crate) fn renew(&mut self, now: Time, signer: &Signer, scope: Scope) -> Vec<Signed<Announcement>> {
        let renew = |Announced { ready, again, .. }: &mut Announced| {
            (ready.signed, *again) =
                (signer.seal(Domain::Announcement, scope, ready.signed.content.clone()), now);
            ready.signed.clone()
        };
        self.announced_mut().map(renew).collect()
    }

    pub(crate) fn blobs(&self) -> impl Iterator<Item = (Slot, Hash)> {
        self.own.iter().filter_map(|own| Some((own.slot(), own.root()?)))
    }

    /// Reports the sizes and bounds of its collections, given the number of open slots.
    pub(crate) fn holdings(&self, slots: usize, to: Tell<'_>) {
        let signed = self.signed().count();
        report_size(to, "own contributions", signed, slots);
        report_size(to, "contributions being pushed", self.own.len() - signed, slots);
    }

    /// Pushes the contributions that no longer wait for an earlier slot.
    pub(crate) fn push_encoded(&mut self, now: Time, cx: &mut Context, collect: &Collect) {
        let schedule = cx.charter.manifest.method.schedule();
        let due = |slot: Slot| schedule.due(slot.stream, slot.ordinal);
        let overlapping = cx.charter.manifest.overlapping_slots();
        for own in &mut self.own {
            let (Stage::Encoded { until }, Some(root)) = (&own.stage, own.root()) else { continue };
            let earlier = collect.slots.open().filter(|other| due(*other) < due(own.slot()));
            if now < *until && earlier.count() >= overlapping {
                continue;
            }
            (own.since, own.stage) = (now, Stage::Pushing);
            let to = collect.mirror_candidates(cx);
            // A fast voter passes an update on sooner than its author could upload a second copy.
            let copies = if cx.state.control.has_fast_voters() { 1 } else { COPIES };
            cx.outputs.push_back(Output::Push { root, to, copies, within: own.longest });
        }
    }

    /// Signs a contribution once mirrors hold its blob or none could be reached, unless signing has
    /// become impossible.
    pub(crate) fn pushed(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        root: Hash,
        mut mirrors: Vec<PeerKey>,
    ) -> Option<Ready> {
        if let Some(push) = self.broadcasts.end(|push| push.root == root) {
            self.note(push.lasts(now));
        }
        let at = self.own.iter().position(|own| !own.is_announced() && own.root() == Some(root))?;
        let own = self.own.remove(at);
        self.note(own.lasts(now).min(own.longest));
        self.is_slow &= mirrors.is_empty();
        mirrors.truncate(limits::MIRRORS);
        readiness.may_announce(own.slot()).then(|| sign(cx, own.announcement, mirrors))
    }

    /// Sends an own announcement now and until its slot closes.
    pub(crate) fn announce(&mut self, now: Time, cx: &mut Context, ready: Ready) {
        send_announcement(cx, &ready);
        let delay = Span(self.waited.0 / 2).clamp(RESEND_MINIMUM, RESEND_MAXIMUM);
        let announcement = ready.signed.content.clone();
        self.own.retain(|own| !own.is_announced() || own.slot() != announcement.slot);
        let stage = Stage::Announced(Box::new(Announced { ready, again: now + delay, delay }));
        self.own.push(Own::new(now, &cx.charter, announcement, stage));
    }

    /// Repeats announcements whose time has come.
    pub(crate) fn resend(&mut self, now: Time, cx: &mut Context) {
        if cx.is_complete() {
            return;
        }
        for announced in self.announced_mut().filter(|announced| announced.again <= now) {
            send_announcement(cx, &announced.ready);
            announced.delay = announced.delay.times(2).min(RESEND_MAXIMUM);
            announced.again = now + announced.delay;
        }
    }

    /// An update that the coordinator's schedule names is not announced any more.
    pub(crate) fn forget_delivered(&mut self, cx: &Context) {
        if let Some(known) = cx.state.control.coordination() {
            self.jumped(&[known.schedule.client(&cx.me).map_or(0, |client| client.next_update)]);
        }
    }
}

impl Contribute {
    /// Makes an encoded update durable and queues its push. With FedCompass it is announced at once.
    pub(crate) fn encoded(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        collect: &mut Collect,
        (slot, work): (Slot, ClaimedWork),
        mut bytes: Vec<u8>,
    ) -> Option<Ready> {
        let wanted =
            self.awaited_base(cx, &collect.slots, slot, &work).filter(|_| readiness.may_announce(slot));
        // A block may have changed the members while the update was encoded.
        let wanted = wanted.filter(|_| self.release.hold(cx).is_none());
        let sealed =
            wanted.filter(|_| cx.charter.is_masked()).and_then(|_| self.masks.mask(cx, &work, &mut bytes));
        let Some(base) = wanted.filter(|_| sealed.is_some() || !cx.charter.is_masked()) else {
            self.training.not_announced(slot);
            return None;
        };
        let (root, length) = (Hash::of(&bytes), bytes.len() as u64);
        collect.store(cx, root, bytes);
        self.training.announced(slot, work.clone());
        let payload = match sealed {
            Some(sealed) => Payload::Masked { root, length, sealed },
            None => Payload::Blob { root, length },
        };
        let announcement = Announcement { slot, base, payload, work };
        if cx.is_federated() {
            return Some(sign(cx, announcement, Vec::new()));
        }
        let contributors = cx.ground().drawn(slot.ordinal).len() as u64;
        let until = now + self.outgoing.push_time(now).times(contributors);
        let own = Own::new(now, &cx.charter, announcement, Stage::Encoded { until });
        // A voter proposes what it has announced, so the other voters would wait for its slow link at each of its turns.
        let may_announce_first = match cx.other_voters().is_empty() {
            true => cx.is_voter(),
            false if is_too_slow(&cx.charter, slot, self.outgoing.push_time(now)) => false,
            false => !(cx.is_voter() && self.outgoing.is_slow),
        };
        if cx.charter.manifest.pushes_to_all(contributors as usize) && may_announce_first {
            let members = cx.ground().drawn(slot.ordinal);
            let to = cx
                .connected
                .iter()
                .copied()
                .filter(|key| members.contains(key) || cx.voters().contains(key))
                .collect();
            self.outgoing.broadcasts.start(now, cx, (slot, root), to, own.longest);
            return Some(sign(cx, own.announcement, Vec::new()));
        }
        self.outgoing.own.push(own);
        None
    }

    /// The base digest of a contribution, if it is still wanted.
    fn awaited_base(&self, cx: &Context, slots: &Slots, slot: Slot, work: &ClaimedWork) -> Option<Hash> {
        if let Some(known) = cx.state.control.coordination() {
            let assigned = known.assignment(&cx.me).filter(|client| client.next_update == slot.ordinal);
            return assigned.map(|client| base(client.base));
        }
        // A block may have voided the work while it was encoded.
        let holds = slots.is_open(slot) && work.steps > 0 && self.training.claim(slot).steps >= work.steps;
        holds.then(|| cx.ground().base(slot))
    }

    /// A contribution signed before the restart is sent again; no other is signed for its slot.
    pub(crate) fn take_up_announcement(
        &mut self,
        cx: &Context,
        slots: &Slots,
        signed: Signed<Announcement>,
    ) -> Option<Ready> {
        let slot = signed.content.slot;
        if signed.by != cx.me || !is_awaited(cx, slots, slot) {
            return None;
        }
        self.training.restore_announced(slot, signed.content.work.clone());
        let signed = match signed.holds(Domain::Announcement, cx.scope()) {
            true => signed,
            // Signatures belong to a generation, and a reset has started a new one.
            false => cx.signer.seal(Domain::Announcement, cx.scope(), signed.content),
        };
        Some(Ready { signed, mirrors: Vec::new() })
    }
}

/// Signs a contribution exactly once. The signature is durable before it is sent.
pub(in crate::session) fn sign(cx: &mut Context, announcement: Announcement, mirrors: Vec<PeerKey>) -> Ready {
    if let Some((root, length)) = announcement.payload.blob() {
        cx.event(Event::Announced { slot: announcement.slot, root, length });
    }
    let signed = cx.signer.seal(Domain::Announcement, cx.scope(), announcement);
    cx.persist(Record::Signed(signed.clone()));
    Ready { signed, mirrors }
}

fn send_announcement(cx: &mut Context, ready: &Ready) {
    let voters = cx.other_voters();
    let relay = voters.len() < cx.voters().iter().filter(|key| **key != cx.me).count();
    let (announcement, mirrors) = (ready.signed.clone(), ready.mirrors.clone());
    cx.send(voters, Message::Announce { announcement, mirrors, relay });
}

fn is_awaited(cx: &Context, slots: &Slots, slot: Slot) -> bool {
    let control = &cx.state.control;
    match control.coordination() {
        Some(known) => known.assignment(&cx.me).is_some_and(|client| client.next_update == slot.ordinal),
        // A peer that starts while the session is on hold opens no slot until that ends.
        None if cx.charter.is_on_hold(control) => {
            control.closed.get(usize::from(slot.stream)).is_some_and(|next| slot.ordinal >= *next)
        }
        None => slots.is_open(slot),
    }
}
