//! Where a node listens, and which of its addresses it gives to others.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};

pub use driftless_network::control::Reach;
use driftless_network::control::{ip_of, is_relayed, relay_of};

/// Where a node listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    /// At this address (all interfaces if unspecified), on a port that is chosen once and stored in the
    /// folder, so that invitations survive a restart.
    Kept(IpAddr),
    /// At explicitly given addresses.
    At {
        /// The control plane.
        control: Vec<Multiaddr>,
        /// The data planes: this port is the first session's, later ones take the next.
        data: SocketAddr,
    },
}

/// The default: all interfaces, on the stored port.
pub const EVERYWHERE: Listen = Listen::Kept(IpAddr::V4(Ipv4Addr::UNSPECIFIED));

/// The addresses to bind for both planes, with those of IPv6 added where the machine has it.
pub(super) fn to_bind(control: Vec<Multiaddr>, data: SocketAddr) -> (Vec<Multiaddr>, SocketAddr) {
    if has_ipv6() { everywhere_on_both_families(control, data) } else { (control, data) }
}

/// Makes the IPv4 wildcard address cover IPv6 as well.
fn everywhere_on_both_families(
    mut control: Vec<Multiaddr>,
    mut data: SocketAddr,
) -> (Vec<Multiaddr>, SocketAddr) {
    let everywhere = Protocol::Ip4(Ipv4Addr::UNSPECIFIED);
    let twin = |address: &Multiaddr| {
        let twin = address.replace(0, |_| Some(Protocol::Ip6(Ipv6Addr::UNSPECIFIED)))?;
        (address.iter().next() == Some(everywhere.clone())).then_some(twin)
    };
    let twins: Vec<Multiaddr> = control.iter().filter_map(twin).collect();
    control.extend(twins.into_iter().filter(|twin| !control.contains(twin)).collect::<Vec<_>>());
    if data.ip() == IpAddr::V4(Ipv4Addr::UNSPECIFIED) {
        // One socket for both: see `blobs::socket`.
        data.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    (control, data)
}

/// Whether this machine supports IPv6.
fn has_ipv6() -> bool {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// Whether an address uses TCP.
pub(super) fn is_tcp(address: &Multiaddr) -> bool {
    address.iter().any(|part| matches!(part, Protocol::Tcp(_)))
}

/// The port of an address, for either transport.
pub(super) fn port_of(address: &Multiaddr) -> Option<u16> {
    address.iter().find_map(|part| match part {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(port),
        _ => None,
    })
}

/// An address with the same transport at the outer address of a NAT.
pub(super) fn moved_to(address: &Multiaddr, outer: SocketAddr) -> Option<Multiaddr> {
    let port = if is_tcp(address) { Protocol::Tcp(outer.port()) } else { Protocol::Udp(outer.port()) };
    address.replace(0, |_| Some(outer.ip().into()))?.replace(1, |_| Some(port))
}

/// False for a bare IP address, which stands for a NAT that changes ports.
pub fn has_port(address: &Multiaddr) -> bool {
    ip_of(address).is_none_or(|ip| *address != Multiaddr::from(ip))
}

/// Whether the internet routes to an address. A router without a link reports 0.0.0.0, and DS-Lite uses 192.0.0.0/29 (RFC 7335).
/// Proxies take 198.18.0.0/15, which is for benchmarks (RFC 2544).
pub(crate) fn is_public(ip: IpAddr) -> bool {
    let is_reserved =
        matches!(ip, IpAddr::V4(ip) if matches!(ip.octets(), [192, 0, 0, _] | [198, 18 | 19, ..]));
    Reach::of(&ip.into()) == Reach::World && !ip.is_unspecified() && !is_reserved
}

/// Sorts this node's addresses, the most useful to others first.
pub(super) fn by_usefulness(addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
    sorted(addresses, &default_route_sources())
}

/// Widest reach first; then the default route's address, and bridges last; then QUIC before TCP.
fn sorted(mut addresses: Vec<Multiaddr>, default_route: &[IpAddr]) -> Vec<Multiaddr> {
    addresses.sort_by_cached_key(|address| {
        let ip = ip_of(address);
        let elsewhere = !ip.is_some_and(|ip| default_route.contains(&ip));
        let kind = (Reach::of(address), is_relayed(address), elsewhere, ip.is_some_and(is_like_a_bridge));
        (kind, is_tcp(address), address.to_string())
    });
    addresses
}

/// Whether an address is in 100.64.0.0/10 (RFC 6598), which mesh VPNs use as well as carriers.
pub(super) fn is_shared(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if matches!(ip.octets(), [100, 64..128, ..]))
}

/// Whether this is the first address of a private network, which a machine has on its bridges for containers and VMs.
pub(super) fn is_like_a_bridge(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.is_private() && ip.octets()[3] == 1)
}

