//! The control page: all replicated state that is not a tensor, such as members, leases, selections and
//! counters.
//!
//! Missed slots are counted per stream; otherwise a member that contributes to one stream could delay
//! all the others forever. A member that leaves permanently loses its selection for the open slots:
//! voters forget what it announced, so they could not remind it if it came back without its folder.

mod ancestors;
mod changes;
mod declarations;
mod encoding;
mod groups;
mod leases;
mod selection;
mod sites;
#[cfg(test)]
mod tests;
mod uplinks;

pub use declarations::Declarations;
pub use declarations::{Convergence, Declaration, Noise};
pub use encoding::Layout;
pub use leases::{Lease, LeaseRules, Pool};
pub(crate) use leases::{MAX_LEASE_PIECES, consume, positions};
pub use selection::Draw;
pub(crate) use selection::NEWCOMER_SLOTS;
pub use sites::Site;
pub use uplinks::Uplink;
pub(crate) use uplinks::can_serve_all;

use bincode::{Decode, Encode};

use super::block::{Change, ChangeRequest, Closing, Height, Roster, Slot};
use super::coordination::Coordination;
use crate::basics::identity::{PeerKey, Signed};
use crate::basics::mutant::Mutant;
use crate::basics::positions::Positions;
use crate::basics::wire::{self, Tail};

/// The most members a session has.
pub const MAX_MEMBERS: usize = 4096;
/// A member is removed after it was selected for this many consecutive slots without being counted.
pub(crate) const MISSED_LIMIT: u16 = 8;
/// Bytes of the largest control page.
pub(crate) const MAX_CONTROL_BYTES: usize = 4 << 20;

/// A contributor.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Member {
    /// Its key.
    pub key: PeerKey,
    /// The height that admitted it.
    pub joined: Height,
    /// Stream-0 slots in which it was counted.
    pub counted: u32,
    /// Per stream, the slots that it was selected for since it was last counted there. With a single
    /// count, a member that contributed to only one stream would make every slot of the others wait for
    /// its deadline.
    pub missed: Vec<u16>,
    /// Steps in 1000 seconds, as of its last counted slot; 0 before that.
    pub speed: u32,
    /// Samples it may train on, in order of use.
    pub leases: Vec<Lease>,
    /// A bitmap of whether it was counted in its last selected slots of stream 0, the latest in the
    /// lowest bit.
    pub recent: u64,
    /// Whether it is a candidate for a seat.
    pub stands: bool,
    /// The height of its last statement about its candidacy.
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

/// The attendance record of a seat's holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Attendance {
    /// Blocks in a row whose proposers did not hear it.
    pub missed: u16,
    /// The seats of those proposers, a bit each.
    pub by: u16,
    /// The holder left or was banned. Its votes are ignored, but the seat still counts towards the
    /// quorum.
    pub vacant: bool,
}

/// The canonical control page.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ControlPage {
    /// The height of this state.
    pub height: Height,
    /// The committee's generation.
    pub generation: u32,
    /// Per stream: slots closed so far, which is the ordinal of the next one to close.
    pub closed: Vec<u32>,
    /// The members, ascending by key.
    pub members: Vec<Member>,
    /// The voters, in seat order.
    pub seats: Vec<PeerKey>,
    /// The height at which `seats` last changed.
    pub seats_changed: Height,
    /// By seat: whether its holder is there.
    pub attendance: Vec<Attendance>,
    /// The samples that are not leased.
    pub pool: Pool,
    /// The selections for the open ordinals.
    pub draws: Vec<Draw>,
    /// Tokens counted on stream 0.
    pub counted_tokens: u64,
    /// Banned keys, ascending: those that equivocated, and the members and tickets that an issuer
    /// revoked.
    pub convicted: Vec<PeerKey>,
    /// The FedCompass schedule, if the session has one.
    pub coordination: Option<Coordination>,
    /// The single-use tickets that were used, ascending, with the keys that used them.
    pub used: Vec<(PeerKey, PeerKey)>,
    /// Masked contributions that the next block sums.
    pub gathered: Option<Closing>,
    /// The sites of the open round of secure aggregation, once a block has fixed them.
    pub roster: Option<Roster>,
    /// The members that may take a seat in a closed session, besides its initial voters, ascending.
    pub may_vote: Vec<PeerKey>,
    /// The members that may invite to a closed session, besides the creator, ascending.
    pub delegates: Vec<PeerKey>,
    /// The owner's changes with the heights of their blocks, oldest first.
    pub changes: Vec<(Height, Change)>,
    /// The changes that lead from the first owner to the present one.
    pub handovers: Vec<Signed<ChangeRequest>>,
    /// The sites whose rows make up an epoch, ascending by key.
    pub sites: Vec<Site>,
    /// The members with a group size above 1, ascending.
    pub groups: Vec<(PeerKey, u16)>,
    /// What members have declared about their training, once one has.
    pub declarations: Tail<Declarations>,
    /// The past and present members that may rejoin although their invitation is revoked, ascending.
    pub established: Vec<PeerKey>,
    /// Some earlier heights, ascending, each with the start of its block's hash.
    pub ancestors: Vec<(Height, [u8; 8])>,
    /// The members' upload bandwidths, ascending by key.
    pub uplinks: Vec<Uplink>,
    /// The streams whose open slot has the codecs of fast rounds, ascending.
    pub fast_streams: Vec<u16>,
    /// How the page is encoded.
    pub layout: Layout,
}

