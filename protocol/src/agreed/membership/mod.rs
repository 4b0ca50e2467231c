//! The control page: members, leases, draws and counters; everything replicated that is no tensor.
//!
//! Missed slots count by stream, or a member that answers on one would slow down all others for ever. Whoever leaves
//! loses its place in open slots for good: voters forget what it announced, so nobody could tell a folder that lost it.

mod draws;
mod leases;
#[cfg(test)]
mod tests;

pub use draws::{Draw, NEWCOMER_SLOTS};
pub use leases::{Lease, LeaseRules, Pool};
pub(crate) use leases::{MAX_LEASE_PIECES, consume, positions};

use bincode::{Decode, Encode};

use super::block::{Closing, Height, Roster, Slot};
use super::coordination::Coordination;
use crate::basics::identity::PeerKey;
use crate::basics::mutant::Mutant;
use crate::basics::positions::Positions;
use crate::basics::wire::{self, Tail};
use leases::grant;

/// The most members a session has.
pub const MAX_MEMBERS: usize = 4096;
/// Drawn slots in a row without being counted after which a member leaves by rule.
pub const MISSED_LIMIT: u16 = 8;
/// Bytes of the largest control page.
pub const MAX_CONTROL_BYTES: usize = 4 << 20;

/// A contributor.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Member {
    /// Its key.
    pub key: PeerKey,
    /// The height that admitted it.
    pub joined: Height,
    /// Stream-0 slots in which it was counted.
    pub counted: u32,
    /// By stream: slots it was drawn for since it was last counted there. (A member that answered
    /// on one stream only would make every slot of the others wait for its deadline.)
    pub missed: Vec<u16>,
    /// Steps in 1000 seconds, as of its last counted slot; 0 before that.
    pub speed: u32,
    /// Samples it may train on, in order of use.
    pub leases: Vec<Lease>,
    /// Its last drawn slots of stream 0, the latest in the lowest bit: whether it was counted.
    pub recent: u64,
    /// Whether it would take a seat.
    pub stands: bool,
    /// The height of its last word about that.
    pub stood: Height,
}

impl Member {
    /// Samples left in its leases.
    pub fn leased(&self) -> u64 {
        self.leases.iter().map(|lease| u64::from(lease.samples)).sum()
    }

    /// The samples that it may train on.
    pub fn positions(&self) -> Positions {
        positions(&self.leases)
    }
}

/// Whether the holder of a seat is there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Attendance {
    /// Blocks in a row whose proposers did not hear it.
    pub missed: u16,
    /// The seats of those proposers, a bit each.
    pub by: u16,
    /// It left or was convicted: it is not heard, and the seat still counts towards the quorum.
    pub vacant: bool,
}

/// The canonical control page.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct ControlPage {
    /// The height of this state.
    pub height: Height,
    /// The committee's generation.
    pub generation: u32,
    /// Per stream: slots closed so far, which is the ordinal of the next one to close.
    pub closed: Vec<u32>,
    /// Who may contribute, ascending by key.
    pub members: Vec<Member>,
    /// Who votes, in seat order.
    pub seats: Vec<PeerKey>,
    /// The height at which `seats` last changed.
    pub seats_changed: Height,
    /// By seat: whether its holder is there.
    pub attendance: Vec<Attendance>,
    /// Samples that nobody holds.
    pub pool: Pool,
    /// Draws of the open ordinals.
    pub draws: Vec<Draw>,
    /// Tokens counted on stream 0.
    pub counted_tokens: u64,
    /// Keys that have no part any more, ascending: of those who contradicted themselves, and what an issuer revoked, tickets
    /// included.
    pub convicted: Vec<PeerKey>,
    /// What only closed and coordinated sessions have.
    pub federation: Tail<Federation>,
}

/// What the members of a federated session know besides.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Federation {
    /// Who trains how much, where a coordinator says so.
    pub coordination: Option<Coordination>,
    /// Tickets for one that were used, ascending, and by whom.
    pub used: Vec<(PeerKey, PeerKey)>,
    /// What only some of them have.
    pub more: Tail<More>,
}

