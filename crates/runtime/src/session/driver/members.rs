//! Tracks membership for the data plane, and limits the blobs that each member may push.
//!
//! Members and voters may push a few blobs at a time, each with the length of a contribution. Selected
//! contributors have their own quota. The others, who may know of a block that has not arrived here yet,
//! share a quarter of it. Pushed blobs that no block references are deleted later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use driftless_protocol::agreed::block::{Admittance, Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::State;
use driftless_protocol::{Hash, PeerKey};

use crate::session::admissions::Admissions;
use crate::session::readers::Readers;

/// Shared between the driver, which knows the state, and the data plane, which asks.
#[derive(Debug)]
pub(crate) struct Members {
    /// Lengths of the session's contributions.
    lengths: BTreeSet<u64>,
    streams: usize,
    /// Maximum number of contributors selected per slot.
    contributors: usize,
    /// Whether peers without a seat download results from each other.
    has_swarm: bool,
    /// Whether every peer needs an invitation that is still valid.
    checks_invitations: bool,
    /// Present if it does not, and the session is not public.
    readers: Option<Readers>,
    /// Present if the session has revocations.
    admissions: Option<Arc<Admissions>>,
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    height: Height,
    /// Members and voters at that height.
    known: BTreeSet<PeerKey>,
    voters: BTreeSet<PeerKey>,
    owner: Option<PeerKey>,
    /// The contributors selected for the open slots.
    selected: BTreeSet<PeerKey>,
    /// Recently accepted blobs. At most [`Members::most`] per known key.
    taken: BTreeMap<PeerKey, Vec<Taken>>,
}

#[derive(Debug)]
struct Taken {
    root: Hash,
    /// Our height then.
    at: Height,
    /// Whether its sender was selected.
    selected: bool,
}

impl Members {
    /// Starts with the members and voters of `state`, the state after block `head`.
    pub(crate) fn new(
        charter: &Arc<Charter>,
        state: &State,
        head: Hash,
        admissions: Option<Arc<Admissions>>,
    ) -> Members {
        let method = &charter.manifest.method;
        // A method may use one blob length for a member's first contribution and another for later ones.
        let fast = charter.manifest.fast_rounds.map(|fast| fast.update);
        let codecs = [
            method.codec(),
            method.codec_after(0),
            fast,
            charter.manifest.exact_codec(charter.lengths.len() - 1),
        ]
        .into_iter()
        .flatten();
        let lengths = charter.lengths.iter();
        let lengths = lengths.flat_map(|values| codecs.clone().map(|codec| codec.encoded_len(*values)));
        let lengths = lengths.map(|bytes| bytes + charter.manifest.wide_bytes()).collect();
        let contributors = usize::from(charter.manifest.max_contributors);
        let selected = selected(state, head, contributors);
        let owner = charter.owner(&state.control);
        let inner = Inner { known: known(state), voters: voters(state), owner, selected, ..Inner::default() };
        Members {
            lengths,
            streams: charter.lengths.len(),
            contributors,
            has_swarm: charter.manifest.combine.encoding().is_some(),
            checks_invitations: charter.features.revokes_reading(),
            readers: Readers::new(charter),
            admissions,
            inner: Mutex::new(inner),
        }
    }

    /// Blobs that one key may push within `streams` blocks. In that time an honest peer contributes to each
    /// slot that was open and each that opened.
    fn most(&self) -> usize {
        2 * self.streams + 2
    }

    /// Decides whether to accept a blob from this peer, and counts it if so.
    pub(crate) fn take(&self, from: &PeerKey, root: &Hash, length: u64) -> bool {
        let mut inner = self.lock();
        if !self.lengths.contains(&length) || !inner.known.contains(from) {
            return false;
        }
        let (at, selected) = (inner.height, inner.selected.contains(from));
        let others = inner.taken.values().flatten().filter(|taken| !taken.selected).count();
        let taken = inner.taken.entry(*from).or_default();
        if taken.iter().any(|known| known.root == *root) {
            return true;
        }
        let room = selected || others < (self.contributors * self.most()).div_ceil(4);
        let room = room && taken.len() < self.most();
        if room {
            taken.push(Taken { root: *root, at, selected });
        }
        room
    }

    /// Whether this peer may receive the session's messages and blobs.
    pub(crate) fn hears(&self, peer: &PeerKey) -> bool {
        self.knows(peer)
            || match &self.readers {
                Some(readers) => readers.includes(peer),
                None => self.admissions().is_none_or(|admissions| admissions.includes(peer)),
            }
    }

    /// Whether peers without a seat, followers included, download results from each other.
    pub(crate) fn has_swarm(&self) -> bool {
        self.has_swarm
    }

    /// Whether non-members are refused unless their invitation is still valid.
    pub(crate) fn checks_invitations(&self) -> bool {
        self.checks_invitations
    }

    /// Who is admitted, if the session checks invitations.
    pub(crate) fn admissions(&self) -> Option<&Arc<Admissions>> {
        self.admissions.as_ref().filter(|_| self.checks_invitations)
    }

    /// Checks a peer's invitation, and returns whether it is valid.
    pub(crate) fn invite(&self, peer: PeerKey, shown: &Admittance, control: &ControlPage) -> bool {
        match &self.readers {
            Some(readers) => readers.admit(peer, shown, control),
            None => self.admissions().is_none_or(|admissions| admissions.admit(peer, shown)),
        }
    }

