//! Who may enter a session: checks the invitations that peers present to it, and carries out revocations.
//!
//! The chain has the last word on both. This module adds what the chain does not know: followers, and revocations that no
//! block has yet.

mod book;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Admittance, Guest};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::control::Control;
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition::{
    check_invited, check_revocation, check_ticket, is_revoked, may_invite,
};
use driftless_protocol::session::event::Input;
use tokio::sync::mpsc;

use crate::store::{SessionFolder, StoreError};

pub use book::InvitationOptions;
pub use book::{InvitationBook, Issued};

/// The most admitted peers to remember, and the most used single-use invitations of each issuer.
const MAX_ADMITTED: usize = 4096;
/// The interval at which revocations that no block has are submitted again.
const RESUBMIT: Duration = Duration::from_secs(5);

/// Who is admitted to one running session.
#[derive(Debug)]
pub struct Admissions {
    charter: Arc<Charter>,
    me: PeerKey,
    folder: SessionFolder,
    /// The proof of this peer's own invitation.
    own: Option<Admittance>,
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    control: Control,
    /// The invitation that each peer has presented since this process started.
    admitted: BTreeMap<PeerKey, Presented>,
    /// Uses of this peer's single-use invitations that the other peers have yet to be told of.
    unannounced: Vec<Redemption>,
}

#[derive(Debug, Clone, Copy)]
struct Presented {
    ticket: PeerKey,
    issuer: PeerKey,
    is_reusable: bool,
    /// Whether its issuer may invite only followers.
    is_for_followers: bool,
}

/// A single-use ticket, and the peer that used it.
pub(crate) type Redemption = (PeerKey, PeerKey);

/// Why a revocation was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum RevokeError {
    #[error("nothing was revoked: {0}")]
    Rules(&'static str),
    #[error(
        "nothing was revoked: you can only revoke invitations that you issued; ask the session's creator"
    )]
    NotOwn,
    #[error("nothing was revoked: {0}")]
    Store(#[from] StoreError),
}

impl Admissions {
    pub(crate) fn new(
        charter: Arc<Charter>,
        me: PeerKey,
        folder: SessionFolder,
        control: Control,
    ) -> Admissions {
        let inner = Inner { control, admitted: BTreeMap::new(), unannounced: Vec::new() };
        Admissions { charter, me, folder, own: None, inner: Mutex::new(inner) }
    }

    /// For a peer that has joined with this ticket.
    pub(crate) fn invited_with(self, ticket: Option<&Ticket>) -> Admissions {
        Admissions { own: ticket.map(|ticket| ticket.admit(self.charter.session, self.me)), ..self }
    }

    /// Whether this peer is the creator or owner, or has presented an invitation that is still valid.
    pub(crate) fn includes(&self, peer: &PeerKey) -> bool {
        self.is_administrator(peer) || self.lock().admitted.contains_key(peer)
    }

    /// The peers that have presented an invitation that is still valid.
    pub(crate) fn admitted(&self) -> Vec<PeerKey> {
        self.lock().admitted.keys().copied().collect()
    }

    /// Checks a peer's invitation, and returns whether it is valid.
    pub(crate) fn admit(&self, peer: PeerKey, shown: &Admittance) -> bool {
        let control = self.control();
        let Ok((grant, issuer)) = check_invited(&self.charter, &control, shown, peer) else {
            return self.charter.features.revocable_readers && self.admit_follower(&control, peer, shown);
        };
        let is_reusable = grant.guest == Guest::Anybody;
        let presented = Presented { ticket: shown.ticket, issuer, is_reusable, is_for_followers: false };
        let is_known = self.lock().admitted.get(&peer).is_some_and(|known| known.ticket == shown.ticket);
        if is_known {
            return true;
        }
        // Followers are in no block, so their use of a ticket has to be on disk before they get an answer.
        let redeems = grant.guest == Guest::One && control.ticket_used_by(&shown.ticket).is_none();
        let is_valid = InvitationBook::update(&self.folder, |book| {
            let is_withdrawn = issuer == self.me && book.withdrawn().contains(&shown.ticket);
            let is_taken = book.redeemed_by(&issuer, &shown.ticket).is_some_and(|first| first != peer);
            !is_withdrawn && (!redeems || (!is_taken && redeem(book, issuer, (shown.ticket, peer))))
        });
        if !is_valid
            .inspect_err(|error| tracing::warn!(%error, "cannot check an invitation"))
            .unwrap_or(false)
        {
            return false;
        }
        let mut inner = self.lock();
        if redeems && issuer == self.me {
            inner.unannounced.push((shown.ticket, peer));
        }
        if inner.admitted.len() < MAX_ADMITTED {
            inner.admitted.insert(peer, presented);
        }
        true
    }

