//! Collects what a node knows about the ways in which others can reach it.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::sync::PoisonError;
use std::time::Duration;

use futures::future::OptionFuture;
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::forwarding::{Forwarding, RouterAnswer, Task, When};
use super::listen::{self, Reach};
use super::stun::{Nat, StunServer};
use crate::session::node::{Inner, Node};
use driftless_network::control::{ip_of, is_relayed};

/// How long a command waits for a slow router. The node goes on asking after that.
const ROUTER: Duration = Duration::from_secs(15);

/// A node's addresses, by how it has learned them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Exposure {
    /// All that it gives to others.
    pub addresses: Vec<Multiaddr>,
    /// The first public address of `--advertise`.
    pub advertised: Option<Multiaddr>,
    /// The public addresses of its own interfaces.
    pub interfaces: Vec<IpAddr>,
    pub router: RouterAnswer,
    /// The reason, if a router has refused to open the ports.
    #[serde(default)]
    pub refusal: Option<String>,
    pub nat: Nat,
    /// Where its connected peers are.
    pub peers: Vec<IpAddr>,
}

impl Exposure {
    pub fn has_ipv6(&self) -> bool {
        self.interfaces.iter().any(IpAddr::is_ipv6)
    }

    pub fn public_ipv4(&self) -> Option<IpAddr> {
        self.interfaces.iter().copied().find(IpAddr::is_ipv4)
    }

    /// Whether it has an address that a mesh VPN may have given it.
    pub fn may_have_vpn(&self) -> bool {
        self.addresses.iter().filter_map(ip_of).any(listen::is_shared)
    }

    pub fn has_relay(&self) -> bool {
        self.addresses.iter().any(|address| is_relayed(address) && Reach::of(address) == Reach::World)
    }

    /// Whether it expects that any peer can dial it.
    pub fn is_open(&self) -> bool {
        self.router.is_open() || self.advertised.is_some() || self.public_ipv4().is_some()
    }

    /// The widest reach of its addresses, if it has any.
    pub fn widest(&self) -> Option<Reach> {
        self.addresses.iter().map(Reach::of).min()
    }
}

impl Node {
    /// Asks the home router, if there is one, to forward this peer's ports. A change of `when` removes the present mappings first.
    pub async fn ask_router(&self, when: When) {
        let other = self
            .inner
            .forwarding
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take_if(|task| task.when != when);
        if let Some(task) = other {
            task.stop().await;
        }
        let Inner { control, router, data_ports, seed, forwarding, .. } = &*self.inner;
        let mut task = forwarding.lock().unwrap_or_else(PoisonError::into_inner);
        task.get_or_insert_with(|| {
            Forwarding::start(control.clone(), router.clone(), data_ports, seed, when)
        });
    }

