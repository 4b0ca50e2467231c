//! Contributions between their encoding and their announcement: others must hold one before it is announced.
//!
//! A push waits until earlier slots are closed. Where exchanges take longer than the steps between them it would
//! otherwise share the others' lines with what is left of an earlier one, which everybody waits for. And peers that
//! begin together, at a block, are through together.

use super::collect::slots::COPIES;
use super::event::{Output, Record};
use super::{LONGEST_WAIT, Session};
use crate::agreed::block::{Announcement, Block, Payload, Slot, Work};
use crate::agreed::limits;
use crate::agreed::membership::Member;
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::positions::Positions;
use crate::basics::time::{Span, Time};
use crate::method::masking::Sealed;

/// What a push may take beside the time of its bytes: until both sides found each other.
const FINDING: Span = Span::seconds(5);

/// A contribution that is not announced yet.
#[derive(Debug)]
struct Prepared {
    slot: Slot,
    base: Hash,
    root: Hash,
    length: u64,
    /// What is told of its masks.
    sealed: Option<Box<Sealed>>,
    /// Of most contributions to its stream.
    usual_length: u64,
    work: Work,
    /// When the push began; before that, when it could have.
    since: Time,
    /// Earlier slots come first, but only until then: who is awaited for them may be gone.
    waits_until: Option<Time>,
    /// How long the push takes on the slowest link admitted: a mirror that hangs tells nothing of this
    /// peer's own line.
    longest: Span,
}

impl Prepared {
    /// How long a push of the usual length lasts at this moment: a member's first contribution may be longer.
    fn lasts(&self, now: Time) -> Span {
        let (usual, length) = (self.usual_length.min(self.length), self.length.max(1));
        Span((u128::from(now.since(self.since).0) * u128::from(usual) / u128::from(length)) as u64)
    }
}

/// This peer's contributions on their way to mirrors.
#[derive(Debug, Default)]
pub(super) struct Pushing {
    prepared: Vec<Prepared>,
    /// Blobs of prepared ones that came to nothing: their pushes only take the line from what comes next.
    dropped: Vec<Hash>,
    /// How long the last two pushes took, by the usual length.
    took: [Span; 2],
}

impl Pushing {
    /// A block was applied: what is not announced yet comes too late for the slots that it closes.
    pub fn applied(&mut self, now: Time, block: &Block) {
        for closing in block.closings() {
            let late = self.prepared.iter().find(|prepared| prepared.slot == closing.slot);
            if let Some(late) = late.filter(|prepared| prepared.waits_until.is_none()) {
                // Nobody knows how long it would have taken.
                self.note(late.lasts(now).times(2).min(late.longest));
            }
            self.keep(|slot| *slot != closing.slot);
        }
    }

    /// The state jumped: slots below `closed` are over.
    pub fn jumped(&mut self, closed: &[u32]) {
        self.keep(|slot| closed.get(usize::from(slot.stream)).is_some_and(|next| slot.ordinal >= *next));
    }

    /// Nothing that is not signed yet may be.
    pub fn drop_all(&mut self) {
        self.keep(|_| false);
    }

    fn keep(&mut self, keep: impl Fn(&Slot) -> bool) {
        let drop = self.prepared.extract_if(.., |prepared| !keep(&prepared.slot));
        self.dropped.extend(drop.map(|prepared| prepared.root));
    }

    /// Gives up what names samples that are not leased any more: nobody would count it, and once it is signed nothing else can
    /// be. Returns for which slots.
    fn drop_lost(&mut self, leased: &Positions) -> Vec<Slot> {
        let lost = self.prepared.iter().filter(|prepared| !prepared.work.samples.are_in(leased));
        let lost: Vec<Slot> = lost.map(|prepared| prepared.slot).collect();
        self.keep(|slot| !lost.contains(slot));
        lost
    }

    /// Blobs whose pushes are of no use any more.
    pub fn take_dropped(&mut self) -> Vec<Hash> {
        let mut dropped = std::mem::take(&mut self.dropped);
        dropped.retain(|root| self.prepared.iter().all(|prepared| prepared.root != *root));
        dropped
    }

    fn note(&mut self, took: Span) {
        self.took = [self.took[1], took];
    }

    /// How long pushes take: a single one that hangs says nothing. The first take as long as they last.
    pub fn time(&self, now: Time) -> Span {
        match self.took {
            [Span::ZERO, last] => {
                let running = self.prepared.iter().filter(|prepared| prepared.waits_until.is_none());
                let lasts = running.map(|prepared| prepared.lasts(now));
                lasts.max().unwrap_or_default().max(last)
            }
            [one, other] => one.min(other),
        }
    }

    /// When a push begins whatever else is awaited.
    pub fn timeout(&self) -> Option<Time> {
        self.prepared.iter().filter_map(|prepared| prepared.waits_until).min()
    }

    pub fn blobs(&self) -> impl Iterator<Item = (Slot, Hash)> {
        self.prepared.iter().map(|prepared| (prepared.slot, prepared.root))
    }

    /// Tells how much is held, for slots of which so many are open at one time.
    pub fn holdings(&self, slots: usize, to: Tell<'_>) {
        tell(to, "contributions being pushed", self.prepared.len(), slots);
    }
}

