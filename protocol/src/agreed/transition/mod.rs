//! The state transition: what a block does to a state, and which blocks are valid at all.
//!
//! Two halves. [`check`] is cheap and looks at the control page only; it returns a [`Plan`].
//! [`CandidateJob`] is heavy (it decodes blobs and moves the outer state) and is handed to the session's
//! driver, to run on another thread. Both are pure: the meaning of these files is what the manifest's
//! `rules` number pins.

mod candidate;
mod changes;
mod contributions;
mod declarations;
mod federated;
pub(crate) mod findings;
mod invitations;
mod leasing;
pub(crate) mod masked;
mod rollback;
mod statements;
mod uplinks;

pub use super::plan::{Aggregation, Federated, Part, Plan};
pub use candidate::Computed;
pub(crate) use candidate::UpdateSizes;
pub use candidate::{CandidateError, CandidateJob};
pub use changes::check_change;
pub(crate) use changes::{change_scope, check_requests};
pub use contributions::blob_root;
pub(crate) use contributions::check_counted;
pub(crate) use declarations::check_declaration;
pub(crate) use federated::check_update;
pub(crate) use invitations::may_stand;
pub use invitations::{check_guest, check_invited, check_revocation, check_ticket, is_revoked, may_invite};
pub(crate) use leasing::SCHEDULE_PARTS;
pub(crate) use statements::{JOIN_AGE, LEAVE_AGE};
pub(crate) use statements::{check_evidence, check_join, check_leave, check_stand, guilty};
pub(crate) use uplinks::check_uplink;

use super::block::{Block, Item, Seating, Slot, change_requests};
use super::charter::Charter;
use super::committee::Committee;
use super::election;
use super::membership::ControlPage;
use super::state::State;
use crate::basics::identity::{Hash, PeerKey, Scope};
use crate::basics::wire;
use contributions::{Ground, close};
use federated::{arrive, pass};
use statements::{admit, book_roll, convict, dismiss, reset, stand};

/// Why a block is not valid on its parent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// Height, generation or parent do not continue the chain.
    #[error("the block does not continue the chain at height {expected}")]
    NotNext {
        /// The height that would.
        expected: u64,
    },
    /// Items are not in the order reset, close or arrive, join, leave, convict, stand, declare, change, roll, merge, result, seats,
    /// or one comes twice of which there is one.
    #[error("item {0} is out of order")]
    ItemOrder(usize),
    /// The slot is not the next of its stream.
    #[error("slot {0:?} is not open")]
    SlotNotOpen(Slot),
    /// A contribution that may not be counted.
    #[error("the contribution of {member:?} to {slot:?} is invalid: {reason}")]
    Contribution {
        /// The slot.
        slot: Slot,
        /// Whose it is (index where the key is unknown).
        member: Option<PeerKey>,
        /// What is wrong.
        reason: &'static str,
    },
    /// An invalid join, leave, ban or other statement.
    #[error("item {item}: {reason}")]
    Statement {
        /// Which item.
        item: usize,
        /// What is wrong.
        reason: &'static str,
    },
    /// The seats that the block names are not those after it.
    #[error("the block does not list the resulting voters")]
    Seats,
    /// The block's list of merged updates differs from the schedule's.
    #[error("the block does not list the updates that it merges")]
    Merged,
    /// Masked contributions are summed in two blocks, and this is not the next of them.
    #[error("secure aggregation: {0}")]
    Masked(&'static str),
    /// The digest in the block is not that of the state after it.
    #[error("the state after the block has digest {found}, but the block claims {claimed}")]
    Digest {
        /// The block's digest.
        claimed: Hash,
        /// The digest computed here.
        found: Hash,
    },
}

/// The state that a block extends.
#[derive(Clone, Copy)]
pub struct Parent<'a> {
    /// The state.
    pub state: &'a State,
    /// The hash of the block that led to it.
    pub hash: Hash,
}

