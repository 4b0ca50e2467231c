//! Where a node listens, and the port that stays its own.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use rand::TryRng;
use rand::rngs::SysRng;

pub use crate::control::Reach;
use crate::control::{both, relay_of};
use crate::store::{Folder, StoreError};

/// Ports are drawn from these: no system hands them out to outgoing connections, so what is free at
/// the first start is most likely free at the next.
const PORTS: Range<u16> = 20_000..32_000;
/// So many are tried.
const TRIES: usize = 64;

/// Where a node listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listen {
    /// At this address (unspecified: on every interface), on a port that is drawn once and kept in the
    /// folder: an invitation stays good when its node is started again.
    Kept(IpAddr),
    /// Where somebody says.
    At {
        /// The control plane.
        control: Vec<Multiaddr>,
        /// The data planes: this port is the first session's, later ones take the next.
        data: SocketAddr,
    },
}

/// What a node does that is not told.
pub const EVERYWHERE: Listen = Listen::Kept(IpAddr::V4(Ipv4Addr::UNSPECIFIED));

impl Listen {
    /// The addresses of the control plane and of the first data plane. Call it under the folder's
    /// lock.
    pub(crate) fn resolve(self, folder: &Folder) -> Result<(Vec<Multiaddr>, SocketAddr), StoreError> {
        let (control, data) = match self {
            Listen::At { control, data } => (control, data),
            Listen::Kept(ip) => {
                let port = kept_port(folder)?;
                let at = |port| SocketAddr::new(ip, port);
                // 0 lets the system pick; the data plane has the next one otherwise.
                (both(at(port)), at(if port == 0 { 0 } else { port + 1 }))
            }
        };
        Ok(if has_ipv6() { everywhere_on_both_families(control, data) } else { (control, data) })
    }
}

/// Whoever listens on every interface means IPv6 as well as IPv4.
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

/// Whether this machine has any address of IPv6.
fn has_ipv6() -> bool {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// What others can dial, without what only this machine can use, unless that is all there is. Whoever
/// takes the first few has some of each kind: a machine may have many addresses of one.
pub(crate) fn for_others(mut addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
    if addresses.iter().any(|address| Reach::of(address) < Reach::Machine) {
        addresses.retain(|address| Reach::of(address) < Reach::Machine);
    }
    let mut hosts: BTreeMap<(Reach, bool), Vec<Protocol<'static>>> = BTreeMap::new();
    let mut place = |address: &Multiaddr| {
        let host = address.iter().next().map(Protocol::acquire);
        let kind = (Reach::of(address), matches!(host, Some(Protocol::Ip6(_))));
        let known = hosts.entry(kind).or_default();
        let place = known.iter().position(|known| Some(known) == host.as_ref());
        place.unwrap_or_else(|| {
            known.extend(host);
            known.len() - 1
        })
    };
    let mut placed: Vec<(usize, Multiaddr)> = addresses.into_iter().map(|a| (place(&a), a)).collect();
    placed.sort_by_key(|(place, _)| *place);
    one_way_through_each_relay_first(placed.into_iter().map(|(_, address)| address).collect())
}

/// Relayed addresses are long, and there is no room for two of each relay.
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

/// The folder's port; drawn at its first start. While somebody else has it, another one that is free;
/// 0 if none is found.
fn kept_port(folder: &Folder) -> Result<u16, StoreError> {
    let kept = folder.port()?;
    if let Some(port) = kept.filter(|port| is_free(*port)) {
        return Ok(port);
    }
    let mut drawn = std::iter::repeat_with(draw).take(TRIES).flatten();
    let Some(port) = drawn.find(|port| is_free(*port)) else { return Ok(0) };
    match kept {
        Some(kept) => tracing::warn!(
            "port {kept} is taken; this time listening on {port}: invitations that name {kept} do not work \
             until it is free and the node starts again"
        ),
        None => folder.keep_port(port)?,
    }
    Ok(port)
}

fn draw() -> Option<u16> {
    let mut bytes = [0; 2];
    SysRng.try_fill_bytes(&mut bytes).ok()?;
    Some(PORTS.start + u16::from_le_bytes(bytes) % (PORTS.end - PORTS.start))
}

/// Whether both planes can have it: the control plane the port itself, the data plane the next.
fn is_free(port: u16) -> bool {
    // A socket of IPv6 has the port on both families.
    let any = if has_ipv6() { IpAddr::from(Ipv6Addr::UNSPECIFIED) } else { Ipv4Addr::UNSPECIFIED.into() };
    let at = |port| SocketAddr::new(any, port);
    let next = port.checked_add(1).filter(|_| port > 0);
    let udp = |port| UdpSocket::bind(at(port)).is_ok();
    next.is_some_and(|next| udp(port) && udp(next) && TcpListener::bind(at(port)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_keeps_its_port_and_does_without_it_while_somebody_else_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        let resolve = || EVERYWHERE.resolve(&folder).unwrap();
        let (control, data) = resolve();
        let on = |ip: IpAddr| both(SocketAddr::new(ip, data.port() - 1));
        let mut expected = on(Ipv4Addr::UNSPECIFIED.into());
        if has_ipv6() {
            expected.extend(on(Ipv6Addr::UNSPECIFIED.into()));
        }
        assert_eq!(control, expected);
        assert_eq!(resolve(), (control.clone(), data));
        let taken = UdpSocket::bind(data).unwrap();
        assert_ne!(resolve().1, data);
        drop(taken);
        assert_eq!(resolve().1, data, "it is free again");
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
    fn others_are_told_some_addresses_of_each_kind_and_none_of_this_machine_alone() {
        let parse = |texts: &[&str]| -> Vec<Multiaddr> { texts.iter().map(|t| t.parse().unwrap()).collect() };
        let all = parse(&[
            "/ip6/2a00::1/udp/7/quic-v1",
            "/ip6/2a00::2/udp/7/quic-v1",
            "/ip6/2a00::1/tcp/7",
            "/ip4/192.168.1.2/udp/7/quic-v1",
            "/ip6/fe80::1/tcp/7",
            "/ip4/127.0.0.1/tcp/7",
        ]);
        let told = [0, 2, 3, 1].map(|at: usize| all[at].clone());
        assert_eq!(for_others(all.clone()), told);
        assert_eq!(for_others(all[5..].to_vec()), all[5..], "nothing else is there");
    }

    #[test]
    fn an_invitation_has_room_for_every_relay() {
        let relays = [(); 3].map(|()| PeerId::random());
        let through = |at: usize, transport: &str| -> Multiaddr {
            format!("/ip4/5.1.1.{at}/{transport}/p2p/{}/p2p-circuit", relays[at]).parse().unwrap()
        };
        let all = (0..3).flat_map(|at| [through(at, "udp/4001/quic-v1"), through(at, "tcp/4001")]);
        let home: Multiaddr = "/ip4/192.168.1.2/tcp/7".parse().unwrap();
        let told = for_others(all.chain([home.clone()]).collect());
        assert!(told[..4].contains(&home), "{told:?}");
        let first: std::collections::BTreeSet<_> = told[..4].iter().filter_map(relay_of).collect();
        assert_eq!(first, relays.into());
    }

    #[test]
    fn a_damaged_port_is_an_error_that_names_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        std::fs::write(dir.path().join("port"), "70000").unwrap();
        let error = EVERYWHERE.resolve(&folder).unwrap_err().to_string();
        assert!(error.contains("port") && error.contains("70000"), "{error}");
    }
}
