//! Elections: which voters lose their seats and which members take them, as pure functions of the
//! certified state.
//!
//! A session starts with its creator as the only voter, has 4 seats as soon as 3 candidates qualify, and
//! then grows to its limit by one seat per block. Seats are not rotated, so newcomers cannot displace voters, except
//! by a much faster link in a session with the feature `fast_voters`. A
//! seat becomes free when its holder leaves, is banned or is silent; it is then refilled in the same
//! block or removed. With 4 seats or fewer it is not removed and still counts towards the quorum, since
//! a silent holder may come back. One more absence would then stop the session, so with the feature `recovery` the owner
//! votes alone until there are three candidates again.

use std::cmp::Reverse;

use super::block::{Block, CertifiedBlock, Change, Height, Item, Reset, change_requests};
use super::charter::Charter;
use super::committee::{Committee, MAX_SEATS};
use super::membership::{Attendance, ControlPage, Member};
use super::transition::change_scope;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::basics::mutant::Mutant;

/// The smallest elected committee: no seat is removed below it, and a sole creator waits until it can be
/// filled.
pub(crate) const FEWEST: usize = 4;
/// The number of counted slots that a candidate needs.
pub const CANDIDATE_SLOTS: u32 = 64;
/// With quick seats, a candidate for one of the first four needs only this many, in a row.
pub(crate) const QUICK_SLOTS: u32 = 2;
/// The number of its last 64 selected slots in which a candidate must have been counted: 90%.
const CANDIDATE_RECENT: u32 = 58;
/// The seats fall back to the owner once a voter has missed this many blocks. One that only lags is back sooner.
const FALLBACK_MISSES: u16 = 16;
/// A candidate takes a voter's seat if its link is this many times as fast, which noisy measurements of equal links are not, ...
const FASTER: u64 = 2;
/// ... and if it was counted in this many slots in a row.
const STEADY_SLOTS: u32 = 4;

/// Records the voters that the proposer on seat `author` heard from.
pub(crate) fn call_roll(control: &mut ControlPage, author: usize, present: &[u8]) {
    for (seat, attendance) in control.attendance.iter_mut().enumerate() {
        if seat == author || present.iter().any(|heard| usize::from(*heard) == seat) {
            (attendance.missed, attendance.by) = (0, 0);
        } else {
            attendance.missed = attendance.missed.saturating_add(1);
            attendance.by |= 1 << author;
        }
    }
}

/// Marks the seat of `key` as vacant.
pub(crate) fn vacate(control: &mut ControlPage, key: &PeerKey) {
    if let Some(seat) = control.seat_of(key) {
        control.attendance[seat].vacant = true;
    }
}

/// Vacates the seat of `key`, unless it would stay vacant and count towards the quorum. The seats can fall back to the `owner`.
pub(crate) fn resign(control: &mut ControlPage, key: &PeerKey, owner: Option<PeerKey>) {
    let owners_seat = owner.filter(|owner| owner != key).and_then(|owner| control.seat_of(&owner));
    let is_full = control.attendance.iter().all(|attendance| !attendance.vacant)
        && silent_seats(control).next().is_none();
    let has_successor = control.seats.len() > FEWEST || !candidates(control).is_empty();
    if owners_seat.is_some_and(|seat| control.attendance[seat].missed == 0) || is_full && has_successor {
        vacate(control, key);
    }
}

/// Gives a voter that left and rejoined its seat back, if it is still vacant.
pub(crate) fn seat_again(control: &mut ControlPage, key: &PeerKey) {
    if let Some(seat) = control.seats.iter().position(|seat| seat == key) {
        control.attendance[seat] = Attendance::default();
    }
}

/// Seats whose holders were absent for as many consecutive blocks as there are seats, according to
/// enough proposers that at least one is honest.
pub(crate) fn silent_seats(control: &ControlPage) -> impl Iterator<Item = usize> + '_ {
    let seats = control.seats.len();
    let byzantine = seats.saturating_sub(1) / 3;
    let is_silent = move |attendance: &Attendance| {
        usize::from(attendance.missed) >= seats && attendance.by.count_ones() as usize > byzantine
    };
    control.attendance.iter().enumerate().filter(move |(_, held)| is_silent(held)).map(|(seat, _)| seat)
}

