//! Asks the home router to forward this peer's ports once its observed address shows that it is behind NAT.

mod pcp;
mod upnp;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use igd_next::PortMappingProtocol;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use tokio::sync::watch;

use crate::control::{Control, ip_of};
use crate::session::node::Reach;
use crate::session::node::router::Router;

/// Lifetime of a port mapping; it is renewed after half of this time.
const LEASE: Duration = Duration::from_secs(3600);
/// Retry interval after the router refuses.
const AGAIN: Duration = Duration::from_secs(600);
/// Interval between checks for NAT.
const LOOK: Duration = Duration::from_secs(1);

/// A port to forward; the external port has the same number.
type Port = (PortMappingProtocol, u16);

/// Maintains the node's port mappings.
pub(crate) struct Forwarding {
    pub control: Control,
    pub router: Router,
    /// Where the data planes listen.
    pub data: watch::Receiver<BTreeSet<u16>>,
}

/// Why port forwarding failed.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("no router answers: {0}")]
    Search(#[from] igd_next::SearchError),
    #[error("no default gateway was found: {0}")]
    NoGateway(String),
    #[error("the router does not report its external address: {0}")]
    Address(String),
    #[error(
        "there is a second NAT in front of the router: its external address is {has}, but peers see {seen}"
    )]
    Another { has: IpAddr, seen: IpAddr },
    #[error("the router does not forward port {port}: {reason}")]
    Port { port: u16, reason: String },
    #[error("UPnP: {upnp}; PCP: {pcp}")]
    Both { upnp: igd_next::SearchError, pcp: Box<Refusal> },
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Forwarding {
    /// Keeps the ports forwarded until it is dropped.
    pub async fn keep(mut self) {
        let mut outside = None;
        loop {
            let seen = self.seen(outside).await;
            outside = Some(seen);
            let pause = match self.forward(seen).await {
                Ok(()) => LEASE / 2,
                Err(reason) => {
                    tracing::info!("automatic port forwarding failed: {reason}");
                    AGAIN
                }
            };
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = self.data.changed() => {}
            }
        }
    }

    /// Waits for an observed address that is not one of this peer's own. Once ports are forwarded, the
    /// control plane lists the router's address, `outside`, among its own.
    async fn seen(&self, outside: Option<IpAddr>) -> IpAddr {
        let mut look = tokio::time::interval(LOOK);
        loop {
            look.tick().await;
            let mut own: BTreeSet<IpAddr> =
                self.control.listen_addresses().iter().filter_map(ip_of).collect();
            own.retain(|ip| Some(*ip) != outside);
            let far = |ip: &IpAddr| ip.is_ipv4() && Reach::of(&Multiaddr::from(*ip)) == Reach::World;
            if let Some(ip) = self.router.observed().into_iter().find(|ip| far(ip) && !own.contains(ip)) {
                return ip;
            }
        }
    }

    /// Forwards all ports and registers the external addresses with the control plane.
    async fn forward(&mut self, seen: IpAddr) -> Result<(), Refusal> {
        // Find the local address that routes there; nothing is sent.
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((seen, 1))?;
        let own = socket.local_addr()?.ip();
        let listening = self.control.listen_addresses();
        let here = listening.iter().filter(|address| ip_of(address) == Some(own));
        let outside: Vec<Multiaddr> =
            here.filter_map(|address| address.replace(0, |_| Some(Protocol::from(seen)))).collect();
        let data: Vec<u16> = self.data.borrow_and_update().iter().copied().collect();
        let data = data.into_iter().map(|port| (PortMappingProtocol::UDP, port));
        let ports: Vec<Port> = outside.iter().filter_map(port_of).chain(data).collect();
        match upnp::forward(own, seen, &ports).await {
            Err(Refusal::Search(upnp)) => {
                let forwarded = pcp::forward(own, seen, &ports).await;
                forwarded.map_err(|pcp| Refusal::Both { upnp, pcp: Box::new(pcp) })?;
            }
            other => other?,
        }
        tracing::info!("the router forwards this peer's ports; other peers can reach it at {seen}");
        outside.into_iter().for_each(|address| self.control.reached_at(address));
        Ok(())
    }
}

fn port_of(address: &Multiaddr) -> Option<Port> {
    address.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some((PortMappingProtocol::TCP, port)),
        Protocol::Udp(port) => Some((PortMappingProtocol::UDP, port)),
        _ => None,
    })
}
