//! Checks that no member takes a seat without qualifying, or loses one without a reason. Attendance is
//! tracked independently by key, from the blocks alone, and compared with the blocks' changes of seats.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::block::{Block, Change, Item};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::basics::identity::{Domain, Hash, PeerKey, Scope};

use super::members::accused;

/// Counted slots of a candidate, and those of its last 64 in which it was counted.
const EARNED: u32 = 64;
const RECENT: u32 = 58;
/// The same for a session with quick seats, while fewer than four voters are there.
const QUICK: u32 = 2;
/// The same for a candidate that takes the seat of a voter with at most half of its bandwidth.
const STEADY: u32 = 4;

/// The voters and their attendance.
#[derive(Debug)]
pub(super) struct Seats {
    session: Hash,
    committee: Committee,
    has_quick_seats: bool,
    most: usize,
    /// The owner, if it resets the voters and the seats fall back to it.
    owner: Option<PeerKey>,
    /// By voter: the proposers of the latest consecutive blocks that did not hear from it.
    missed: BTreeMap<PeerKey, Vec<PeerKey>>,
}

impl Seats {
    /// A checker for a session with this charter.
    pub(super) fn new(charter: &Charter) -> Seats {
        let (session, committee) = (charter.session, charter.manifest.committee.clone());
        let owner = charter.manifest.owner.filter(|_| charter.features.recovery);
        Seats {
            session,
            committee,
            owner,
            has_quick_seats: charter.features.quick_seats,
            most: charter.manifest.max_seats(),
            missed: BTreeMap::new(),
        }
    }

    /// A block follows `before`; returns the seats after it.
    ///
    /// # Errors
    /// If they may not be those.
    pub(crate) fn observe(&mut self, before: &ControlPage, block: &Block) -> Result<Vec<PeerKey>, String> {
        let named = block.items.iter().find_map(|item| match item {
            Item::Seats(seating) => Some(seating.seats.clone()),
            _ => None,
        });
        let after = named.unwrap_or_else(|| before.seats.clone());
        let Committee::Elected { creator } = self.committee else {
            let fixed = after == self.committee.initial_seats();
            return if fixed { Ok(after) } else { Err("fixed seats changed".into()) };
        };
        if let Some(reset) = block.reset() {
            self.missed.clear();
            let scope = Scope { session: self.session, generation: reset.content.generation };
            let signed = reset.by == self.owner.unwrap_or(creator) && reset.holds(Domain::Reset, scope);
            let right = signed && reset.content.seats == after;
            return if right {
                Ok(after)
            } else {
                Err("a reset is not signed by the session's creator or owner".into())
            };
        }
        self.take_roll(before, block);
        let gone: Vec<&PeerKey> = before.seats.iter().filter(|key| !after.contains(key)).collect();
        let came: Vec<&PeerKey> = after.iter().filter(|key| !before.seats.contains(key)).collect();
        for change in block.changes() {
            if let (Change::Owner(key), Some(owner)) = (change, &mut self.owner) {
                *owner = key;
            }
        }
        if after == self.owner.as_slice() && gone.iter().any(|key| self.may_go(before, block, key).is_ok()) {
            return Ok(after);
        }
        if let ([slow], [fast]) = (&gone[..], &came[..])
            && (1..=uplink(before, block, fast) / 2).contains(&uplink(before, block, slow))
            && self.may_go(before, block, slow).is_err()
        {
            return may_come(before, block, fast, Some(STEADY)).map(|()| after);
        }
        gone.iter().try_for_each(|key| self.may_go(before, block, key))?;
        let is_urgent = self.has_quick_seats && before.seats.len() - gone.len() < 4;
        came.iter().try_for_each(|key| may_come(before, block, key, is_urgent.then_some(QUICK)))?;
        let grown = came.len().saturating_sub(gone.len());
        match (before.seats.len(), after.len()) {
            (_, 0) => Err("the committee is empty".into()),
            (1..4, 4) => Ok(after),
            (1..4, n) | (n, 1..4) if n != before.seats.len() => {
                Err(format!("the committee changed to {n} seats"))
            }
            (was, is) if is > was.max(self.most) => Err(format!("more than {} seats", self.most)),
            _ if grown > 1 => Err(format!("the committee grew by {grown} seats in one block")),
            _ => Ok(after),
        }
    }

    fn take_roll(&mut self, before: &ControlPage, block: &Block) {
        self.missed.retain(|key, _| before.seats.contains(key));
        let Some(roll) = block.items.iter().find_map(|item| match item {
            Item::Roll(roll) => Some(roll),
            _ => None,
        }) else {
            return;
        };
        for (seat, key) in before.seats.iter().enumerate() {
            let heard = roll.content.present.iter().any(|(heard, _)| usize::from(*heard) == seat);
            if heard || *key == roll.by {
                self.missed.remove(key);
            } else {
                self.missed.entry(*key).or_default().push(roll.by);
            }
        }
    }

    fn may_go(&self, before: &ControlPage, block: &Block, key: &PeerKey) -> Result<(), String> {
        let seats = before.seats.len();
        let missed = self.missed.get(key).map_or(&[][..], Vec::as_slice);
        let by: BTreeSet<&PeerKey> = missed.iter().collect();
        let silent = missed.len() >= seats && by.len() > (seats - 1) / 3;
        let left = before.seat_of(key).is_none()
            || block.items.iter().any(|item| matches!(item, Item::Leave(leave) if leave.by == *key));
        let convicted = block.items.iter().any(|item| match item {
            Item::Convict(evidence) => accused(evidence) == *key,
            _ => false,
        });
        if silent || left || convicted || block.changes().any(|change| change == Change::Ban(*key)) {
            return Ok(());
        }
        Err(format!(
            "{} lost its seat after being reported absent in only {} blocks by {} voters",
            key.short(),
            missed.len(),
            by.len()
        ))
    }
}

/// The bandwidth that a member has declared, up to and including this block.
fn uplink(before: &ControlPage, block: &Block, key: &PeerKey) -> u64 {
    let declared = block.items.iter().find_map(|item| match item {
        Item::Change(request)
            if request.by == *key
                && let Change::Uplink(rate) = request.content.change =>
        {
            Some(rate)
        }
        _ => None,
    });
    declared.unwrap_or(before.uplink(key))
}

/// Whether a member may take a seat. For some seats, `enough` counted slots will do.
fn may_come(before: &ControlPage, block: &Block, key: &PeerKey, enough: Option<u32>) -> Result<(), String> {
    let member =
        before.member(key).ok_or_else(|| format!("{} has a seat but is not a member", key.short()))?;
    // The block itself may count it once more and declare its candidacy.
    let says = |item: &Item| matches!(item, Item::Stand(word) if word.by == *key && word.content.stands);
    let stands = member.stands || block.items.iter().any(says);
    let recent = member.recent.count_ones();
    let earned = member.counted + 1 >= EARNED && recent + 1 >= RECENT
        || enough.is_some_and(|slots| recent + 1 >= slots);
    if stands && earned && !before.convicted.contains(key) {
        return Ok(());
    }
    let counted = member.counted;
    Err(format!(
        "{} got a seat without qualifying: candidate {stands}, counted in {counted} slots, {recent} of \
         the last 64",
        key.short()
    ))
}