    /// Checks an invitation from a peer that may invite only followers. All peers accept a member's. That of a follower is accepted
    /// only by its issuer, and the guest hears its host in return.
    fn admit_follower(&self, control: &ControlPage, peer: PeerKey, shown: &Admittance) -> bool {
        if self.lock().admitted.get(&peer).is_some_and(|known| known.is_for_followers) {
            return true;
        }
        let session = self.charter.session;
        let hosts =
            control.members_and_established().chain([self.me]).filter(|host| self.may_host(control, host));
        let guest = || Some((shown.ticket, shown.followers_issuer(session, hosts, peer)?));
        let host = || {
            self.own
                .as_ref()
                .and_then(|own| Some((own.ticket, own.followers_issuer(session, [peer], self.me)?)))
        };
        let valid = guest().or_else(host).filter(|(ticket, _)| check_ticket(control, ticket, peer).is_ok());
        let mut inner = self.lock();
        if let Some((ticket, issuer)) = valid.filter(|_| inner.admitted.len() < MAX_ADMITTED) {
            inner
                .admitted
                .insert(peer, Presented { ticket, issuer, is_reusable: true, is_for_followers: true });
        }
        valid.is_some()
    }

    /// Whether a peer's invitations for followers hold. They end with its ban, or with its own right to read.
    fn may_host(&self, control: &ControlPage, host: &PeerKey) -> bool {
        let is_member = *host != self.me || control.has_part(host);
        let is_invited =
            || self.own.as_ref().is_some_and(|own| check_ticket(control, &own.ticket, self.me).is_ok());
        control.convicted.binary_search(host).is_err() && (is_member || is_invited())
    }

    /// The uses of this peer's single-use invitations since the last call.
    pub(crate) fn take_unannounced(&self) -> Vec<Redemption> {
        std::mem::take(&mut self.lock().unannounced)
    }

    /// All uses of this peer's single-use invitations that the chain does not record.
    pub(crate) fn redemptions(&self) -> Vec<Redemption> {
        let control = self.control();
        let own = self.book().and_then(|mut book| book.redeemed.remove(&self.me)).unwrap_or_default();
        let matters = |(ticket, _): &Redemption| {
            control.ticket_used_by(ticket).is_none() && !is_revoked(&control, self.me, *ticket)
        };
        own.into_iter().filter(matters).collect()
    }

    /// An issuer says who used one of its single-use invitations. That overrides what this peer saw.
    pub(crate) fn redemption_received(&self, issuer: PeerKey, (ticket, guest): Redemption) {
        if !may_invite(&self.charter, &self.control(), &issuer) {
            return;
        }
        let is_other = |peer: &PeerKey, presented: &Presented| {
            (presented.issuer, presented.ticket) == (issuer, ticket) && *peer != guest
        };
        self.lock().admitted.retain(|peer, presented| !is_other(peer, presented));
        if let Err(error) = InvitationBook::update(&self.folder, |book| redeem(book, issuer, (ticket, guest)))
        {
            tracing::warn!(%error, "cannot record the use of an invitation");
        }
    }

    /// Follows the chain: drops the peers whose invitations are no longer valid.
    pub(crate) fn follow(&self, control: &Control) {
        let mut inner = self.lock();
        inner.admitted.retain(|peer, Presented { ticket, issuer, is_for_followers, .. }| {
            let has_issuer = match is_for_followers {
                true => self.may_host(control, issuer),
                false => {
                    may_invite(&self.charter, control, issuer) || self.outlasts_issuer(control, peer, issuer)
                }
            };
            check_ticket(control, ticket, *peer).is_ok()
                && has_issuer
                && !is_revoked(control, *issuer, *ticket)
        });
        inner.control = control.clone();
    }

    /// Checks and stores this peer's revocation of a peer or ticket. `is_own` says that this peer is known to have signed the
    /// ticket, even if the invitation book does not list it.
    pub fn revoke(&self, key: PeerKey, is_own: bool) -> Result<(), RevokeError> {
        if self.is_revoked(key) {
            return Ok(());
        }
        check_revocation(&self.charter, &self.control(), self.me, key).map_err(RevokeError::Rules)?;
        InvitationBook::update(&self.folder, |book| {
            if !(self.is_administrator(&self.me) || is_own || book.has_issued(&key)) {
                return Err(RevokeError::NotOwn);
            }
            book.revoked.insert(key);
            Ok(())
        })?
    }

    /// Stops submitting a revocation, so that its ban can be lifted.
    pub fn forget_revocation(&self, key: PeerKey) -> Result<(), StoreError> {
        InvitationBook::update(&self.folder, |book| book.revoked.remove(&key)).map(drop)
    }

    /// Whether a block has revoked this peer, or this ticket of ours.
    pub fn is_revoked(&self, key: PeerKey) -> bool {
        is_revoked(&self.control(), self.me, key)
    }