/// What masks and elections add to that.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct More {
    /// Masked contributions that the next block sums.
    pub gathered: Option<Closing>,
    /// Who may take a seat in a closed session, beside its founders, ascending.
    pub may_vote: Vec<PeerKey>,
    /// Who may invite, beside who founded it, ascending.
    pub delegates: Vec<PeerKey>,
    /// The sites of the open round of secure aggregation (rules 6).
    #[doc(hidden)]
    pub roster: Tail<Roster>,
}

/// What was done before a session's first block: nothing, unless it was founded on another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// The first position in the order of samples that was granted to nobody.
    pub position: u64,
    /// Tokens counted.
    pub tokens: u64,
}

impl ControlPage {
    /// The control page of the genesis state.
    pub fn genesis(streams: u16, seats: Vec<PeerKey>, leases: LeaseRules) -> ControlPage {
        ControlPage::genesis_after(Progress::default(), streams, seats, leases)
    }

    /// The control page of the genesis state of a session that goes on where another one stopped.
    pub fn genesis_after(
        done: Progress,
        streams: u16,
        seats: Vec<PeerKey>,
        leases: LeaseRules,
    ) -> ControlPage {
        let mut control = ControlPage {
            height: 0,
            generation: 0,
            closed: vec![0; usize::from(streams)],
            members: Vec::new(),
            seats: seats.clone(),
            seats_changed: 0,
            attendance: vec![Attendance::default(); seats.len()],
            pool: Pool { next: done.position, returned: Vec::new() },
            draws: (0..leases.window).map(|ordinal| Draw { ordinal, members: None }).collect(),
            counted_tokens: done.tokens,
            convicted: Vec::new(),
            federation: Tail(None),
        };
        seats.into_iter().for_each(|key| control.admit(key, leases));
        control
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Decodes a control page that came from outside; its digest is checked by the caller.
    pub fn from_bytes(bytes: &[u8]) -> Result<ControlPage, wire::WireError> {
        wire::decode("control page", bytes, MAX_CONTROL_BYTES)
    }

    /// The seat that `key` holds.
    pub fn seat_of(&self, key: &PeerKey) -> Option<usize> {
        let seat = self.seats.iter().position(|seat| seat == key)?;
        self.attendance.get(seat).is_some_and(|attendance| !attendance.vacant).then_some(seat)
    }

    /// Who trains how much, where a coordinator says so.
    pub fn coordination(&self) -> Option<&Coordination> {
        self.federation.as_ref()?.coordination.as_ref()
    }

    /// Masked contributions that the next block sums.
    pub fn gathered(&self) -> Option<&Closing> {
        self.federation.as_ref()?.more.as_ref()?.gathered.as_ref()
    }

    /// The sites of the open round of secure aggregation, once a block has fixed them (rules 6).
    #[doc(hidden)]
    pub fn roster(&self) -> Option<&Roster> {
        self.federation.as_ref()?.more.as_ref()?.roster.as_ref()
    }

    /// The next slot of stream 0 to close.
    #[doc(hidden)]
    pub fn next_slot(&self) -> Slot {
        Slot { stream: 0, ordinal: self.closed.first().copied().unwrap_or(0) }
    }

    /// Who may take a seat in a closed session, beside its founders, ascending.
    pub fn may_vote(&self) -> &[PeerKey] {
        let more = self.federation.as_ref().and_then(|federation| federation.more.as_ref());
        more.map_or(&[], |more| &more.may_vote)
    }

    /// Who may invite to a closed session, beside who founded it, ascending.
    pub fn delegates(&self) -> &[PeerKey] {
        let more = self.federation.as_ref().and_then(|federation| federation.more.as_ref());
        more.map_or(&[], |more| &more.delegates)
    }

    /// What masks and elections add.
    pub(crate) fn more(&mut self) -> &mut More {
        self.federation.get_or_insert_default().more.get_or_insert_default()
    }

    /// Tickets for one that were used, ascending, and by whom.
    pub fn used(&self) -> &[(PeerKey, PeerKey)] {
        self.federation.as_ref().map_or(&[], |federation| &federation.used)
    }

    /// Who used a ticket for one.
    pub fn ticket_used_by(&self, ticket: &PeerKey) -> Option<PeerKey> {
        let at = self.used().binary_search_by(|(other, _)| other.cmp(ticket)).ok()?;
        Some(self.used()[at].1)
    }

    /// Whether `key` is a member's or has a seat.
    pub fn has_part(&self, key: &PeerKey) -> bool {
        self.index_of(key).is_some() || self.seats.contains(key)
    }

    /// Position of `key` among the members.
    pub fn index_of(&self, key: &PeerKey) -> Option<usize> {
        self.members.binary_search_by(|member| member.key.cmp(key)).ok()
    }

    /// The member with this key.
    pub fn member(&self, key: &PeerKey) -> Option<&Member> {
        self.index_of(key).map(|index| &self.members[index])
    }

    /// Adds a member with its first lease. The caller checked that it is new and fits.
    pub(crate) fn admit(&mut self, key: PeerKey, leases: LeaseRules) {
        let at = self.members.partition_point(|member| member.key < key);
        let missed = vec![0; self.closed.len()];
        let member = Member {
            key,
            joined: self.height,
            counted: 0,
            missed,
            speed: 0,
            leases: Vec::new(),
            recent: 0,
            stands: false,
            stood: self.height,
        };
        self.members.insert(at, member);
        let ordinal = self.closed[0];
        grant(&mut self.pool, &mut self.members[at], leases, ordinal);
    }

    /// Removes a member; its leases return, and it is drawn for nothing that is open: should it come
    /// back before that closes, with what it signed forgotten by all, it has no place to sign again.
    pub(crate) fn dismiss(&mut self, key: &PeerKey) {
        if let Some(index) = self.index_of(key) {
            let member = self.members.remove(index);
            self.pool.give_back(&member.leases);
            self.draws.iter_mut().for_each(|draw| draw.leave_out(key));
        }
    }

    /// Books one counted stream-0 contribution.
    pub(crate) fn book(&mut self, index: usize, samples: &Positions, tokens: u64, speed: u32) {
        let member = &mut self.members[index];
        if !Mutant::KeepsLeases.lives() {
            member.leases = consume(&member.leases, samples);
        }
        member.counted = member.counted.saturating_add(1);
        member.speed = speed;
        self.counted_tokens = self.counted_tokens.saturating_add(tokens);
    }

    /// Books who of those `drawn` for a slot of `stream` was `counted`, both ascending.
    pub(crate) fn note_counted(&mut self, stream: usize, drawn: &[PeerKey], counted: &[PeerKey]) {
        for member in &mut self.members {
            let Some(missed) = member.missed.get_mut(stream) else { continue };
            let is_counted = counted.binary_search(&member.key).is_ok();
            if is_counted {
                *missed = 0;
            } else if drawn.binary_search(&member.key).is_ok() {
                *missed = missed.saturating_add(1);
            } else {
                continue;
            }
            if stream == 0 {
                member.recent = member.recent << 1 | u64::from(is_counted);
            }
        }
    }

    /// Ends stream-0 slot `ordinal`: departures by rule, expired leases, new leases and the draw of the
    /// slot that opens.
    pub(crate) fn turn_slot(&mut self, ordinal: u32, leases: LeaseRules) {
        let limit = if Mutant::ShowsOutEarly.lives() { 3 } else { MISSED_LIMIT };
        let silent = |member: &&Member| member.missed.iter().any(|missed| *missed >= limit);
        let gone = self.members.iter().filter(silent);
        let gone: Vec<PeerKey> = gone.map(|member| member.key).collect();
        gone.iter().for_each(|key| self.dismiss(key));
        for member in &mut self.members {
            let live = |lease: &Lease| lease.granted.saturating_add(leases.max_lag) > ordinal + 1;
            if !member.leases.iter().all(live) {
                let (kept, expired) = member.leases.iter().partition::<Vec<Lease>, _>(|lease| live(lease));
                member.leases = kept;
                self.pool.give_back(&expired);
            }
        }
        for member in &mut self.members {
            grant(&mut self.pool, member, leases, ordinal + 1);
        }
        let oldest_open = self.closed.iter().copied().min().unwrap_or(0);
        self.draws.retain(|draw| draw.ordinal >= oldest_open);
        self.draws.push(Draw { ordinal: ordinal + leases.window, members: None });
    }
}