    /// Stops asking the router, and removes the mappings that it has made.
    pub async fn remove_port_mappings(&self) {
        let task = self.inner.forwarding.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            task.stop().await;
        }
    }

    pub fn router_answer(&self) -> RouterAnswer {
        self.with_forwarding(|task| *task.answer.borrow()).unwrap_or_default()
    }

    /// Whether any peer can dial this one. That some peer has done so proves nothing, since it may have punched a hole.
    pub(crate) fn has_open_port(&self) -> bool {
        self.router_answer().is_open()
            || self.inner.advertise.iter().any(|address| Reach::of(address) == Reach::World)
            || listen::default_route_sources().into_iter().any(|ip| ip.is_ipv4() && listen::is_public(ip))
    }

    /// Whether its peers see it at different ports, so that no third one can punch a hole to it.
    pub(crate) fn has_changing_ports(&self) -> bool {
        let is_outer = |address: &&Multiaddr| {
            !listen::is_tcp(address) && ip_of(address).is_some_and(|ip| ip.is_ipv4() && listen::is_public(ip))
        };
        let observed = self.inner.router.observed_addresses();
        observed.iter().filter(is_outer).filter_map(listen::port_of).collect::<BTreeSet<u16>>().len() > 1
    }

    fn with_forwarding<T>(&self, read: impl FnOnce(&Task) -> T) -> Option<T> {
        self.inner.forwarding.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(read)
    }

    /// Waits a limited time for the router and the STUN server. Later invitations have the addresses that they report.
    pub async fn exposure(&self, stun: Option<StunServer>) -> Exposure {
        let router = tokio::time::timeout(ROUTER, OptionFuture::from(self.with_forwarding(Task::refresh)));
        let (_, nat) = tokio::join!(router, self.ask_stun(stun));
        let own = self.listen_addresses().into_iter().filter_map(|address| ip_of(&address));
        let source = listen::default_route_sources().into_iter().find(IpAddr::is_ipv4);
        Exposure {
            addresses: self.addresses_for_others(),
            advertised: self
                .inner
                .advertise
                .iter()
                .find(|address| Reach::of(address) == Reach::World)
                .cloned(),
            interfaces: public_interfaces(own.filter(|ip| is_own(*ip)), source),
            router: self.router_answer(),
            refusal: self.with_forwarding(|task| task.refusal.borrow().clone()).flatten(),
            nat,
            peers: self.inner.router.connected().borrow().values().filter_map(|seen| seen.address).collect(),
        }
    }

    /// Asks and remembers what a STUN server sees, and keeps an outer port that has another number.
    async fn ask_stun(&self, server: Option<StunServer>) -> Nat {
        let port = self.quic_over_ipv4().as_ref().and_then(listen::port_of);
        let nat = OptionFuture::from(server.clone().map(|server| server.ask(port))).await.unwrap_or_default();
        let keeping = server.zip(port).filter(|_| matches!(nat, Nat::OtherPort(_)));
        let mut keeper = JoinSet::new();
        keeper.extend(keeping.map(|(server, port)| server.keep_port(port)));
        *self.inner.nat.lock().unwrap_or_else(PoisonError::into_inner) = (nat, keeper);
        nat
    }

    /// The machine's own address at which the control plane listens for QUIC over IPv4.
    fn quic_over_ipv4(&self) -> Option<Multiaddr> {
        let is_usable = |ip: IpAddr| ip.is_ipv4() && !ip.is_loopback() && is_own(ip);
        let mut listening = self.listen_addresses().into_iter().filter(|address| !is_relayed(address));
        listening.find(|address| !listen::is_tcp(address) && ip_of(address).is_some_and(is_usable))
    }

    /// The QUIC address that follows from the STUN server's answer. It has no port if the NAT changes ports, which tells a
    /// joiner that dialling is useless.
    pub(super) fn stun_address(&self) -> Option<Multiaddr> {
        let quic = self.quic_over_ipv4()?;
        let nat = self.inner.nat.lock().unwrap_or_else(PoisonError::into_inner).0;
        match nat {
            // The node's packets may leave by another port than the one that the router has opened.
            _ if self.router_answer().is_open() => None,
            Nat::KeepsPorts(ip) => quic.replace(0, |_| Some(ip.into())),
            Nat::OtherPort(outer) => listen::moved_to(&quic, outer),
            Nat::ChangesPorts(ip) if Reach::of(&quic) != Reach::World => Some(ip.into()),
            _ => None,
        }
    }
}

/// The control plane also lists addresses at which peers have seen it. Only this machine's own can be bound.
fn is_own(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

/// The public ones of the machine's addresses. Some VPNs give their adapters public IPv4 addresses, to which the internet has no
/// route, so only the default route's `source` counts.
fn public_interfaces(own: impl Iterator<Item = IpAddr>, source: Option<IpAddr>) -> Vec<IpAddr> {
    own.filter(|ip| listen::is_public(*ip) && (ip.is_ipv6() || source.is_none_or(|source| source == *ip)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_adapter_of_a_vpn_or_proxy_is_no_public_address() {
        let [home, vpn, proxy, ipv6] =
            ["192.168.1.2", "26.10.20.30", "198.18.0.1", "2a00::2"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let public = |source| public_interfaces([home, vpn, proxy, ipv6].into_iter(), Some(source));
        assert_eq!([public(home), public(proxy), public(vpn)], [vec![ipv6], vec![ipv6], vec![vpn, ipv6]]);
    }
}
