//! The rules for invitations: which peers they admit, with which role, and how they are revoked.

use super::statements::MAX_CONVICTED;
use crate::agreed::block::{Admittance, Grant, Guest, Revocation, Role};
use crate::agreed::charter::Charter;
use crate::agreed::membership::ControlPage;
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
    check_invited(charter, control, admittance, joiner).map(|(grant, _)| grant)
}

/// Like [`check_guest`], but also returns the invitation's issuer.
pub fn check_invited(
    charter: &Charter,
    control: &ControlPage,
    admittance: &Admittance,
    joiner: PeerKey,
) -> Result<(Grant, PeerKey), &'static str> {
    let creator = charter.token_issuer().ok_or("this session does not use invitations")?;
    // An established member can still use the invitation of a former owner who has been banned.
    let is_returning = charter.features.recovery && control.is_established(&joiner);
    let owners = || charter.issuers(control).chain(charter.owners(control).filter(|_| is_returning));
    let issuers = owners().chain(control.delegates.iter().copied());
    let of_group = || group_grant(charter, admittance, joiner).map(|(grant, _)| (grant, creator));
    let granted = admittance.grant_by(charter.session, issuers, joiner).or_else(of_group);
    // Other sessions may have members whose release does not know these tickets.
    let granted = granted.filter(|(grant, _)| *grant == Grant::default() || charter.features.revocations);
    let (grant, issuer) =
        granted.ok_or("the invitation is not signed by its issuer, or was issued to another key")?;
    if charter.features.revocations {
        check_ticket(control, &admittance.ticket, joiner)?;
        let is_revoked = is_revoked(control, issuer, admittance.ticket) && !control.is_established(&joiner);
        if charter.features.revocation_by_issuer && is_revoked {
            return Err("the invitation was revoked");
        }
    }
    let is_delegate = control.delegates.binary_search(&joiner).is_ok();
    match control.ticket_used_by(&admittance.ticket) {
        _ if grant.role == Role::Invite && !owners().any(|key| key == issuer) => {
            Err("only the session's creator can allow others to invite")
        }
        _ if grant.role == Role::Invite && !is_delegate && control.delegates.len() >= MAX_DELEGATES => {
            Err("the limit on members who may invite has been reached")
        }
        None if grant.guest == Guest::One && control.used.len() >= MAX_USED => {
            Err("the limit on used invitations has been reached")
        }
        _ => Ok((grant, issuer)),
    }
}

/// What a group's ticket grants, and the group's size. Only sessions of external models have groups.
fn group_grant(charter: &Charter, admittance: &Admittance, joiner: PeerKey) -> Option<(Grant, u16)> {
    let creator = charter.token_issuer().filter(|_| charter.manifest.model.is_external())?;
    admittance.group_grant(charter.session, creator, joiner)
}

/// The number of ranks that a peer who joins with this invitation may train with.
pub(super) fn group_size(charter: &Charter, admittance: &Admittance, joiner: PeerKey) -> u16 {
    match charter.token_issuer() == Some(joiner) {
        true => charter.creator_group_size(),
        false => group_grant(charter, admittance, joiner).map_or(1, |(_, size)| size),
    }
}

