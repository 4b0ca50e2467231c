//! The network checks. They use a throwaway key, so that a running node is not disturbed.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use rand::TryRng;
use rand::rngs::SysRng;

use super::{Finding, Verdict};
use crate::daemon::addresses::control_address;
use crate::daemon::saved;
use crate::daemon::settings::Settings;
use crate::error::CommandError;
use driftless_network::control::{Control, ControlConfig, ControlEvent, Proxy, ip_of, is_relayed};
use driftless_runtime::session::node::{Listen, NodeError, Reach, known_members};
use driftless_runtime::store::Folder;

const ANSWER: Duration = Duration::from_secs(6);
/// The most addresses that are tried for a measurement of delay and loss.
const ADDRESSES: usize = 32;

pub(super) async fn check(
    folder: &Folder,
    typed: &[String],
) -> Result<[(&'static str, Finding); 6], CommandError> {
    let sessions = folder.sessions()?;
    let settings = Settings { bootstrap: typed.to_vec(), ..Settings::default() };
    let config = settings.resolve(folder.path().to_owned())?;
    let proxy = &config.node.proxy;
    let mut targets = config.bootstrap.concat();
    if targets.is_empty() {
        let addresses =
            sessions.iter().filter_map(saved::invitation).flat_map(|invitation| invitation.addresses);
        targets =
            addresses.filter_map(|text| text.parse().ok()).filter(|address| !is_relayed(address)).collect();
    }
    let has_targets = !targets.is_empty();
    let (udp, tcp): (Vec<_>, Vec<_>) =
        targets.into_iter().partition(|address| address.iter().any(|part| part == Protocol::QuicV1));
    let udp = if proxy.is_some() { Vec::new() } else { udp };
    let (by_udp, by_tcp) = tokio::try_join!(observed(&udp, None), observed(&tcp, proxy.clone()))?;
    let untested =
        || (Verdict::Unknown, "there is no peer to test it against; name one with --bootstrap".to_owned());
    let (reach, has_peers) = super::reach::check(folder, &config).await;
    let silent = |suspects: &str| match has_peers && config.bootstrap.is_empty() {
        true => (
            Verdict::Unknown,
            "the node is connected, but its inviter does not answer this test, as is usual behind NAT"
                .to_owned(),
        ),
        false => (
            Verdict::Failed,
            format!("no peer answers; check that it is running and not behind NAT, and your {suspects}"),
        ),
    };
    let tcp_finding = match (&by_tcp, &by_udp) {
        _ if tcp.is_empty() => untested(),
        (Some(_), _) => (Verdict::Ok, "a peer answers".into()),
        (None, Some(_)) => {
            (Verdict::Warning, "no peer answers over TCP, which is needed only where UDP is blocked".into())
        }
        (None, None) => silent("firewall or proxy"),
    };
    let udp_finding = match (&by_udp, &by_tcp) {
        _ if proxy.is_some() && has_targets => (Verdict::Ok, "it is not used behind a proxy".into()),
        _ if udp.is_empty() => untested(),
        (Some(_), _) => (Verdict::Ok, "a peer answers".into()),
        (None, Some(_)) => (
            Verdict::Warning,
            "UDP is blocked, so transfers use TCP and are slower; allow outgoing UDP".into(),
        ),
        (None, None) => silent("firewall"),
    };
    let nat = by_udp.or(by_tcp).map_or_else(untested, |observed| nat(&observed));
    let members = sessions.iter().flat_map(|session| known_members(session).into_values().flatten());
    let invitations =
        sessions.iter().filter_map(saved::invitation).flat_map(|invitation| invitation.addresses);
    let peers: Vec<Multiaddr> = members.chain(invitations.filter_map(|text| text.parse().ok())).collect();
    let measured = if typed.is_empty() && !peers.is_empty() { &peers } else { &udp };
    let measured = measured.iter().filter(|_| proxy.is_none()).filter_map(quic_address).take(ADDRESSES);
    let unmeasured =
        || (Verdict::Unknown, "no peer answers over UDP, so delay and loss are not measured".to_owned());
    let path = super::path::check(measured.collect()).await.unwrap_or_else(unmeasured);
    Ok([
        ("ports", ports(folder, &config.node.listen)?),
        ("tcp", tcp_finding),
        ("udp", udp_finding),
        ("nat", nat),
        ("path", path),
        ("reach", reach),
    ])
}

/// Where a peer itself listens for QUIC.
fn quic_address(address: &Multiaddr) -> Option<SocketAddr> {
    let port =
        address.iter().find_map(|part| if let Protocol::Udp(port) = part { Some(port) } else { None })?;
    Some(SocketAddr::new(ip_of(address).filter(|_| !is_relayed(address))?, port))
}

/// This machine's address as the first of these peers that answers sees it.
async fn observed(targets: &[Multiaddr], proxy: Option<Proxy>) -> Result<Option<Multiaddr>, CommandError> {
    if targets.is_empty() {
        return Ok(None);
    }
    let mut seed = [0; 32];
    SysRng.try_fill_bytes(&mut seed).map_err(|error| CommandError::Failed(error.to_string()))?;
    let config = ControlConfig { listen: Vec::new(), proxy, ..ControlConfig::loopback(seed) };
    let (control, mut events) = Control::start(config).await.map_err(NodeError::from)?;
    targets.iter().for_each(|address| control.dial(address.clone(), None));
    let identified = async {
        loop {
            if let ControlEvent::Identified { observed, .. } = events.recv().await? {
                return Some(observed);
            }
        }
    };
    let observed = tokio::time::timeout(ANSWER, identified).await.ok().flatten();
    control.shutdown().await;
    Ok(observed)
}

fn nat(observed: &Multiaddr) -> Finding {
    let Some(ip) = ip_of(observed) else { return (Verdict::Unknown, "the peer reported no address".into()) };
    // Only an address of this machine can be bound.
    match (UdpSocket::bind((ip, 0)).is_ok(), Reach::of(observed)) {
        (true, Reach::World) => {
            (Verdict::Ok, format!("there is none: this machine has the public address {ip}"))
        }
        (true, _) => {
            (Verdict::Unknown, format!("the peer is in the local network, and sees this machine as {ip}"))
        }
        (false, _) => (
            Verdict::Warning,
            format!("peers see this machine as {ip}, behind NAT; the reach check says what follows"),
        ),
    }
}

fn ports(folder: &Folder, listen: &Listen) -> Result<Finding, CommandError> {
    let Some(address) = control_address(folder, listen)? else {
        return Ok(match UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)) {
            Ok(_) => (Verdict::Ok, "the node will choose free ones".into()),
            Err(error) => (Verdict::Failed, format!("cannot open a socket: {error}")),
        });
    };
    let next = SocketAddr::new(address.ip(), address.port().saturating_add(1));
    let ports = format!("TCP and UDP {}, and UDP {}", address.port(), next.port());
    let Ok(_lock) = folder.lock() else {
        return Ok((Verdict::Ok, format!("the node is running, and its ports are {ports}")));
    };
    Ok(
        match TcpListener::bind(address)
            .and_then(|_| UdpSocket::bind(address))
            .and_then(|_| UdpSocket::bind(next))
        {
            Ok(_) => (Verdict::Ok, format!("{ports} are free")),
            Err(error) => (
                Verdict::Failed,
                format!("cannot listen on {ports}: {error}; end the program that has them, or use --listen"),
            ),
        },
    )
}
