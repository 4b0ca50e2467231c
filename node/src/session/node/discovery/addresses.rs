//! Where a node can be reached, and where it reaches others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::PeerKey;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use super::bootstraps::Bootstrap;
use super::entrances::Entrances;
use super::forwarding::Forwarding;
use super::listen;
use crate::blobs::DataPlane;
use crate::control::{RELAYS, ip_of, is_relayed, key_of, to_relay};
use crate::session::node::{Inner, Node, Reach};

/// How long entering the network may take before everything else begins.
const ENTER: Duration = Duration::from_secs(5);

impl Node {
    /// Enters the network at these places, each with its addresses, and stays connected with whoever answers
    /// there: who cannot be dialled is reached through them. Returns once that is so, or after a few seconds.
    pub async fn enter(&self, places: Vec<Vec<Multiaddr>>) {
        if places.is_empty() {
            return;
        }
        let Inner { control, router, .. } = &*self.inner;
        let mut relays = router.relays();
        let wanted = places.len().min(RELAYS);
        for addresses in places {
            let entrances = Entrances { control: control.clone(), addresses };
            tokio::spawn(Bootstrap { entrances, router: router.clone() }.keep());
        }
        let _ = tokio::time::timeout(ENTER, relays.wait_for(|relays| relays.len() >= wanted)).await;
    }

    /// From now on a home router is asked to let others in, if there is one.
    pub fn ask_router(&self) {
        let Inner { control, router, data_ports, .. } = &*self.inner;
        let (control, router, data) = (control.clone(), router.clone(), data_ports.taken());
        tokio::spawn(Forwarding { control, router, data }.keep());
    }

    /// Where the control plane listens, what reaches farthest first, QUIC before TCP.
    pub fn listen_addresses(&self) -> Vec<Multiaddr> {
        let mut addresses = self.inner.control.listen_addresses();
        let is_tcp = |address: &Multiaddr| address.iter().any(|part| matches!(part, Protocol::Tcp(_)));
        addresses.sort_by_cached_key(|address| (Reach::of(address), is_tcp(address), address.to_string()));
        addresses
    }

    /// Keeps connections with the peers whose keys are known, each at all of its addresses, and with those who lead to them:
    /// one may have what the others cannot send from behind their routers. Returns the addresses where somebody is expected
    /// whose key is not.
    pub(crate) fn keep(&self, peers: &[(Option<PeerKey>, Multiaddr)]) -> Entrances {
        let mut known: BTreeMap<PeerKey, Vec<Multiaddr>> = BTreeMap::new();
        let mut unknown = Vec::new();
        let leading = peers.iter().filter(|(_, address)| is_relayed(address));
        let leading: Vec<_> = leading.map(|(_, address)| (None, to_relay(address))).collect();
        for (key, address) in peers.iter().chain(&leading) {
            // Of a relayed address the relay's key is further to the front.
            let named = match address.iter().last() {
                Some(Protocol::P2p(peer)) => key_of(&peer),
                _ => None,
            };
            match key.or(named) {
                Some(peer) => known.entry(peer).or_default().push(address.clone()),
                None => unknown.push(address.clone()),
            }
        }
        known.remove(&self.key());
        for (peer, addresses) in known {
            self.inner.control.keep(peer, addresses);
        }
        Entrances { control: self.inner.control.clone(), addresses: unknown }
    }

    /// Tells where others dial this peer's data plane: at the control plane's addresses, and where others see
    /// it, with its own port.
    pub(crate) fn data_addresses(&self, plane: &DataPlane) -> Arc<dyn Fn() -> Vec<String> + Send + Sync> {
        let (advertise, control) = (self.inner.advertise.clone(), self.inner.control.clone());
        let router = self.inner.router.clone();
        let Ok(local) = plane.local_addr() else { return Arc::new(Vec::new) };
        Arc::new(move || {
            let listening = listen::for_others(control.listen_addresses());
            let all = advertise.iter().chain(&listening).filter_map(ip_of);
            let mut addresses: Vec<String> = Vec::new();
            for ip in all.chain(router.observed()) {
                let usable = local.ip().is_unspecified() || local.ip() == ip;
                let text = SocketAddr::new(ip, local.port()).to_string();
                if usable && !addresses.contains(&text) {
                    addresses.push(text);
                }
            }
            if addresses.is_empty() {
                addresses.push(local.to_string());
            }
            addresses.truncate(driftless_protocol::agreed::limits::ADDRESSES);
            addresses
        })
    }

    /// Where others can dial this node: what only this machine can use is left out, unless it is all there is.
    pub(crate) fn addresses_for_others(&self) -> Vec<Multiaddr> {
        let mut addresses = self.inner.advertise.clone();
        addresses
            .extend(self.listen_addresses().into_iter().filter(|own| !self.inner.advertise.contains(own)));
        listen::for_others(addresses)
    }
}