/// Whether a ticket that was valid when `joiner` presented it still is.
pub fn check_ticket(control: &ControlPage, ticket: &PeerKey, joiner: PeerKey) -> Result<(), &'static str> {
    let revoked = |key: &PeerKey| control.convicted.binary_search(key).is_ok();
    if revoked(ticket) && !control.is_established(&joiner) || revoked(&joiner) {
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
        let used = &mut control.used;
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
    if control.may_vote.binary_search(&key).is_ok() != (role >= Role::Vote) {
        control.use_long_layout();
        toggle(&mut control.may_vote, key);
    }
    if control.delegates.binary_search(&key).is_ok() != (role >= Role::Invite) {
        control.use_long_layout();
        toggle(&mut control.delegates, key);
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
pub fn may_invite(charter: &Charter, control: &ControlPage, key: &PeerKey) -> bool {
    charter.issuers(control).any(|issuer| issuer == *key) || control.delegates.binary_search(key).is_ok()
}

/// Whether a member may take a seat. In a closed session, only initial voters and members with that role
/// may.
pub(crate) fn may_stand(charter: &Charter, control: &ControlPage, member: &PeerKey) -> bool {
    !charter.is_closed()
        || charter.initial_seats().contains(member)
        || control.may_vote.binary_search(member).is_ok()
}

/// The member or invitation that a valid revocation names.
pub(super) fn revoked(
    charter: &Charter,
    control: &ControlPage,
    statement: &Signed<Revocation>,
) -> Result<PeerKey, &'static str> {
    if charter.owner(control) == Some(statement.by) {
        // Anybody could replay it after the ban is lifted.
        return Err("an owner bans with a change");
    }
    let banned = check_revocation(charter, control, statement.by, statement.content.key)?;
    let scope = Scope { session: charter.session, generation: 0 };
    if statement.holds(Domain::Revocation, scope) { Ok(banned) } else { Err("the signature is invalid") }
}

/// Checks that `by` may revoke `key`, and returns the entry that this adds to the list of banned keys.
pub fn check_revocation(
    charter: &Charter,
    control: &ControlPage,
    by: PeerKey,
    key: PeerKey,
) -> Result<PeerKey, &'static str> {
    let administrator = charter.administrator(control);
    let is_delegate = administrator != Some(by);
    if !charter.features.revocations || is_delegate && !may_invite(charter, control, &by) {
        return Err("only a member who may invite to a closed session can revoke");
    }
    if administrator == Some(key) {
        return Err("the session's creator cannot be removed");
    }
    let others = control.seats.iter().filter(|seat| **seat != key && control.seat_of(seat).is_some());
    let is_needed = control.seat_of(&key).is_some() && others.count() < charter.quorum(control.seats.len());
    if charter.manifest.owner.is_some() && is_needed {
        return Err("the other voters would have no quorum without that one");
    }
    if is_delegate && (control.has_part(&key) || may_invite(charter, control, &key)) {
        return Err("only the session's creator can remove members");
    }
    if control.convicted.len() >= MAX_CONVICTED && !control.seats.contains(&key) {
        return Err("the limit on banned keys has been reached");
    }
    Ok(if is_delegate && charter.features.revocation_by_issuer { own_ticket(by, key) } else { key })
}

/// Whether a block has banned `key`, or holds `issuer`'s revocation of its own ticket with that key.
pub fn is_revoked(control: &ControlPage, issuer: PeerKey, key: PeerKey) -> bool {
    [key, own_ticket(issuer, key)].iter().any(|entry| control.convicted.binary_search(entry).is_ok())
}

/// From rules 6 on, a delegate's revocation bans this hash instead of the key that it names. So it affects only a ticket that the
/// same delegate signed, and neither another issuer's ticket nor a peer.
fn own_ticket(delegate: PeerKey, ticket: PeerKey) -> PeerKey {
    PeerKey(blake3::derive_key("driftless 2026 revoked ticket", &[delegate.0, ticket.0].concat()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::block::Evidence;
    use crate::agreed::committee::Committee;
    use crate::agreed::invitation::Ticket;
    use crate::agreed::manifest::{Admission, Data, EXTENSIBLE_RULES, Manifest, STRICT_RULES, TABLE_RULES};
    use crate::agreed::transition::statements::convict;
    use crate::basics::identity::Signer;

    #[test]
    fn from_rules_6_on_a_delegate_revokes_only_its_own_tickets() {
        let [creator, delegate, guest] = [1, 2, 3].map(|seed| Signer::from_seed([seed; 32]));
        for rules in [TABLE_RULES, STRICT_RULES, EXTENSIBLE_RULES] {
            let committee = Committee::SoleVoter { key: creator.key() };
            let data = Data::Private { max_tokens_per_slot: 1 << 20 };
            let manifest = Manifest::preset("mlp:4-4-2").unwrap().manifest(committee, data);
            let admission = Admission::Invitation { issuer: creator.key() };
            let charter =
                Charter::new(Manifest { name: "ward".into(), rules, admission, ..manifest }).unwrap();
            let [creators, own] =
                [&creator, &delegate].map(|issuer| Ticket::issue(issuer, charter.session, 1));
            let admits_after = |by: &Signer, key: PeerKey, ticket: &Ticket| {
                let scope = Scope { session: charter.session, generation: 0 };
                let mut control = charter.genesis_control();
                note_role(&mut control, Role::Invite, delegate.key());
                let statement = by.seal(Domain::Revocation, scope, Revocation { key });
                convict(&charter, scope, &mut control, &Evidence::Revoked(statement)).unwrap();
                assert!(is_revoked(&control, by.key(), key));
                check_guest(&charter, &control, &ticket.admit(charter.session, guest.key()), guest.key())
                    .is_ok()
            };
            assert!(!admits_after(&delegate, own.key(), &own));
            assert!(!admits_after(&creator, own.key(), &own));
            assert_eq!(admits_after(&delegate, creators.key(), &creators), rules >= STRICT_RULES);
            assert_eq!(admits_after(&delegate, guest.key(), &creators), rules >= STRICT_RULES);
        }
    }
}
