//! Validates and applies the signed statements in a block: joins, leaves, bans, candidacies, roll calls
//! and resets.

use super::findings::failing_member;
use super::invitations::{check_guest, forget_role, group_size, may_stand, note_grant, revoked};
use crate::agreed::block::{Evidence, Grant, Height, Join, Leave, Presence, Reset, Role, Roll, Stand};
use crate::agreed::charter::Charter;
use crate::agreed::committee::Committee;
use crate::agreed::election;
use crate::agreed::membership::{Attendance, ControlPage, MAX_MEMBERS};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signed};
use crate::basics::mutant::Mutant;

/// How many heights old a leave may be.
pub(crate) const LEAVE_AGE: u64 = 1024;
/// How many heights old a join request may be. It is short, because requests are public and a replayed
/// one must not bring back a member that left.
pub(crate) const JOIN_AGE: u64 = 16;

pub(super) fn is_recent(at: Height, height: Height, age: u64) -> bool {
    height < at && at - height <= age
}

/// Whether `join` may enter the block of height `at`, with these members before it. Returns what its invitation grants, if it
/// needs one.
pub(crate) fn check_join(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    at: Height,
    join: &Signed<Join>,
) -> Result<Option<Grant>, &'static str> {
    if control.index_of(&join.by).is_some() {
        return Err("the key is already a member");
    }
    if control.convicted.binary_search(&join.by).is_ok() {
        return Err("the key is banned: it was revoked or signed conflicting messages");
    }
    let most = charter.manifest.method.estimates().map_or(MAX_MEMBERS, usize::from);
    if control.members.len() >= most {
        return Err("the session is full");
    }
    // The difference between the sums of two sets of sites would be one site's own.
    if let Some(shape) = charter.manifest.model.regression()
        && (control.members.len() >= shape.sites.into()
            || !control.sites.is_empty() && control.sites.iter().all(|site| site.key != join.by))
    {
        return Err("the exact fit has all its sites");
    }
    if !is_recent(at, join.content.height, JOIN_AGE) {
        return Err("the request is too old");
    }
    let mut granted = None;
    if charter.token_issuer().is_some() {
        let admittance = join.content.admittance.as_ref().ok_or("an invitation is required")?;
        let grant = check_guest(charter, control, admittance, join.by)?;
        if grant.role == Role::Follow {
            return Err("the invitation only allows following, not training");
        }
        granted = Some(grant);
    }
    if !charter.cache.signatures.holds(&join.by, Domain::Join, scope, &join.content, &join.signature) {
        return Err("the signature is invalid");
    }
    Ok(granted)
}

pub(super) fn admit(
    charter: &Charter,
    scope: Scope,
    control: &mut ControlPage,
    join: &Signed<Join>,
) -> Result<(), &'static str> {
    // The page has the height of the block that is being checked already.
    let granted = check_join(charter, scope, control, control.height, join)?;
    let leases = charter.leases(control);
    control.admit(join.by, leases);
    if let (Some(grant), Some(admittance)) = (granted, &join.content.admittance) {
        note_grant(control, grant, admittance.ticket, join.by);
        control.set_group_size(join.by, group_size(charter, admittance, join.by), leases);
    }
    election::seat_again(control, &join.by);
    Ok(())
}

/// Whether `leave` may enter the block of height `at`, with these members before it.
pub(crate) fn check_leave(
    scope: Scope,
    control: &ControlPage,
    at: Height,
    leave: &Signed<Leave>,
) -> Result<(), &'static str> {
    let member = control.member(&leave.by).ok_or("the key is not a member")?;
    if !is_recent(at, leave.content.height, LEAVE_AGE) || leave.content.height < member.joined {
        return Err("the request to leave is too old");
    }
    if !leave.holds(Domain::Leave, scope) {
        return Err("the signature is invalid");
    }
    Ok(())
}

pub(super) fn dismiss(
    scope: Scope,
    control: &mut ControlPage,
    leave: &Signed<Leave>,
) -> Result<(), &'static str> {
    check_leave(scope, control, control.height, leave)?;
    control.dismiss(&leave.by);
    election::vacate(control, &leave.by);
    Ok(())
}

/// The limit on banned keys. Their list is part of every state, and an attacker with many keys could
/// fill it.
pub(super) const MAX_CONVICTED: usize = 16_384;

/// The key that `evidence` bans in the next block on `control`.
pub(crate) fn check_evidence(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    evidence: &Evidence,
) -> Result<PeerKey, &'static str> {
    let (key, known) = match evidence {
        // The key may be an invitation's, or belong to a peer that has not joined yet.
        Evidence::Revoked(statement) => (revoked(charter, control, statement)?, true),
        // The member may have been removed meanwhile for the slots that left it out.
        Evidence::FailedChecks(findings) => (failing_member(charter, scope, control, findings)?, true),
        _ => {
            let key = guilty(scope, evidence).ok_or("the evidence does not show conflicting signatures")?;
            (key, control.has_part(&key))
        }
    };
    if !known {
        return Err("the key does not take part in this session");
    }
    if control.convicted.binary_search(&key).is_ok() {
        return Err("the key is already banned");
    }
    // Voters can always be banned: there are few of them, and their signatures matter.
    if control.convicted.len() >= MAX_CONVICTED && !control.seats.contains(&key) {
        return Err("the limit on banned keys has been reached");
    }
    Ok(key)
}

pub(super) fn convict(
    charter: &Charter,
    scope: Scope,
    control: &mut ControlPage,
    evidence: &Evidence,
) -> Result<(), &'static str> {
    let key = check_evidence(charter, scope, control, evidence)?;
    ban(control, key);
    Ok(())
}