/// Ends a block of an elected session. Returns whether the seats changed.
pub(crate) fn elect(charter: &Charter, control: &mut ControlPage, items: &[Item]) -> bool {
    let (has_recovery, has_quick_seats) = (charter.features.recovery, charter.features.quick_seats);
    // Only a round that has just ended shows which candidates are online.
    let ends_round = matches!(items, [Item::Close(closing), ..] | [Item::Unmask(_), Item::Close(closing), ..] if closing.slot.stream == 0);
    if has_recovery && !ends_round && control.seats.len() == 1 && !control.attendance[0].vacant {
        return false;
    }
    let have_turned = turn_seats(control, has_quick_seats, charter.manifest.max_seats())
        || ends_round && charter.manifest.fast_voters && seat_faster(control);
    charter.owner(control).is_some_and(|owner| has_recovery && fall_back(control, owner)) || have_turned
}

/// Gives the seat of the voter with the slowest link to a much faster candidate. Returns whether it did. A quorum must not depend
/// on the newcomer, so all other voters have to be present.
fn seat_faster(control: &mut ControlPage) -> bool {
    let Some((slowest, seat)) = slowest_voter(control) else { return false };
    let is_present = |(other, attendance): (usize, &Attendance)| {
        other == seat || attendance.missed == 0 && !attendance.vacant
    };
    if control.seats.len() < FEWEST || !control.attendance.iter().enumerate().all(is_present) {
        return false;
    }
    let best = ranked(control, Some(STEADY_SLOTS)).into_iter().next();
    let best = best.filter(|key| control.uplink(key) / FASTER >= slowest);
    best.inspect(|key| replace(control, seat, *key)).is_some()
}

/// The lowest bandwidth that a voter has declared, and its seat.
fn slowest_voter(control: &ControlPage) -> Option<(u64, usize)> {
    control.seats.iter().map(|key| control.uplink(key)).zip(0..).filter(|(rate, _)| *rate > 0).min()
}

/// Only a counted member can be elected. So if a reserve's link would win it a seat, this returns it, and the one of the `counted`
/// members (ascending) whose place it takes: that with the slowest link and no seat.
pub(crate) fn fast_reserve(control: &ControlPage, counted: &[PeerKey]) -> Option<(PeerKey, PeerKey)> {
    let unseated = |key: &PeerKey| (!control.seats.contains(key)).then(|| (control.uplink(key), *key));
    let is_waiting = |member: &&Member| {
        let answers = member.missed.iter().all(|missed| u32::from(*missed) < STEADY_SLOTS);
        member.stands && answers && counted.binary_search(&member.key).is_err()
    };
    let (rate, reserve) =
        control.members.iter().filter(is_waiting).filter_map(|member| unseated(&member.key)).max()?;
    let (replaced_rate, replaced) = counted.iter().filter_map(unseated).min()?;
    (rate / FASTER >= slowest_voter(control)?.0.max(replaced_rate)).then_some((reserve, replaced))
}

/// Makes the owner the sole voter if it is present, and a seat that no candidate could take is not. Returns whether it did.
fn fall_back(control: &mut ControlPage, owner: PeerKey) -> bool {
    let is_present = control.seat_of(&owner).is_some_and(|seat| control.attendance[seat].missed == 0);
    let is_short = control.attendance.iter().any(|attendance| attendance.vacant)
        || silent_seats(control).any(|seat| control.attendance[seat].missed >= FALLBACK_MISSES);
    if is_present && is_short {
        (control.seats, control.attendance) = (vec![owner], vec![Attendance::default()]);
    }
    is_present && is_short
}

/// Free seats are refilled or removed, then the committee grows towards `most` seats. Returns whether the seats changed.
fn turn_seats(control: &mut ControlPage, has_quick_seats: bool, most: usize) -> bool {
    let before = control.seats.clone();
    let is_filled =
        |seat: usize| !control.attendance[seat].vacant && silent_seats(control).all(|other| other != seat);
    let is_short = || (0..before.len()).filter(|seat| is_filled(*seat)).count() < FEWEST;
    let mut candidates = ranked(control, (has_quick_seats && is_short()).then_some(QUICK_SLOTS)).into_iter();
    let mut free: Vec<usize> = silent_seats(control).collect();
    for seat in &free {
        stands_no_more(control, *seat);
    }
    free.extend((0..control.seats.len()).filter(|seat| control.attendance[*seat].vacant));
    free.sort_unstable();
    free.dedup();
    if free.is_empty() {
        grow(control, &candidates.collect::<Vec<_>>(), most);
        return control.seats != before;
    }
    let unfilled: Vec<usize> = free
        .into_iter()
        .filter(|seat| match candidates.next() {
            Some(key) => {
                replace(control, *seat, key);
                false
            }
            None => true,
        })
        .collect();
    for seat in unfilled.iter().rev().take(control.seats.len().saturating_sub(FEWEST)) {
        remove(control, *seat);
    }
    control.seats != before
}