impl Session {
    /// A contribution is encoded: make it durable, give it to mirrors, then announce it.
    pub(super) fn encoded(&mut self, now: Time, slot: Slot, work: Work, mut bytes: Vec<u8>) {
        if self.is_federated() {
            return self.deliver(now, slot, work, bytes);
        }
        if !self.slots.is_open(slot) || !self.may_announce(slot) {
            return self.training.not_announced(slot);
        }
        if work.steps == 0 || self.training.claim(slot).steps < work.steps {
            // A block voided the work while it was encoded.
            return self.training.not_announced(slot);
        }
        let sealed = self.mask(slot, &work, &mut bytes);
        if self.charter.is_masked() && sealed.is_none() {
            return self.training.not_announced(slot);
        }
        let (root, length) = (Hash::of(&bytes), bytes.len() as u64);
        let base = self.ground().base(slot);
        self.outputs.push_back(Output::Persist { record: Record::Blob { root, bytes }, sync: true });
        self.hold(root);
        self.training.announced(slot, work.clone());
        let longest = self.longest_push(length);
        let contributors = self.ground().drawn(slot.ordinal).len() as u64;
        let waits_until = Some(now + self.pushing.time(now).times(contributors));
        let values = self.charter.lengths[usize::from(slot.stream)];
        let usual_length = self.charter.manifest.method.usual_bytes(values);
        let since = now;
        let prepared =
            Prepared { slot, base, root, length, sealed, usual_length, work, since, waits_until, longest };
        self.pushing.prepared.push(prepared);
    }

    /// A block may have taken leases back.
    pub(super) fn drop_lost_contributions(&mut self) {
        if self.charter.manifest.data.is_private() {
            // Nothing is leased.
            return;
        }
        let leased = self.state.control.member(&self.me).map(Member::positions).unwrap_or_default();
        for slot in self.pushing.drop_lost(&leased) {
            self.training.withdraw(slot);
        }
    }

    /// Gives mirrors what waits for no earlier slot any more.
    pub(super) fn push_prepared(&mut self, now: Time) {
        let schedule = self.charter.manifest.method.schedule();
        let due = |slot: Slot| schedule.due(slot.stream, slot.ordinal);
        for at in 0..self.pushing.prepared.len() {
            let Prepared { slot, root, longest, waits_until: Some(until), .. } = self.pushing.prepared[at]
            else {
                continue;
            };
            if now < until && self.slots.open().any(|other| due(other) < due(slot)) {
                continue;
            }
            (self.pushing.prepared[at].since, self.pushing.prepared[at].waits_until) = (now, None);
            let to = self.mirror_candidates();
            self.outputs.push_back(Output::Push { root, to, copies: COPIES, within: longest });
        }
    }

    /// How long pushes of `length` bytes take on the slowest link that the session admits.
    fn longest_push(&self, length: u64) -> Span {
        let bytes = length.saturating_mul(COPIES as u64);
        let micros = bytes.saturating_mul(1_000_000) / self.charter.manifest.slowest_link.max(1);
        Span(micros) + FINDING + LONGEST_WAIT
    }

    /// Reachable peers, drawn contributors and voters first, starting after this peer's own place
    /// so that not everybody asks the same ones.
    fn mirror_candidates(&self) -> Vec<PeerKey> {
        let circle = self.circle_after(&self.me);
        let rest = self.connected.iter().filter(|key| !circle.contains(key));
        circle.iter().filter(|key| **key != self.me).chain(rest).copied().collect()
    }

    /// Drawn contributors whom others wait for, and voters, in reach, this peer too, by key, starting after `key`.
    fn circle_after(&self, key: &PeerKey) -> Vec<PeerKey> {
        let drawn = self.ground().drawn(self.state.control.closed[0]);
        let awaited = |key: &PeerKey| drawn.contains(key) && !self.slots.is_always_late(key);
        let wanted = |key: &&PeerKey| self.state.control.seats.contains(key) || awaited(key);
        let mut circle: Vec<PeerKey> =
            self.connected.iter().chain([&self.me]).filter(wanted).copied().collect();
        circle.sort_unstable();
        let after = circle.partition_point(|other| other <= key);
        circle.rotate_left(after);
        circle
    }

    /// Who has a contribution that was announced, in the order in which this voter asks them. Of the voters who were given no copy
    /// the first after the author asks the author, the next ones its mirrors, and so on: all give as much, whichever mirror was
    /// through first.
    pub(super) fn holders(&self, author: PeerKey, mirrors: &[PeerKey]) -> Vec<PeerKey> {
        let circle = self.circle_after(&author);
        // Those without a seat do not ask yet.
        let mut asking = circle.iter().skip(COPIES).filter(|key| self.state.control.seats.contains(key));
        let place = asking.position(|key| *key == self.me).unwrap_or(0);
        let mut holders: Vec<PeerKey> = [author].into_iter().chain(circle.into_iter().take(COPIES)).collect();
        let first = place % holders.len();
        holders.rotate_left(first);
        holders.retain(|key| *key == author || mirrors.contains(key));
        holders
            .extend(mirrors.iter().filter(|mirror| !holders.contains(mirror)).copied().collect::<Vec<_>>());
        holders
    }

    /// Mirrors hold the blob (or nobody could be reached): sign once and announce.
    pub(super) fn pushed(&mut self, now: Time, root: Hash, mirrors: Vec<PeerKey>) {
        let Some(at) = self.pushing.prepared.iter().position(|prepared| prepared.root == root) else {
            return;
        };
        let prepared = self.pushing.prepared.remove(at);
        self.pushing.note(prepared.lasts(now).min(prepared.longest));
        let Prepared { slot, base, root, length, sealed, work, .. } = prepared;
        if !self.may_announce(slot) {
            return;
        }
        let payload = match sealed {
            Some(sealed) => Payload::Masked { root, length, sealed },
            None => Payload::Blob { root, length },
        };
        let announcement = Announcement { slot, base, payload, work };
        self.sign_and_announce(now, announcement, mirrors.into_iter().take(limits::MIRRORS).collect());
    }
}