    /// Whether `key` is that of a member, an admitted peer or an invitation, as far as this peer knows.
    pub fn knows(&self, key: PeerKey) -> bool {
        let is_admitted =
            self.lock().admitted.iter().any(|(peer, presented)| [*peer, presented.ticket].contains(&key));
        is_admitted || self.control().has_part(&key) || self.book().is_some_and(|book| book.has_issued(&key))
    }

    /// Whether `by` may revoke `key`, as far as this peer can tell. Under rules 5 a block may hold a delegate's revocation of any
    /// key that is not a member's, so voters decline to propose those that they know to be wrong.
    pub(crate) fn allows_revocation(&self, by: PeerKey, key: PeerKey) -> bool {
        if self.is_administrator(&by) {
            return true;
        }
        let is_ours = |book: InvitationBook| {
            book.issued.iter().any(|one| one.ticket == key || one.restrictions.key == Some(key))
        };
        let is_others = |(peer, presented): (&PeerKey, &Presented)| {
            *peer == key || (presented.ticket == key && presented.issuer != by)
        };
        !self.book().is_some_and(is_ours) && !self.lock().admitted.iter().any(is_others)
    }

    /// If `key` is a peer: the tickets with which its owner could come back under a new key, as far as this peer knows them.
    pub fn ways_back(&self, key: PeerKey) -> BTreeSet<PeerKey> {
        let (control, presented) = {
            let inner = self.lock();
            (inner.control.clone(), inner.admitted.get(&key).copied())
        };
        let Some(book) = self.book().filter(|_| presented.is_some() || control.has_part(&key)) else {
            return BTreeSet::new();
        };
        let used = presented.filter(|presented| presented.is_reusable).map(|presented| presented.ticket);
        let open = open_invitations(&book, &control, self.me);
        let reusable = open.iter().filter(|issued| issued.restrictions.grant().guest == Guest::Anybody);
        let withdrawn = book.withdrawn();
        reusable
            .map(|issued| issued.ticket)
            .chain(used)
            .filter(|ticket| !withdrawn.contains(ticket))
            .collect()
    }

    /// The [ways back](Self::ways_back) that end with this peer's removal: the invitation that it used, or all if that is not known.
    pub fn used_by(&self, key: PeerKey) -> BTreeSet<PeerKey> {
        let presented = self.lock().admitted.get(&key).map(|presented| presented.ticket);
        self.ways_back(key)
            .into_iter()
            .filter(|ticket| presented.is_none_or(|used| used == *ticket))
            .collect()
    }

    /// Submits stored revocations and expired invitations until blocks have them. Never returns.
    pub(crate) async fn submit_revocations(&self, commands: mpsc::WeakSender<Input>) {
        let mut tick = tokio::time::interval(RESUBMIT);
        loop {
            tick.tick().await;
            let Some(commands) = commands.upgrade() else { continue };
            for key in self.book().map(|book| book.withdrawn()).unwrap_or_default() {
                if !self.is_revoked(key) {
                    // An error means that the session has ended.
                    let _ = commands.send(Input::Revoke(key)).await;
                }
            }
        }
    }

    /// Whether a peer's invitation still holds, although the former owner who issued it is banned.
    fn outlasts_issuer(&self, control: &ControlPage, peer: &PeerKey, issuer: &PeerKey) -> bool {
        self.charter.features.recovery
            && control.is_established(peer)
            && self.charter.owners(control).any(|owner| owner == *issuer)
    }

    fn is_administrator(&self, peer: &PeerKey) -> bool {
        self.charter.administrator(&self.control()) == Some(*peer)
    }

    fn book(&self) -> Option<InvitationBook> {
        let book = InvitationBook::read(&self.folder);
        book.inspect_err(|error| tracing::warn!(%error, "cannot read the list of invitations")).ok()
    }

    fn control(&self) -> Control {
        self.lock().control.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The invitations of `issuer`, whose book this is, that the session would accept from a new peer.
pub fn open_invitations(book: &InvitationBook, control: &ControlPage, issuer: PeerKey) -> Vec<Issued> {
    let is_open = |Issued { ticket, restrictions, .. }: &&Issued| {
        let is_used = control.ticket_used_by(ticket).or(book.redeemed_by(&issuer, ticket)).is_some();
        !is_used && [*ticket].iter().chain(&restrictions.key).all(|key| !is_revoked(control, issuer, *key))
    };
    book.issued.iter().filter(is_open).copied().collect()
}

/// Records the use of a ticket, and returns whether there was room for it.
fn redeem(book: &mut InvitationBook, issuer: PeerKey, (ticket, guest): Redemption) -> bool {
    let used = book.redeemed.entry(issuer).or_default();
    let has_room = used.len() < MAX_ADMITTED || used.contains_key(&ticket);
    if has_room {
        used.insert(ticket, guest);
    }
    has_room
}
