//! The rules for invitations: which peers they admit, with which role, and how they are revoked.

use crate::agreed::block::{Admittance, Grant, Guest, Revocation, Role};
use crate::agreed::charter::Charter;
use crate::agreed::membership::{ControlPage, Federation};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};

/// The limit on used single-use tickets, since they are part of every state.
const MAX_USED: usize = 4096;

/// The limit on members that may invite, since a joiner's ticket is checked against each of their keys.
const MAX_DELEGATES: usize = 4;

/// Whether `joiner` may use this invitation now: for any access in a closed session, and to join in
/// others.
pub fn check_guest(
    charter: &Charter,
    control: &ControlPage,
    admittance: &Admittance,
    joiner: PeerKey,
) -> Result<Grant, &'static str> {
    let founder = charter.token_issuer().ok_or("this session does not use invitations")?;
    let issuers = std::iter::once(founder).chain(control.delegates().iter().copied());
    let granted = admittance.grant_by(charter.session, issuers, joiner);
    // Other sessions may have members whose release does not know these tickets.
    let granted = granted.filter(|(grant, _)| *grant == Grant::default() || charter.is_closed());
    let (grant, issuer) =
        granted.ok_or("the invitation is not signed by its issuer, or was issued to another key")?;
    if charter.is_closed() {
        check_ticket(control, &admittance.ticket, joiner)?;
    }
    let is_delegate = control.delegates().binary_search(&joiner).is_ok();
    match control.ticket_used_by(&admittance.ticket) {
        _ if grant.role == Role::Invite && issuer != founder => {
            Err("only the session's creator can allow others to invite")
        }
        _ if grant.role == Role::Invite && !is_delegate && control.delegates().len() >= MAX_DELEGATES => {
            Err("the limit on members who may invite has been reached")
        }
        None if grant.guest == Guest::One && control.used().len() >= MAX_USED => {
            Err("the limit on used invitations has been reached")
        }
        _ => Ok(grant),
    }
}

/// Whether a ticket that was valid when `joiner` presented it still is.
pub fn check_ticket(control: &ControlPage, ticket: &PeerKey, joiner: PeerKey) -> Result<(), &'static str> {
    let revoked = |key: &PeerKey| control.convicted.binary_search(key).is_ok();
    if revoked(ticket) || revoked(&joiner) {
        return Err("the invitation was revoked");
    }
    match control.ticket_used_by(ticket) {
        Some(user) if user != joiner => Err("the invitation was already used by another key"),
        _ => Ok(()),
    }
}

/// Records the use of a single-use ticket, and the member's permission to vote or invite.
pub(super) fn note_grant(control: &mut ControlPage, grant: Grant, ticket: PeerKey, joiner: PeerKey) {
    if grant.guest == Guest::One {
        let used = &mut control.federation.get_or_insert_with(Federation::default).used;
        if let Err(at) = used.binary_search_by(|(other, _)| other.cmp(&ticket)) {
            used.insert(at, (ticket, joiner));
        }
    }
    note_role(control, grant.role, joiner);
}

/// Removes a banned key's roles.
pub(super) fn forget_role(control: &mut ControlPage, key: PeerKey) {
    note_role(control, Role::Follow, key);
}

fn note_role(control: &mut ControlPage, role: Role, key: PeerKey) {
    // If no member has such a role, the page omits the field.
    if control.may_vote().binary_search(&key).is_ok() != (role >= Role::Vote) {
        toggle(&mut control.more().may_vote, key);
    }
    if control.delegates().binary_search(&key).is_ok() != (role >= Role::Invite) {
        toggle(&mut control.more().delegates, key);
    }
}

/// Puts a key into an ascending list, or takes it out.
fn toggle(list: &mut Vec<PeerKey>, key: PeerKey) {
    match list.binary_search(&key) {
        Ok(at) => drop(list.remove(at)),
        Err(at) => list.insert(at, key),
    }
}

/// Whether this peer may issue invitations.
pub(crate) fn may_invite(charter: &Charter, control: &ControlPage, key: &PeerKey) -> bool {
    charter.token_issuer() == Some(*key) || control.delegates().binary_search(key).is_ok()
}

/// Whether a member may take a seat. In a closed session, only initial voters and members with that role
/// may.
pub(crate) fn may_stand(charter: &Charter, control: &ControlPage, member: &PeerKey) -> bool {
    !charter.is_closed()
        || charter.founding_seats().contains(member)
        || control.may_vote().binary_search(member).is_ok()
}

/// The member or invitation that a valid revocation names.
pub(super) fn revoked(
    charter: &Charter,
    control: &ControlPage,
    word: &Signed<Revocation>,
) -> Result<PeerKey, &'static str> {
    let key = word.content.key;
    let scope = Scope { session: charter.session, generation: 0 };
    if !charter.is_closed() || !may_invite(charter, control, &word.by) {
        return Err("only a member who may invite to a closed session can revoke");
    }
    if charter.token_issuer() == Some(key) {
        return Err("the session's creator cannot be removed");
    }
    let is_known = control.has_part(&key) || may_invite(charter, control, &key);
    if charter.token_issuer() != Some(word.by) && is_known {
        return Err("only the session's creator can remove members");
    }
    if word.holds(Domain::Revocation, scope) { Ok(key) } else { Err("the signature is invalid") }
}