/// The addresses from which this machine reaches the internet. Connecting a UDP socket looks up the route and sends
/// nothing; the destinations are documentation addresses (RFC 5737, RFC 3849).
pub(super) fn default_route_sources() -> Vec<IpAddr> {
    let source = |(any, destination): (IpAddr, IpAddr)| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((destination, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let ipv4 = (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::new(203, 0, 113, 1).into());
    let ipv6 = (Ipv6Addr::UNSPECIFIED.into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into());
    [ipv4, ipv6].into_iter().filter_map(source).collect()
}

/// Orders addresses for advertising, omitting loopback unless there is nothing else. The kinds are
/// interleaved, so that the first few addresses include each kind.
pub(crate) fn for_others(mut addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
    if addresses.iter().any(|address| Reach::of(address) < Reach::Machine) {
        addresses.retain(|address| Reach::of(address) < Reach::Machine);
    }
    let mut hosts: BTreeMap<(Reach, bool, bool), Vec<Protocol<'static>>> = BTreeMap::new();
    let mut position = |address: &Multiaddr| {
        let host = address.iter().next().map(Protocol::acquire);
        let is_ipv6 = matches!(host, Some(Protocol::Ip6(_)));
        let kind = (Reach::of(address), is_ipv6, ip_of(address).is_some_and(is_shared));
        let known = hosts.entry(kind).or_default();
        let position = known.iter().position(|known| Some(known) == host.as_ref());
        let position = position.unwrap_or_else(|| {
            known.extend(host);
            known.len() - 1
        });
        // A further IPv4 address may be a VPN's, while a further IPv6 address usually leads to the same interface.
        (position, is_ipv6 && (position > 0 || kind.0 != Reach::World))
    };
    let mut placed: Vec<_> = addresses.into_iter().map(|a| (position(&a), a)).collect();
    placed.sort_by_key(|(position, _)| *position);
    one_way_through_each_relay_first(placed.into_iter().map(|(_, address)| address).collect())
}

/// Puts one address of each relay first. Relayed addresses are long, and an invitation has no room for two
/// per relay.
fn one_way_through_each_relay_first(addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
    let mut seen: BTreeMap<PeerId, usize> = BTreeMap::new();
    let mut placed: Vec<(usize, Multiaddr)> = addresses
        .into_iter()
        .map(|address| match relay_of(&address) {
            Some(relay) => {
                let before = seen.entry(relay).or_default();
                *before += 1;
                (*before - 1, address)
            }
            None => (0, address),
        })
        .collect();
    placed.sort_by_key(|(before, _)| *before);
    placed.into_iter().map(|(_, address)| address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_route_comes_first_and_bridges_come_last() {
        let ips =
            ["10.8.0.6", "172.17.0.1", "172.18.0.1", "192.168.7.2"].map(|ip| ip.parse::<IpAddr>().unwrap());
        let all = |order: [usize; 4]| -> Vec<Multiaddr> {
            order.into_iter().flat_map(|at| driftless_network::control::both((ips[at], 7).into())).collect()
        };
        let advertised = |default_route: &[IpAddr]| for_others(sorted(all([2, 1, 3, 0]), default_route));
        assert_eq!(advertised(&ips[3..]), all([3, 0, 1, 2]));
        assert_eq!(advertised(&ips[2..3]), all([2, 0, 3, 1]));
        assert_eq!(advertised(&[]), all([0, 3, 1, 2]));
    }

    #[test]
    fn every_interface_means_both_families() {
        let parse = |texts: &[&str]| -> Vec<Multiaddr> { texts.iter().map(|t| t.parse().unwrap()).collect() };
        let named = (parse(&["/ip4/5.1.1.1/tcp/7"]), "5.1.1.1:8".parse().unwrap());
        assert_eq!(everywhere_on_both_families(named.0.clone(), named.1), named);
        let any = parse(&["/ip4/0.0.0.0/udp/7/quic-v1", "/ip4/0.0.0.0/tcp/7", "/ip6/::/tcp/7"]);
        let expected = [any.clone(), parse(&["/ip6/::/udp/7/quic-v1"])].concat();
        let both = everywhere_on_both_families(any, "0.0.0.0:8".parse().unwrap());
        assert_eq!(both, (expected, "[::]:8".parse().unwrap()));
    }

    #[test]
    fn each_kind_of_address_is_advertised_except_loopback() {
        let parse = |texts: &[&str]| -> Vec<Multiaddr> { texts.iter().map(|t| t.parse().unwrap()).collect() };
        let all = parse(&[
            "/ip6/2a00::1/udp/7/quic-v1",
            "/ip6/2a00::2/udp/7/quic-v1",
            "/ip6/2a00::1/tcp/7",
            "/ip4/192.168.1.2/udp/7/quic-v1",
            "/ip6/fe80::1/tcp/7",
            "/ip4/127.0.0.1/tcp/7",
        ]);
        let advertised = [0, 2, 3, 1].map(|at: usize| all[at].clone());
        assert_eq!(for_others(all.clone()), advertised);
        assert_eq!(for_others(all[5..].to_vec()), all[5..], "nothing else is there");
    }

    #[test]
    fn an_invitation_from_a_dual_stack_home_has_room_for_a_vpn() {
        for vpn in ["100.101.0.1", "10.147.17.5"] {
            let hosts =
                ["2a00::1", "2a00::2", "192.168.1.2", "fd00::1", vpn].map(|ip| ip.parse::<IpAddr>().unwrap());
            let advertised = for_others(
                hosts.iter().flat_map(|ip| driftless_network::control::both((*ip, 7).into())).collect(),
            );
            assert!(advertised[..8].iter().any(|address| ip_of(address) == Some(hosts[4])), "{advertised:?}");
        }
    }

    #[test]
    fn an_invitation_has_room_for_every_relay() {
        let relays = [(); 3].map(|()| PeerId::random());
        let through = |at: usize, transport: &str| -> Multiaddr {
            format!("/ip4/5.1.1.{at}/{transport}/p2p/{}/p2p-circuit", relays[at]).parse().unwrap()
        };
        let all = (0..3).flat_map(|at| [through(at, "udp/4001/quic-v1"), through(at, "tcp/4001")]);
        let home: Multiaddr = "/ip4/192.168.1.2/tcp/7".parse().unwrap();
        let advertised = for_others(all.chain([home.clone()]).collect());
        assert!(advertised[..4].contains(&home), "{advertised:?}");
        let first: std::collections::BTreeSet<_> = advertised[..4].iter().filter_map(relay_of).collect();
        assert_eq!(first, relays.into());
    }
}