/// Checks `items` of a block on `parent` and plans its application.
pub fn check(charter: &Charter, parent: Parent<'_>, items: &[Item]) -> Result<Plan, Invalid> {
    let plan = plan_on(charter, parent, items)?;
    names_results(charter, &parent.state.control, &plan, items).map(|()| plan)
}

/// Plans the application of a new block, and appends its consequences to `items`: merged updates and
/// changed seats. A result is known only once it is computed, and [`name_result`] adds it then.
pub(crate) fn compose(charter: &Charter, parent: Parent<'_>, items: &mut Vec<Item>) -> Result<Plan, Invalid> {
    let plan = plan_on(charter, parent, items)?;
    let merged = &plan.federated.merged;
    items.extend((!merged.is_empty()).then(|| Item::Merge(merged.clone())));
    items.extend(seating(&parent.state.control, &plan.control).map(Item::Seats));
    Ok(plan)
}

/// Adds the pieces of a result, if there are any, to the items of a new block.
pub(crate) fn name_result(items: &mut Vec<Item>, pieces: Vec<Hash>) {
    if !pieces.is_empty() {
        let result = Item::Result(pieces);
        items.insert(items.partition_point(|item| item_order(item) < item_order(&result)), result);
    }
}

fn plan_on(charter: &Charter, parent: Parent<'_>, items: &[Item]) -> Result<Plan, Invalid> {
    let question = question(charter, parent, items);
    if let Some(plan) = charter.cache.plan(&question) {
        return Ok(plan);
    }
    let base = |slot| Some(parent.state.base(&charter.manifest.method, slot).digest());
    let plan = plan(charter, &parent.state.control, parent.hash, items, &base)?;
    charter.cache.keep_plan(question, &plan);
    Ok(plan)
}

/// The cache key of [`check`]: a hash of all its inputs except the charter.
fn question(charter: &Charter, parent: Parent<'_>, items: &[Item]) -> Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&parent.hash.0);
    hasher.update(&parent.state.control.hash().0);
    for (stream, ordinal) in parent.state.control.closed.iter().enumerate() {
        let next = Slot { stream: stream as u16, ordinal: *ordinal };
        hasher.update(&parent.state.base(&charter.manifest.method, next).digest().0);
    }
    items.iter().map(wire::encode).for_each(|item| {
        hasher.update(&item);
    });
    hasher.finalize().into()
}

/// The change of seats that a block must list, if any.
fn seating(before: &ControlPage, after: &ControlPage) -> Option<Seating> {
    let changed = after.seats_changed == after.height;
    changed.then(|| Seating { seats: after.seats.clone(), before: before.seats_changed })
}

/// Checks that the consequences that a block lists are the actual ones.
fn names_results(
    charter: &Charter,
    before: &ControlPage,
    plan: &Plan,
    items: &[Item],
) -> Result<(), Invalid> {
    let (mut seats, mut merged, mut pieces) = (None, &[][..], None);
    for item in items {
        match item {
            Item::Seats(seating) => seats = Some(seating),
            Item::Merge(named) => merged = named,
            Item::Result(roots) => pieces = Some(roots.len()),
            _ => {}
        }
    }
    let has_mean = plan.aggregations.iter().any(|aggregation| !aggregation.parts.is_empty());
    if pieces
        != charter.manifest.combine.encoding().filter(|_| has_mean).map(|encoding| encoding.pieces.into())
    {
        return Err(Invalid::Statement {
            item: items.len(),
            reason: "the block does not name the pieces of its result",
        });
    }
    if merged != plan.federated.merged {
        return Err(Invalid::Merged);
    }
    if seats == seating(before, &plan.control).as_ref() { Ok(()) } else { Err(Invalid::Seats) }
}

/// Follows a chain by its control pages alone: checks everything about a block that needs no parameters,
/// and returns the control page after it with what was counted.
///
/// It does not check the contributions' signatures, which cover their base parameters, or the block's
/// digest.
pub fn follow(
    charter: &Charter,
    control: &ControlPage,
    parent: Hash,
    block: &Block,
) -> Result<Plan, Invalid> {
    continues_page(control, parent, block)?;
    let plan = plan(charter, control, parent, &block.items, &|_| None)?;
    names_results(charter, control, &plan, &block.items).map(|()| plan)
}

