//! Peer exchange: finds further members through those already connected.
//!
//! A new member knows only the peers in its invitation, which may leave. It therefore asks members for
//! addresses until it is connected to all voters and to eight other members, since votes travel directly between
//! voters. Known members are redialled at their last address. While none is connected, the invitation's
//! addresses are tried again. Joiners whose replies are stored are always dialled.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::agreed::limits;
use driftless_protocol::session::message::{Introduction, Message};
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;

use super::neighbourhood::Neighbourhood;
use super::replies::Reply;
use super::seed_addresses::SeedAddresses;
use crate::session::driver::Members;
use crate::session::node::router::Router;
use crate::store::SessionFolder;
use driftless_network::control::Control;

/// Target number of connected members, in addition to the voters.
const ENOUGH: usize = 8;
/// Interval between requests while below the target.
const EVERY: Duration = Duration::from_secs(5);
/// Ticks between retries of the invitation's addresses after `TRIES` failures, or while only non-members are
/// connected (this peer's chain may be behind).
const RARELY: usize = 6;
const TRIES: usize = 64;

/// Looks for other members of a running session.
pub(crate) struct PeerExchange {
    pub own: PeerKey,
    pub session: Hash,
    pub folder: SessionFolder,
    pub control: Control,
    pub router: Router,
    pub members: Arc<Members>,
    pub seed_addresses: SeedAddresses,
}

impl PeerExchange {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        let mut tick = tokio::time::interval(EVERY);
        let mut kept = BTreeSet::new();
        let mut tries = 0;
        for turn in 0_usize.. {
            tick.tick().await;
            self.keep_members(&mut kept);
            self.keep_replies().await;
            let connected = self.connected();
            let members: Vec<PeerKey> =
                connected.iter().copied().filter(|peer| self.members.knows(peer)).collect();
            if members.is_empty() {
                if connected.is_empty() && tries < TRIES || turn % RARELY == 0 {
                    tries += 1;
                    let met = || self.connected().iter().any(|peer| !connected.contains(peer));
                    self.seed_addresses.knock(met).await;
                }
                continue;
            }
            tries = 0;
            self.look_for_more(members[turn % members.len()], &connected).await;
        }
    }

    /// Asks a member for the voters that are not connected, and for other neighbours if there are too few.
    async fn look_for_more(&self, member: PeerKey, connected: &[PeerKey]) {
        let (members, voters) = self.members.members_and_voters();
        // Members rely on members only.
        let takes_any = self.members.has_swarm() && !members.contains(&self.own);
        let is_neighbour = |peer: &PeerKey| !voters.contains(peer) && (takes_any || members.contains(peer));
        let is_new = |peer: &PeerKey| *peer != self.own && !connected.contains(peer);
        let has_enough = connected.iter().filter(|peer| is_neighbour(peer)).count() >= ENOUGH;
        if !(if has_enough { &voters } else { &members }).iter().any(is_new) {
            return;
        }
        let introductions = self.ask(member).await;
        let new = || introductions.iter().filter(|introduction| is_new(&introduction.peer));
        let wanted = match has_enough {
            true => 0,
            false if self.members.has_swarm() || members.len() > limits::PEERS => ENOUGH,
            // In a small session, peers fetch each contribution from its author.
            false => limits::PEERS,
        };
        let neighbours = new().filter(|introduction| is_neighbour(&introduction.peer)).take(wanted);
        for introduction in new().filter(|introduction| voters.contains(&introduction.peer)).chain(neighbours)
        {
            self.meet(introduction, member);
        }
    }

    fn connected(&self) -> Vec<PeerKey> {
        self.router.connected().borrow().keys().copied().collect()
    }

    /// Keeps redialling members after a disconnect, and stops for former members. An owner may be unable to dial them itself.
    fn keep_members(&self, kept: &mut BTreeSet<PeerKey>) {
        for (peer, addresses) in self.router.addresses_from_here(&self.control) {
            if self.members.expects(&peer) && !addresses.is_empty() {
                self.control.keep(peer, addresses);
                kept.insert(peer);
            }
        }
        kept.retain(|peer| {
            let stays = self.members.expects(peer);
            if !stays {
                self.control.forget(*peer);
            }
            stays
        });
    }

    /// Dials the joiners whose replies `driftless accept` has stored, whether or not they are members at present.
    async fn keep_replies(&self) {
        let folder = self.folder.clone();
        for reply in tokio::task::spawn_blocking(move || Reply::stored(&folder)).await.unwrap_or_default() {
            self.control.keep(reply.key, reply.addresses());
        }
    }

    async fn ask(&self, member: PeerKey) -> Vec<Introduction> {
        let reply = self.control.request(self.session, member, Message::GetPeers.to_bytes()).await;
        match reply.ok().and_then(|bytes| Message::from_reply_bytes(&bytes).ok()) {
            Some(Message::Peers(peers)) => peers,
            _ => Vec::new(),
        }
    }

    fn meet(&self, introduction: &Introduction, by: PeerKey) {
        let parsed = introduction.addresses.iter().filter_map(|text| text.parse::<Multiaddr>().ok());
        let near = Neighbourhood::new(&self.control, self.router.seen(&by));
        let addresses = near.of(parsed.collect());
        if !self.members.knows(&introduction.peer) {
            // Nothing tells when a follower has left for good, so it is not redialled.
            addresses.into_iter().for_each(|address| self.control.dial(address, Some(introduction.peer)));
        } else if !addresses.is_empty() {
            self.control.keep(introduction.peer, addresses);
        }
    }
}
