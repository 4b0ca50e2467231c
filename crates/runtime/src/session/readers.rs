//! Who may read a session with the extension `invited_readers`, but not `revocable_readers`: any peer that has an invitation, or has the manifest already.
//!
//! Every peer that connects sees the session's ID, but not the manifest whose hash it is. The *follower's ticket* is derived
//! from the manifest, so peers recognize each other by it however far their chains are behind, and each can invite followers.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Admittance;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition::check_guest;
use driftless_protocol::basics::identity::{Domain, Scope, Signer};

use crate::store::SessionFolder;

/// The most readers to remember. Half of it is far more than can be connected.
const MAX_READERS: usize = 4096;

/// The peers that have shown a ticket to one running session.
#[derive(Debug)]
pub(crate) struct Readers {
    charter: Arc<Charter>,
    /// The public key of the follower's ticket.
    follower: PeerKey,
    admitted: Mutex<BTreeSet<PeerKey>>,
}

impl Readers {
    /// Returns `None` if the session is public, or revocations end the right to read it.
    pub(crate) fn new(charter: &Arc<Charter>) -> Option<Readers> {
        Some(Readers {
            charter: charter.clone(),
            follower: follower_ticket(charter)?.key(),
            admitted: Mutex::default(),
        })
    }

    pub(crate) fn includes(&self, peer: &PeerKey) -> bool {
        self.lock().contains(peer)
    }

    /// Checks a peer's ticket, and returns whether the peer may read. A revocation only ends the right to train, so a ticket
    /// also counts if it was valid at genesis.
    pub(crate) fn admit(&self, peer: PeerKey, shown: &Admittance, control: &ControlPage) -> bool {
        if self.includes(&peer) {
            return true;
        }
        let is_invited = |control: &ControlPage| check_guest(&self.charter, control, shown, peer).is_ok();
        let scope = Scope { session: self.charter.session, generation: 0 };
        let is_valid = self.follower.verify(Domain::Admittance, scope, &peer, &shown.signature)
            || is_invited(control)
            || is_invited(&self.charter.genesis_control());
        let mut admitted = self.lock();
        is_valid && admitted.len() < MAX_READERS && admitted.insert(peer)
    }

    /// Forgets a disconnected peer if room is getting short. It shows its ticket again when it returns.
    pub(crate) fn disconnected(&self, peer: &PeerKey) {
        let mut admitted = self.lock();
        if admitted.len() > MAX_READERS / 2 {
            admitted.remove(peer);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<PeerKey>> {
        self.admitted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ticket that lets its holder read the session, but not train. Other kinds of session have none.
pub(crate) fn follower_ticket(charter: &Charter) -> Option<Ticket> {
    (charter.features.invited_readers && !charter.features.revocable_readers).then(|| {
        let seed = blake3::derive_key("driftless follower ticket", &charter.manifest.canonical_bytes());
        Ticket::issue(&Signer::from_seed(seed), charter.session, 0)
    })
}

/// An invitation's ticket, unless it is only for followers, which the chain does not accept.
pub(crate) fn member_ticket(charter: &Charter, ticket: Option<&Ticket>) -> Option<Ticket> {
    ticket
        .filter(|ticket| !ticket.is_for_followers() && follower_ticket(charter).as_ref() != Some(ticket))
        .cloned()
}

/// Whether this is the follower's ticket of the session in `folder`.
pub fn is_follower_ticket(folder: &SessionFolder, ticket: &Ticket) -> bool {
    let charter = folder.manifest().ok().and_then(|signed| Charter::new(signed.manifest().clone()).ok());
    charter.and_then(|charter| follower_ticket(&charter)).as_ref() == Some(ticket)
}