/// `base` gives the digest of the outer pages that the next slot of a stream is taken against, if they are
/// at hand.
fn plan(
    charter: &Charter,
    before: &ControlPage,
    parent: Hash,
    items: &[Item],
    base: &dyn Fn(Slot) -> Option<Hash>,
) -> Result<Plan, Invalid> {
    let mut control = before.clone();
    let scope = Scope { session: charter.session, generation: control.generation };
    if charter.has_open_slots(before) {
        // Until then, every member that joins takes part in the next slot.
        control.settle_selections(parent, usize::from(charter.manifest.max_contributors));
    }
    if charter.features.recovery {
        control.add_ancestor(parent);
    }
    control.height += 1;
    let (mut aggregations, mut federated) = (Vec::new(), Federated::default());
    check_order(charter, items)?;
    check_recovery(before, items)?;
    let is_reset = matches!(items, [Item::Reset(_), ..]);
    check_closings(charter, items)?;
    masked::check_turn(charter, before, items)?;
    let ground = Ground { charter, control: before, parent, base, scope };
    let mut masks = None;
    for (index, item) in items.iter().enumerate() {
        let statement = |reason| Invalid::Statement { item: index, reason };
        match item {
            Item::Reset(signed) => reset(charter, parent, &mut control, signed).map_err(statement)?,
            Item::Close(closing) => {
                let next = close(ground, &mut control, closing, masks.take())?;
                aggregations.extend(next);
            }
            Item::Roster(roster) => masked::enroll(ground, &mut control, roster)?,
            Item::Gather(closing) => {
                ground.check(closing)?;
                masked::gather(charter, &mut control, closing)?;
            }
            Item::Unmask(revealed) => masks = Some(masked::unmask(charter, scope, before, revealed)?),
            Item::Join(join) => admit(charter, scope, &mut control, join).map_err(statement)?,
            Item::Leave(leave) => dismiss(scope, &mut control, leave).map_err(statement)?,
            Item::Convict(evidence) => convict(charter, scope, &mut control, evidence).map_err(statement)?,
            Item::Stand(signed) => stand(charter, scope, &mut control, signed).map_err(statement)?,
            Item::Declare(signed) => {
                declarations::declare(charter, scope, &mut control, signed).map_err(statement)?;
            }
            Item::Change(signed) if signed.content.uplink().is_some() => {
                uplinks::declare(charter, &mut control, signed).map_err(statement)?;
            }
            Item::Change(_) if is_reset => {}
            Item::Change(request) => changes::change(charter, &mut control, request).map_err(statement)?,
            Item::Roll(roll) => {
                book_roll(charter, scope, before, parent, &mut control, roll).map_err(statement)?;
            }
            Item::Arrive(arrival) => {
                arrive(charter, scope, &mut control, arrival, &mut federated).map_err(statement)?;
            }
            Item::Clock(at) => pass(charter, &mut control, *at, &mut federated).map_err(statement)?,
            // These are compared with the result at the end.
            Item::Seats(_) | Item::Merge(_) | Item::Result(_) => {}
        }
    }
    federated::end(charter, &mut control, &mut federated);
    if charter.features.early_stopping {
        if items.iter().any(|item| matches!(item, Item::Join(_))) && charter.manifest.data.is_private() {
            control.restart_schedule();
        } else if control.closed[0] > before.closed[0] || control.coordination().is_some() {
            // Between two slots, no update is under way.
            control.note_convergence();
        }
    }
    let elected = matches!(charter.manifest.committee, Committee::Elected { .. });
    if is_reset || (elected && election::elect(charter, &mut control, items)) {
        control.seats_changed = control.height;
    }
    Ok(Plan { control: control.into(), aggregations: aggregations.into(), federated: federated.into() })
}