/// The training progress before a session's first block. It is zero unless the session resumes from
/// another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// The first position in the sample order that was never leased.
    pub position: u64,
    /// Tokens counted.
    pub tokens: u64,
}

impl ControlPage {
    /// The control page of the genesis state.
    pub fn genesis(streams: u16, seats: Vec<PeerKey>, leases: LeaseRules) -> ControlPage {
        ControlPage::genesis_after(Progress::default(), streams, seats, leases)
    }

    /// The genesis control page of a session that resumes from another.
    pub(crate) fn genesis_after(
        done: Progress,
        streams: u16,
        seats: Vec<PeerKey>,
        leases: LeaseRules,
    ) -> ControlPage {
        let mut control = ControlPage {
            closed: vec![0; usize::from(streams)],
            seats: seats.clone(),
            attendance: vec![Attendance::default(); seats.len()],
            pool: Pool { next: done.position, returned: Vec::new() },
            draws: (0..leases.window).map(|ordinal| Draw { ordinal, members: None }).collect(),
            counted_tokens: done.tokens,
            ..ControlPage::default()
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

    /// The FedCompass schedule, if the session has one.
    pub fn coordination(&self) -> Option<&Coordination> {
        self.coordination.as_ref()
    }

    /// Masked contributions that the next block sums.
    pub fn gathered(&self) -> Option<&Closing> {
        self.gathered.as_ref()
    }

    /// The sites of the open round of secure aggregation, once a block has fixed them.
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// The next slot of stream 0 to close.
    pub fn next_slot(&self) -> Slot {
        Slot { stream: 0, ordinal: self.closed.first().copied().unwrap_or(0) }
    }

    /// The key that used a single-use ticket.
    pub fn ticket_used_by(&self, ticket: &PeerKey) -> Option<PeerKey> {
        let at = self.used.binary_search_by(|(other, _)| other.cmp(ticket)).ok()?;
        Some(self.used[at].1)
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
        self.renew_lease(at, leases, self.closed[0]);
    }

    /// Removes a member, returns its leases, and deselects it from all open slots. If it rejoins before
    /// they close, when all peers have forgotten what it signed, it cannot sign for them a second time.
    pub(crate) fn dismiss(&mut self, key: &PeerKey) {
        if let Some(index) = self.index_of(key) {
            let member = self.members.remove(index);
            self.pool.give_back(&member.leases);
            self.forget_group_size(key);
            self.forget_declaration(key);
            self.forget_uplink(key);
            self.draws.iter_mut().for_each(|draw| draw.leave_out(key));
        }
    }

    /// Records one counted stream-0 contribution.
    pub(crate) fn book(&mut self, index: usize, samples: &Positions, tokens: u64, speed: u32) {
        let member = &mut self.members[index];
        if !Mutant::KeepsLeases.lives() {
            member.leases = consume(&member.leases, samples);
        }
        member.counted = member.counted.saturating_add(1);
        member.speed = speed;
        self.counted_tokens = self.counted_tokens.saturating_add(tokens);
    }

    /// Fills one member's leases up to the target of `rules`, whatever its group size.
    pub(crate) fn extend_lease(&mut self, key: &PeerKey, rules: LeaseRules) {
        if let Some(index) = self.index_of(key) {
            leases::grant(&mut self.pool, &mut self.members[index], rules, self.closed[0]);
        }
    }

    /// Records which of the members `selected` for a slot of `stream` were `counted`. Both lists are
    /// ascending.
    pub(crate) fn note_counted(&mut self, stream: usize, selected: &[PeerKey], counted: &[PeerKey]) {
        for member in &mut self.members {
            let Some(missed) = member.missed.get_mut(stream) else { continue };
            let is_counted = counted.binary_search(&member.key).is_ok();
            if is_counted {
                *missed = 0;
            } else if selected.binary_search(&member.key).is_ok() {
                *missed = missed.saturating_add(1);
            } else {
                continue;
            }
            if stream == 0 {
                member.recent = member.recent << 1 | u64::from(is_counted);
            }
        }
    }

    /// Ends stream-0 slot `ordinal`: removes inactive members, expires and renews leases, and opens the
    /// selection for the next slot.
    pub(crate) fn turn_slot(&mut self, ordinal: u32, leases: LeaseRules, missed_limit: u16) {
        let limit = if Mutant::ShowsOutEarly.lives() { 3 } else { missed_limit };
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
        for index in 0..self.members.len() {
            self.renew_lease(index, leases, ordinal + 1);
        }
        let oldest_open = self.closed.iter().copied().min().unwrap_or(0);
        self.draws.retain(|draw| draw.ordinal >= oldest_open);
        self.draws.push(Draw { ordinal: ordinal + leases.window, members: None });
    }
}
