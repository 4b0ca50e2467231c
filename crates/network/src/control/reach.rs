//! Helpers that classify and rewrite multiaddresses: public, private, loopback or relayed.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};

/// From how far away an address can be dialled; nearest last, so that sorting puts the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reach {
    /// Public, as far as the address shows.
    World,
    /// The local network.
    Network,
    /// This machine. A link-local IPv6 address is of no use without the interface, whose name other
    /// machines do not know.
    Machine,
}

impl Reach {
    /// What an address says; a name may be anywhere.
    pub fn of(address: &Multiaddr) -> Reach {
        let near = match address.iter().next() {
            Some(Protocol::Ip4(ip)) if ip.is_loopback() => Some(Reach::Machine),
            Some(Protocol::Ip6(ip)) if ip.is_loopback() || ip.is_unicast_link_local() => Some(Reach::Machine),
            Some(Protocol::Ip4(ip)) => (is_private(ip)).then_some(Reach::Network),
            Some(Protocol::Ip6(ip)) => ip.is_unique_local().then_some(Reach::Network),
            _ => None,
        };
        near.unwrap_or(Reach::World)
    }
}

/// Whether an address leads through a relay, whose own is at its beginning.
pub fn is_relayed(address: &Multiaddr) -> bool {
    address.iter().any(|part| part == Protocol::P2pCircuit)
}

/// The relay's own address in one that leads through it.
pub fn to_relay(address: &Multiaddr) -> Multiaddr {
    address.iter().take_while(|part| *part != Protocol::P2pCircuit).collect()
}

/// The IP address in a multiaddress. For a relayed one, this is the relay's.
pub fn ip_of(address: &Multiaddr) -> Option<IpAddr> {
    if is_relayed(address) {
        return None;
    }
    address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(IpAddr::V4(ip)),
        Protocol::Ip6(ip) => Some(IpAddr::V6(ip)),
        _ => None,
    })
}

/// QUIC and TCP on one port.
pub fn both(socket: SocketAddr) -> Vec<Multiaddr> {
    let ip = || match socket.ip() {
        IpAddr::V4(ip) => Multiaddr::from(ip),
        IpAddr::V6(ip) => Multiaddr::from(ip),
    };
    let port = socket.port();
    vec![ip().with(Protocol::Udp(port)).with(Protocol::QuicV1), ip().with(Protocol::Tcp(port))]
}

/// The addresses at which to dial a peer: its announced ones at the IP address where it was `seen`
/// first, then as announced.
pub fn heard(said: Vec<Multiaddr>, seen: Option<IpAddr>) -> Vec<Multiaddr> {
    let direct = said.iter().filter(|address| !is_relayed(address));
    let there: Vec<Multiaddr> = direct.filter_map(|address| with_ip(address, seen?)).collect();
    let usable =
        |address: &Multiaddr| is_relayed(address) || ip_of(address).is_some_and(|ip| !ip.is_unspecified());
    let mut addresses = Vec::new();
    for address in there.into_iter().chain(said.into_iter().filter(usable)) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    addresses
}

/// `address` at the IP address of `other`, if that is of the same kind.
pub(crate) fn with_ip_of(address: &Multiaddr, other: &Multiaddr) -> Option<Multiaddr> {
    with_ip(address, ip_of(other)?)
}

/// The same address at another IP address of the same kind.
fn with_ip(address: &Multiaddr, ip: IpAddr) -> Option<Multiaddr> {
    let mut parts = address.iter();
    let first = match (parts.next()?, ip) {
        (Protocol::Ip4(_), IpAddr::V4(ip)) => Protocol::Ip4(ip),
        (Protocol::Ip6(_), IpAddr::V6(ip)) => Protocol::Ip6(ip),
        _ => return None,
    };
    Some(std::iter::once(first).chain(parts).collect())
}

/// The relay that a relayed address leads through.
pub fn relay_of(address: &Multiaddr) -> Option<PeerId> {
    let relay = address.iter().find_map(|part| match part {
        Protocol::P2p(peer) => Some(peer),
        _ => None,
    });
    relay.filter(|_| is_relayed(address))
}

/// RFC 1918, link-local, and RFC 6598's shared space for carrier-grade NAT.
fn is_private(ip: Ipv4Addr) -> bool {
    let [a, b, ..] = ip.octets();
    ip.is_private() || ip.is_link_local() || (a == 100 && (64..128).contains(&b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_classified_by_their_reach() {
        let of = |text: &str| Reach::of(&text.parse().unwrap());
        for near in ["/ip4/127.0.0.1/tcp/1", "/ip6/::1/tcp/1", "/ip6/fe80::1/tcp/1"] {
            assert_eq!(of(near), Reach::Machine, "{near}");
        }
        let homes = ["10.1.2.3", "172.31.0.1", "192.168.0.9", "169.254.1.1", "100.64.0.1", "100.127.255.1"];
        for home in homes {
            assert_eq!(of(&format!("/ip4/{home}/tcp/1")), Reach::Network, "{home}");
        }
        assert_eq!(of("/ip6/fd00::1/tcp/1"), Reach::Network);
        let far = ["/ip4/172.32.0.1/tcp/1", "/ip4/100.128.0.1/tcp/1", "/ip6/2001:db9::1/tcp/1"];
        for far in far.into_iter().chain(["/dns/example.org/tcp/1"]) {
            assert_eq!(of(far), Reach::World, "{far}");
        }
        assert!(Reach::World < Reach::Network && Reach::Network < Reach::Machine);
    }
}