/// A reset comes with the handovers that lead to its signer, and a rollback only with other changes.
fn check_recovery(before: &ControlPage, items: &[Item]) -> Result<(), Invalid> {
    let invalid = |reason| Err(Invalid::Statement { item: 0, reason });
    let rest = match items {
        [Item::Reset(_), rest @ ..] if change_requests(rest).eq(&before.handovers) => rest,
        [Item::Reset(_), ..] => return invalid("the reset does not list the handovers"),
        _ if change_requests(items).any(|request| request.content.change.rollback().is_some()) => items,
        _ => return Ok(()),
    };
    let is_allowed = |item: &Item| match item {
        Item::Change(request) => request.content.uplink().is_none(),
        other => matches!(other, Item::Seats(_)),
    };
    match rest.iter().position(|item| !is_allowed(item)) {
        Some(at) => Err(Invalid::ItemOrder(items.len() - rest.len() + at)),
        None => Ok(()),
    }
}

/// A roster and a gathered sum come with nothing but the seats. A stream closes once, and there is one roll.
fn check_order(charter: &Charter, items: &[Item]) -> Result<(), Invalid> {
    for (index, pair) in items.windows(2).enumerate() {
        let (before, after) = (item_order(&pair[0]), item_order(&pair[1]));
        let once = matches!(
            pair[1],
            Item::Close(_)
                | Item::Roll(_)
                | Item::Seats(_)
                | Item::Reset(_)
                | Item::Merge(_)
                | Item::Roster(_)
                | Item::Gather(_)
                | Item::Unmask(_)
                | Item::Result(_)
        ) || change_requests(&pair[1..]).next().is_some() && !charter.features.recovery;
        let alone =
            matches!(pair[0], Item::Roster(_) | Item::Gather(_)) && !matches!(pair[1], Item::Seats(_));
        if after < before || (once && after == before) || alone {
            return Err(Invalid::ItemOrder(index + 1));
        }
    }
    Ok(())
}

/// A block has one result, so with an encoded mean it closes one slot.
fn check_closings(charter: &Charter, items: &[Item]) -> Result<(), Invalid> {
    let second = items.iter().enumerate().filter(|(_, item)| matches!(item, Item::Close(_))).nth(1);
    match second.filter(|_| charter.manifest.combine.encoding().is_some()) {
        Some((index, _)) => Err(Invalid::ItemOrder(index)),
        None => Ok(()),
    }
}

/// Whether `block` continues the chain after `parent`.
pub fn continues(parent: Parent<'_>, block: &Block) -> Result<(), Invalid> {
    continues_page(&parent.state.control, parent.hash, block)
}

fn continues_page(control: &ControlPage, parent: Hash, block: &Block) -> Result<(), Invalid> {
    let expected = control.height + 1;
    let generation = block.reset().map_or(control.generation, |reset| reset.content.generation);
    let fits = block.height == expected && block.parent == parent && block.generation == generation;
    if fits { Ok(()) } else { Err(Invalid::NotNext { expected }) }
}

fn item_order(item: &Item) -> (u8, u16) {
    match item {
        Item::Reset(_) => (0, 0),
        Item::Roster(_) | Item::Gather(_) => (0, 1),
        Item::Unmask(_) => (0, 2),
        Item::Close(closing) => (1, closing.slot.stream),
        Item::Arrive(_) | Item::Clock(_) => (1, u16::MAX),
        Item::Join(_) => (2, 0),
        Item::Leave(_) => (3, 0),
        Item::Convict(_) => (4, 0),
        Item::Stand(_) => (5, 0),
        Item::Declare(_) => (5, 1),
        Item::Change(request) if request.content.uplink().is_some() => (5, 2),
        Item::Change(_) => (5, 3),
        Item::Roll(_) => (6, 0),
        Item::Merge(_) => (7, 0),
        Item::Result(_) => (7, 1),
        Item::Seats(_) => (8, 0),
    }
}

#[cfg(test)]
mod tests;
