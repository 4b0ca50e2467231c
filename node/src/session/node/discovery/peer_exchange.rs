//! Peer exchange: finds further members through those already connected.
//!
//! A new member knows only the peers in its invitation, which may leave. It therefore asks members for
//! addresses until it is connected to eight members and to all voters, since votes travel directly between
//! voters. Known members are redialled at their last address. While none is connected, the invitation's
//! addresses are tried again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::session::message::{Introduction, Message};
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;

use super::neighbourhood::Neighbourhood;
use super::seed_addresses::SeedAddresses;
use crate::control::Control;
use crate::session::driver::Members;
use crate::session::node::router::Router;

/// Target number of connected members, in addition to the voters.
const ENOUGH: usize = 8;
/// Addresses of one peer that are dialled.
const ADDRESSES: usize = 4;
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
    pub control: Control,
    pub router: Router,
    pub members: Arc<Members>,
    pub seed_addresses: SeedAddresses,
}

impl PeerExchange {
    /// Runs until it is dropped.
    pub async fn run(&self) {
        let mut tick = tokio::time::interval(EVERY);
        let mut kept = BTreeSet::new();
        let mut tries = 0;
        for turn in 0_usize.. {
            tick.tick().await;
            self.keep_members(&mut kept);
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
            let missing = self.missing(&connected);
            if missing.is_empty() {
                continue;
            }
            let member = members[turn % members.len()];
            for introduction in self.ask(member).await {
                if missing.contains(&introduction.peer) {
                    self.meet(&introduction, member);
                }
            }
        }
    }

    fn connected(&self) -> Vec<PeerKey> {
        self.router.connected().borrow().keys().copied().collect()
    }

    /// Keeps redialling members after a disconnect, and stops for former members.
    fn keep_members(&self, kept: &mut BTreeSet<PeerKey>) {
        for (peer, addresses) in self.router.addresses_from_here(&self.control) {
            if self.members.knows(&peer) && !addresses.is_empty() {
                self.control.keep(peer, addresses);
                kept.insert(peer);
            }
        }
        kept.retain(|peer| {
            let stays = self.members.knows(peer);
            if !stays {
                self.control.forget(*peer);
            }
            stays
        });
    }

    /// Voters that are not connected, and all members if too few are.
    fn missing(&self, connected: &[PeerKey]) -> BTreeSet<PeerKey> {
        let (members, voters) = self.members.members_and_voters();
        let here = connected.iter().filter(|peer| members.contains(*peer)).count();
        let wanted = if here < ENOUGH { members } else { voters };
        wanted.into_iter().filter(|peer| *peer != self.own && !connected.contains(peer)).collect()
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
        let addresses = near.of(parsed.take(ADDRESSES).collect());
        if !addresses.is_empty() {
            self.control.keep(introduction.peer, addresses);
        }
    }
}