/// Those who may take a seat, best first: ranked by their declared bandwidth, then by counted slots, then by key.
pub(crate) fn candidates(control: &ControlPage) -> Vec<PeerKey> {
    ranked(control, None)
}

/// The candidates, with those who were only counted in their last `in_a_row` slots.
fn ranked(control: &ControlPage, in_a_row: Option<u32>) -> Vec<PeerKey> {
    let earned = |member: &Member| {
        in_a_row.is_some_and(|slots| member.recent.trailing_ones() >= slots)
            || member.counted >= CANDIDATE_SLOTS
                && member.recent & 1 == 1
                && member.recent.count_ones() >= CANDIDATE_RECENT
    };
    let qualifies = |member: &&Member| {
        let earned = earned(member) || Mutant::SeatsAnybody.lives();
        member.stands && earned && !control.seats.contains(&member.key)
    };
    let mut qualified: Vec<&Member> = control.members.iter().filter(qualifies).collect();
    qualified
        .sort_by_cached_key(|member| (Reverse((control.uplink(&member.key), member.counted)), member.key));
    qualified.into_iter().map(|member| member.key).collect()
}

fn grow(control: &mut ControlPage, candidates: &[PeerKey], most: usize) {
    let wanted = match control.seats.len() {
        seats if seats < FEWEST => FEWEST - seats,
        seats => usize::from(seats < most),
    };
    if candidates.len() >= wanted {
        for key in &candidates[..wanted] {
            control.seats.push(*key);
            control.attendance.push(Attendance::default());
        }
    }
}

/// A voter that lost its seat through silence must declare its candidacy and its bandwidth again. Otherwise its old counts
/// would win it the next seat.
fn stands_no_more(control: &mut ControlPage, seat: usize) {
    let key = control.seats[seat];
    if let Some(index) = control.index_of(&key) {
        control.members[index].stands = false;
    }
    if control.uplink(&key) > 0 {
        control.set_uplink(key, 0);
    }
}

fn replace(control: &mut ControlPage, seat: usize, key: PeerKey) {
    control.seats[seat] = key;
    // The former holder's reports about other voters must not count for the new one.
    control.attendance.iter_mut().for_each(|attendance| attendance.by &= !(1 << seat));
    control.attendance[seat] = Attendance::default();
}

fn remove(control: &mut ControlPage, seat: usize) {
    control.seats.remove(seat);
    control.attendance.remove(seat);
    let below = (1 << seat) - 1;
    for attendance in &mut control.attendance {
        attendance.by = (attendance.by & below) | (attendance.by >> 1 & !below);
    }
}

/// The key that may sign the reset in this block, as far as the block shows by itself.
fn resetter_in(charter: &Charter, block: &Block) -> Option<PeerKey> {
    let Committee::Elected { creator } = charter.manifest.committee else { return None };
    let Some(first) = charter.manifest.owner.filter(|_| charter.features.recovery) else {
        return Some(creator);
    };
    change_requests(&block.items).try_fold(first, |owner, request| match request.content.change {
        Change::Owner(next)
            if request.by == owner && request.holds(Domain::Change, change_scope(charter)) =>
        {
            Some(next)
        }
        _ => None,
    })
}