pub(super) fn ban(control: &mut ControlPage, key: PeerKey) {
    let at = control.convicted.partition_point(|other| *other < key);
    control.convicted.insert(at, key);
    control.dismiss(&key);
    forget_role(control, key);
    election::vacate(control, &key);
}

/// Whether `statement` may enter the block of height `at` on `control`.
pub(crate) fn check_stand(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    at: Height,
    statement: &Signed<Stand>,
) -> Result<(), &'static str> {
    if !matches!(charter.manifest.committee, Committee::Elected { .. }) {
        return Err("this session has no elections");
    }
    let member = control.member(&statement.by).ok_or("the key is not a member")?;
    if member.stands == statement.content.stands {
        return Err("the statement changes nothing");
    }
    if statement.content.stands && !may_stand(charter, control, &statement.by) {
        return Err("the member's invitation does not allow it to vote");
    }
    let height = statement.content.height;
    if !is_recent(at, height, JOIN_AGE) || height < member.stood {
        return Err("the statement is too old");
    }
    if !statement.holds(Domain::Stand, scope) {
        return Err("the signature is invalid");
    }
    Ok(())
}

pub(super) fn stand(
    charter: &Charter,
    scope: Scope,
    control: &mut ControlPage,
    statement: &Signed<Stand>,
) -> Result<(), &'static str> {
    check_stand(charter, scope, control, control.height, statement)?;
    let index = control.index_of(&statement.by).ok_or("the key is not a member")?;
    control.members[index].stands = statement.content.stands;
    // Prevents a replay of this statement.
    control.members[index].stood = statement.content.height + 1;
    if charter.manifest.voters_resign && !statement.content.stands {
        let owner = charter.owner(control).filter(|_| charter.features.recovery);
        crate::agreed::election::resign(control, &statement.by, owner);
    }
    Ok(())
}

/// Records the roll call of the block after `parent`. Its proposer must have a seat in `before`.
pub(super) fn book_roll(
    charter: &Charter,
    scope: Scope,
    before: &ControlPage,
    parent: Hash,
    control: &mut ControlPage,
    roll: &Signed<Roll>,
) -> Result<(), &'static str> {
    if !matches!(charter.manifest.committee, Committee::Elected { .. }) {
        return Err("this session has no roll calls");
    }
    if roll.content.height != control.height {
        return Err("the roll call is for another height");
    }
    let author = before.seat_of(&roll.by).ok_or("the roll call's author is not a voter")?;
    let present = &roll.content.present;
    if present.windows(2).any(|pair| pair[0].0 >= pair[1].0) {
        return Err("the seats are not in ascending order");
    }
    let presence = Presence { height: before.height, block: parent };
    let there = |(seat, signature): &(u8, _)| {
        let key = before.seats.get(usize::from(*seat));
        key.is_some_and(|key| {
            charter.cache.signatures.holds(key, Domain::Presence, scope, &presence, signature)
        })
    };
    if !present.iter().all(there) || !roll.holds(Domain::Roll, scope) {
        return Err("a signature is invalid");
    }
    let present: Vec<u8> = present.iter().map(|(seat, _)| *seat).collect();
    // Seats may have become vacant in this block, but their indices have not changed.
    election::call_roll(control, author, &present);
    Ok(())
}

/// A new committee takes over from the block after `parent` on.
pub(super) fn reset(
    charter: &Charter,
    parent: Hash,
    control: &mut ControlPage,
    statement: &Signed<Reset>,
) -> Result<(), &'static str> {
    election::check_reset(charter, charter.resetter(control), control.generation, statement)?;
    let Reset { generation, height, parent: of, seats } = &statement.content;
    // `control.height` is already that of the block.
    if (*height, *of) != (control.height - 1, parent) {
        return Err("the reset follows another block");
    }
    if seats.iter().any(|key| control.convicted.binary_search(key).is_ok()) {
        return Err("the reset makes a banned key a voter");
    }
    control.generation = *generation;
    control.seats.clone_from(seats);
    control.attendance = vec![Attendance::default(); seats.len()];
    Ok(())
}

/// The key that the evidence proves to have equivocated, if it is valid.
pub(crate) fn guilty(scope: Scope, evidence: &Evidence) -> Option<PeerKey> {
    match evidence {
        Evidence::Announcements(pair) => {
            contradiction(scope, Domain::Announcement, pair, |a, b| a.slot == b.slot)
        }
        Evidence::Votes(pair) => contradiction(scope, Domain::Vote, pair, |a, b| {
            (a.height, a.attempt, a.step) == (b.height, b.attempt, b.step) || Mutant::ConvictsVoters.lives()
        }),
        Evidence::Proposals(pair) => contradiction(scope, Domain::Proposal, pair, |a, b| {
            (a.height, a.attempt) == (b.height, b.attempt)
        }),
        // These are statements of other peers, not proofs.
        Evidence::Revoked(_) | Evidence::FailedChecks(_) => None,
    }
}

fn contradiction<T: bincode::Encode + PartialEq>(
    scope: Scope,
    domain: Domain,
    pair: &[Signed<T>; 2],
    same: impl Fn(&T, &T) -> bool,
) -> Option<PeerKey> {
    let [a, b] = pair;
    let proves = a.by == b.by
        && a.content != b.content
        && same(&a.content, &b.content)
        && a.holds(domain, scope)
        && b.holds(domain, scope);
    proves.then_some(a.by)
}