    /// Frees a disconnected reader's place if it is needed.
    pub(crate) fn disconnected(&self, peer: &PeerKey) {
        self.readers.iter().for_each(|readers| readers.disconnected(peer));
    }

    /// Whether this peer is a member or a voter.
    pub(crate) fn knows(&self, peer: &PeerKey) -> bool {
        self.lock().known.contains(peer)
    }

    /// Whether this peer is a member, a voter or the owner, who stays that when it is removed for its absence.
    pub(crate) fn expects(&self, peer: &PeerKey) -> bool {
        self.knows(peer) || self.lock().owner == Some(*peer)
    }

    /// All members, and the voters among them.
    pub(crate) fn members_and_voters(&self) -> (BTreeSet<PeerKey>, BTreeSet<PeerKey>) {
        let inner = self.lock();
        (inner.known.clone(), inner.voters.clone())
    }

    /// Updates the membership if the head has moved.
    pub(crate) fn follow(&self, state: &State, head: impl FnOnce() -> Hash) {
        let height = state.control.height;
        let mut inner = self.lock();
        if inner.height == height {
            return;
        }
        (inner.height, inner.known, inner.voters) = (height, known(state), voters(state));
        inner.selected = selected(state, head(), self.contributors);
        let mut owners = state.control.changes().iter().filter_map(|(_, change)| match change {
            Change::Owner(key) => Some(*key),
            _ => None,
        });
        inner.owner = owners.next_back().or(inner.owner);
        if let Some(admissions) = &self.admissions {
            admissions.follow(&state.control);
        }
        let Inner { known, taken, .. } = &mut *inner;
        taken.retain(|peer, blobs| {
            blobs.retain(|taken| taken.at + self.streams as u64 > height);
            known.contains(peer) && !blobs.is_empty()
        });
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn voters(state: &State) -> BTreeSet<PeerKey> {
    state.control.seats.iter().copied().collect()
}

fn selected(state: &State, head: Hash, maximum: usize) -> BTreeSet<PeerKey> {
    let control = &state.control;
    control.draws.iter().flat_map(|draw| control.drawn(draw.ordinal, head, maximum)).collect()
}

fn known(state: &State) -> BTreeSet<PeerKey> {
    let members = state.control.members.iter().map(|member| member.key);
    members.chain(state.control.seats.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::agreed::membership::LeaseRules;
    use driftless_protocol::basics::identity::Signer;

    fn state(height: Height, seats: Vec<PeerKey>) -> State {
        let mut control =
            ControlPage::genesis(2, seats, LeaseRules { target: 0, max_lag: 4, window: 1, batch: 1 });
        control.height = height;
        State { control: control.into(), arrays: Vec::new(), estimates: Default::default() }
    }

    const HEAD: Hash = Hash([0; 32]);

    fn keys<const N: usize>() -> [PeerKey; N] {
        std::array::from_fn(|seed| Signer::from_seed([seed as u8 + 1; 32]).key())
    }

    fn members_of(contributors: usize, selected: &[PeerKey], state: &State) -> Members {
        let selected = selected.iter().copied().collect();
        let inner = Inner { known: known(state), selected, ..Inner::default() };
        Members {
            checks_invitations: false,
            readers: None,
            admissions: None,
            has_swarm: false,
            lengths: [100, 40].into(),
            streams: 2,
            contributors,
            inner: Mutex::new(inner),
        }
    }

    fn root(number: u8) -> Hash {
        Hash([number; 32])
    }

    #[test]
    fn only_known_keys_push_only_contributions_and_only_a_handful() {
        let [voter, non_member] = keys();
        let members = members_of(4, &[voter], &state(0, vec![voter]));
        assert!(!members.take(&non_member, &root(0), 100));
        assert!(!members.take(&voter, &root(0), 101));
        for number in 0..6 {
            assert!(members.take(&voter, &root(number), 100), "{number}");
        }
        assert!(!members.take(&voter, &root(6), 40), "the seventh is too much");
        assert!(members.take(&voter, &root(3), 100), "another try of one that was let in");
        members.follow(&state(1, vec![voter]), || HEAD);
        assert!(!members.take(&voter, &root(6), 40));
        members.follow(&state(2, vec![voter]), || HEAD);
        assert!(members.take(&voter, &root(6), 40), "two blocks later there is room again");
        members.follow(&state(3, vec![non_member]), || HEAD);
        assert!(!members.take(&voter, &root(7), 40) && members.take(&non_member, &root(7), 40));
        assert_eq!(members.lock().taken.len(), 1, "a former member is forgotten");
    }

    #[test]
    fn unselected_members_share_a_quarter_and_take_nothing_from_the_selected() {
        let members: [PeerKey; 5] = keys();
        let [selected, others @ ..] = members;
        // Two contributors make twelve blobs at most in that time.
        let members = members_of(2, &[selected], &state(0, members.to_vec()));
        let taken = others.iter().zip(0..).filter(|(key, number)| members.take(key, &root(*number), 100));
        assert_eq!(taken.count(), 3);
        assert!(members.take(&selected, &root(9), 100));
    }
}