/// Whether `reset` is signed by the `resetter`, and validly replaces the committee of `generation`.
pub(crate) fn check_reset(
    charter: &Charter,
    resetter: Option<PeerKey>,
    generation: u32,
    reset: &Signed<Reset>,
) -> Result<(), &'static str> {
    let resetter = resetter.ok_or("only an elected committee can be reset")?;
    let mut keys = reset.content.seats.clone();
    keys.sort_unstable();
    keys.dedup();
    if !(1..=MAX_SEATS).contains(&keys.len()) || keys.len() != reset.content.seats.len() {
        return Err("a reset must name 1 to 16 distinct keys");
    }
    if reset.content.generation <= generation {
        return Err("the reset's generation is not higher than the current one");
    }
    let scope = Scope { session: charter.session, generation: reset.content.generation };
    if reset.by != resetter || !reset.holds(Domain::Reset, scope) {
        return Err("the reset is not signed by the session's creator or owner");
    }
    Ok(())
}

/// The committee in office after a height. This is enough to verify a chain by the blocks that change
/// seats, without the states between them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sitting {
    /// The height at which the seats last changed.
    pub since: Height,
    /// Their generation.
    pub generation: u32,
    /// The seats.
    pub seats: Vec<PeerKey>,
}

impl Sitting {
    /// The initial committee, from the manifest.
    pub(crate) fn initial(charter: &Charter) -> Sitting {
        Sitting { since: 0, generation: 0, seats: charter.initial_seats() }
    }

    /// The committee of a state.
    pub fn of(control: &ControlPage) -> Sitting {
        let (since, generation) = (control.seats_changed, control.generation);
        Sitting { since, generation, seats: control.seats.clone() }
    }

    /// Whether a later block was certified by this committee, or by the one that a reset in that block
    /// appoints.
    pub fn certifies(&self, charter: &Charter, certified: &CertifiedBlock) -> bool {
        let block = &certified.block;
        let seats = match block.reset() {
            Some(reset)
                if check_reset(charter, resetter_in(charter, block), self.generation, reset).is_ok() =>
            {
                &reset.content.seats
            }
            None if block.generation == self.generation => &self.seats,
            _ => return false,
        };
        let quorum = charter.quorum(seats.len());
        block.height > self.since
            && certified.is_certified_with(charter.session, seats, quorum, &|key, scope, vote, signature| {
                charter.cache.signatures.holds(key, Domain::Vote, scope, vote, signature)
            })
    }

    /// Advances to the committee after a block, if this committee certified it and no change of seats
    /// was skipped.
    pub(crate) fn advance(&mut self, charter: &Charter, certified: &CertifiedBlock) -> bool {
        let block = &certified.block;
        let next = block.seating().is_none_or(|seating| seating.before == self.since);
        if !next || !self.certifies(charter, certified) {
            return false;
        }
        if let Some(seating) = block.seating() {
            let (since, generation) = (block.height, block.generation);
            *self = Sitting { since, generation, seats: seating.seats.clone() };
        }
        true
    }

    /// Keeps only those blocks that form a chain of committee changes starting here. The rest cannot be
    /// verified.
    pub(crate) fn keep_leading(&self, charter: &Charter, blocks: &mut Vec<CertifiedBlock>) {
        let mut sitting = self.clone();
        blocks.retain(|block| block.block.seating().is_some() && sitting.advance(charter, block));
    }
}

/// The history of committees since genesis, with which any block can be verified on its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Committees {
    /// Ascending by height, starting with the initial committee.
    sittings: Vec<Sitting>,
}

impl Committees {
    /// The history of a session whose seats have not changed yet.
    pub fn initial(charter: &Charter) -> Committees {
        Committees { sittings: vec![Sitting::initial(charter)] }
    }

    /// Advances to the next block that changed the seats. Returns whether it is the next one and is
    /// certified.
    pub fn follow(&mut self, charter: &Charter, certified: &CertifiedBlock) -> bool {
        let mut sitting = self.sittings[self.sittings.len() - 1].clone();
        let follows = certified.block.seating().is_some() && sitting.advance(charter, certified);
        if follows {
            self.sittings.push(sitting);
        }
        follows
    }

    /// The current seats.
    pub fn last(&self) -> &[PeerKey] {
        &self.sittings[self.sittings.len() - 1].seats
    }

    /// Whether a block was certified by the committee in office at its height.
    pub fn certifies(&self, charter: &Charter, certified: &CertifiedBlock) -> bool {
        let before = self.sittings.iter().rev().find(|sitting| sitting.since < certified.block.height);
        before.is_some_and(|sitting| sitting.certifies(charter, certified))
    }
}

#[cfg(test)]
mod tests;
