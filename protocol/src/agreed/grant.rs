//! The permissions that an invitation's ticket grants, and the proof that a peer holds one.
//!
//! An invitation carries the ticket's secret. A join request carries only the ticket's signature over
//! the joiner's key, because a bearer token in the chain would admit anyone who read it.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signature, Signer};
use crate::basics::wire::Tail;
use crate::model::MAX_GROUP_SIZE;

/// Proof that a key was invited: the issuer vouches for a ticket, the ticket for the joiner. It is
/// public and of no use to any other key.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Admittance {
    /// The public key of the invitation's ticket.
    pub ticket: PeerKey,
    /// The issuer's signature over `ticket`.
    pub word: Signature,
    /// The ticket's signature over the joiner's key.
    pub signature: Signature,
}

/// Which keys may use a ticket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum Guest {
    /// Any peer that has it.
    #[default]
    Anybody,
    /// The first key that uses it.
    One,
    /// This key.
    Key(PeerKey),
}

/// A peer's role in a closed session. Each role includes the permissions of those before it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Receive all messages and data.
    Follow,
    /// Contribute.
    #[default]
    Contribute,
    /// Take a seat, if elected.
    Vote,
    /// Invite others.
    Invite,
}

/// Which keys a ticket admits, and in which role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Grant {
    /// The keys that it admits.
    pub guest: Guest,
    /// Their role.
    pub role: Role,
}

impl Admittance {
    /// Whether `issuer` invited `joiner` to `session` with an unrestricted contributor's ticket.
    #[cfg(test)]
    pub(crate) fn admits(&self, session: Hash, issuer: PeerKey, joiner: PeerKey) -> bool {
        self.grant(session, issuer, joiner) == Some(Grant::default())
    }

    /// What the ticket grants, if `issuer` made it for `session` and `joiner` has it.
    pub fn grant(&self, session: Hash, issuer: PeerKey, joiner: PeerKey) -> Option<Grant> {
        let plain = self.grant_by(session, [issuer], joiner).map(|(grant, _)| grant);
        plain.or_else(|| self.group_grant(session, issuer, joiner).map(|(grant, _)| grant))
    }

    /// Which of these peers has made the ticket, if it is one for followers and `joiner` has it.
    pub fn followers_issuer(
        &self,
        session: Hash,
        peers: impl IntoIterator<Item = PeerKey>,
        joiner: PeerKey,
    ) -> Option<PeerKey> {
        let (scope, (domain, terms)) =
            (Scope { session, generation: 0 }, Grant::FOLLOWERS.terms(self.ticket));
        if !self.ticket.verify(Domain::Admittance, scope, &joiner, &self.signature) {
            return None;
        }
        peers.into_iter().find(|peer| peer.verify(domain, scope, &terms, &self.word))
    }

    /// What a group's ticket grants, and the group's size.
    pub(crate) fn group_grant(
        &self,
        session: Hash,
        creator: PeerKey,
        joiner: PeerKey,
    ) -> Option<(Grant, u16)> {
        let scope = Scope { session, generation: 0 };
        if !self.ticket.verify(Domain::Admittance, scope, &joiner, &self.signature) {
            return None;
        }
        let sizes = (1..=MAX_GROUP_SIZE.ilog2()).map(|doublings| 1_u16 << doublings);
        let mut claims = Grant::all(joiner).flat_map(|grant| sizes.clone().map(move |size| (grant, size)));
        claims.find(|terms| creator.verify(Domain::GroupTicket, scope, &(self.ticket, *terms), &self.word))
    }

    /// What the ticket grants, and which of these issuers made it.
    pub(crate) fn grant_by(
        &self,
        session: Hash,
        issuers: impl IntoIterator<Item = PeerKey>,
        joiner: PeerKey,
    ) -> Option<(Grant, PeerKey)> {
        let scope = Scope { session, generation: 0 };
        if !self.ticket.verify(Domain::Admittance, scope, &joiner, &self.signature) {
            return None;
        }
        let mut claims =
            issuers.into_iter().flat_map(|issuer| Grant::all(joiner).map(move |grant| (grant, issuer)));
        claims.find(|(grant, issuer)| {
            let (domain, terms) = grant.terms(self.ticket);
            issuer.verify(domain, scope, &terms, &self.word)
        })
    }
}

impl Grant {
    pub(crate) const FOLLOWERS: Grant = Grant { guest: Guest::Anybody, role: Role::Follow };

    /// All grants that admit `joiner`. A ticket does not say what it grants, so its signature is checked against each.
    fn all(joiner: PeerKey) -> impl Iterator<Item = Grant> {
        let guests = [Guest::Anybody, Guest::One, Guest::Key(joiner)];
        let roles = [Role::Contribute, Role::Follow, Role::Vote, Role::Invite];
        roles.into_iter().flat_map(move |role| guests.map(|guest| Grant { guest, role }))
    }

    /// The issuer's signature on a ticket.
    pub(crate) fn word(&self, issuer: &Signer, scope: Scope, ticket: PeerKey) -> Signature {
        let (domain, terms) = self.terms(ticket);
        issuer.sign(domain, scope, &terms)
    }

    /// What an issuer signs. An unrestricted contributor's ticket keeps the format of the first release,
    /// which knows no other kind.
    fn terms(&self, ticket: PeerKey) -> (Domain, (PeerKey, Tail<Grant>)) {
        match *self == Grant::default() {
            true => (Domain::Ticket, (ticket, Tail(None))),
            false => (Domain::TicketWithTerms, (ticket, Tail(Some(*self)))),
        }
    }
}
