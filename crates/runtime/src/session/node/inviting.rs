//! Creates invitations to this node's sessions.

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Role;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use libp2p::Multiaddr;
use rand::TryRng;
use rand::rngs::SysRng;

use super::{Node, NodeError};
use crate::session::admissions::{InvitationBook, InvitationOptions};
use crate::session::driver::SessionStatus;
use crate::session::readers::follower_ticket;
use crate::session::wait::Scene;
use driftless_network::bandwidth::Caps;

/// The serial number of the ticket with which a session's creator rejoins. No invitation has it, so it is never revoked.
pub(super) const OWN_SERIAL: u64 = u64::MAX;

impl Node {
    /// An invitation to a session of this folder, which allows training if this peer may invite.
    pub fn invitation(&self, session: Hash, status: &SessionStatus) -> Result<Invitation, NodeError> {
        if !status.status.invites {
            let charter = self.charter(session)?;
            let ticket = match charter.features.revocable_readers {
                true => Some(Ticket::for_followers(&self.inner.signer, session, status.status.height)),
                false => follower_ticket(&charter),
            };
            return Ok(self.invitation_with(ticket, session, status));
        }
        let folder = self.inner.folder.session(session);
        let mut ticket = Ticket::issue(&self.inner.signer, session, status.status.height);
        if InvitationBook::read(&folder)?.withdrawn().contains(&ticket.key()) {
            ticket = Ticket::issue(&self.inner.signer, session, random_serial()?);
        }
        let restrictions = InvitationOptions::default().expiring_for(&self.charter(session)?);
        InvitationBook::update(&folder, |book| book.issue(ticket.key(), restrictions))?;
        Ok(self.invitation_with(Some(ticket), session, status))
    }

    /// Creates a restricted invitation for a member with up to `size` ranks.
    pub fn restricted_invitation(
        &self,
        size: u16,
        restrictions: InvitationOptions,
        session: Hash,
        status: &SessionStatus,
    ) -> Result<Invitation, NodeError> {
        let charter = self.charter(session)?;
        let is_creator = charter.token_issuer() == Some(self.key());
        if size > 1 && !(is_creator && charter.manifest.model.is_external()) {
            let reason = "--group-size needs a session that was created from Python, and only its creator can grant it";
            return Err(NodeError::Script(reason.into()));
        }
        self.may_revoke(session, status)?;
        if restrictions.role == Role::Invite && !is_creator {
            return Err(NodeError::NotCreator);
        }
        let (grant, signer, serial) = (restrictions.grant(), &self.inner.signer, random_serial()?);
        let ticket = match size {
            0 | 1 => Ticket::granting(grant, signer, session, serial),
            _ => Ticket::for_group(size, grant, signer, session, serial),
        };
        InvitationBook::update(&self.inner.folder.session(session), |book| {
            book.issue(ticket.key(), restrictions.expiring_for(&charter))
        })?;
        Ok(self.invitation_with(Some(ticket), session, status))
    }

    /// Checks that this peer can restrict and revoke invitations to a session.
    pub fn may_revoke(&self, session: Hash, status: &SessionStatus) -> Result<(), NodeError> {
        match (self.charter(session)?.features.revocations, status.status.invites) {
            (true, true) => Ok(()),
            (true, false) => Err(NodeError::NotInviting),
            (false, _) => Err(NodeError::NotClosed),
        }
    }

    fn invitation_with(&self, ticket: Option<Ticket>, session: Hash, status: &SessionStatus) -> Invitation {
        let invitation = Invitation {
            session,
            height: status.status.height,
            block: status.status.head,
            seats: status.status.seats.clone(),
            addresses: self.addresses_for_others().iter().map(Multiaddr::to_string).collect(),
            ticket,
        };
        invitation.shortened()
    }

    /// Why this peer's invitations do not allow training, if they do not.
    pub fn cannot_invite(&self, session: Hash, status: &SessionStatus) -> Result<Option<String>, NodeError> {
        let charter = self.charter(session)?;
        let cannot = || Scene::new(&charter, self.key(), Caps::default()).cannot_invite(&charter);
        Ok(if status.status.invites { None } else { cannot() })
    }

    fn charter(&self, session: Hash) -> Result<Charter, NodeError> {
        Ok(Charter::new(self.inner.folder.session(session).manifest()?.manifest().clone())?)
    }
}

/// A serial number that makes a ticket unique.
fn random_serial() -> Result<u64, NodeError> {
    SysRng.try_next_u64().map_err(|error| NodeError::Thread(std::io::Error::other(error)))
}
