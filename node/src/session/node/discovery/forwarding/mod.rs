//! Asks the home router to forward this peer's ports once its observed address shows that it is behind NAT.

mod mappings;
mod pcp;
#[cfg(test)]
mod tests;
mod upnp;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use igd_next::PortMappingProtocol;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use self::mappings::{Mappings, Routers};
use crate::control::{Control, Reach, ip_of};
use crate::session::node::router::Router;

/// The lifetime that is asked for. A mapping is renewed after half of the lifetime that was granted.
const LEASE: Duration = Duration::from_secs(3600);
/// Retry interval after the router refuses.
const AGAIN: Duration = Duration::from_secs(600);
/// Interval between checks for NAT, and the shortest one between renewals.
const LOOK: Duration = Duration::from_secs(1);
/// How long the node's exit waits for the router to remove the mappings.
const REMOVAL: Duration = Duration::from_secs(3);

/// A port to forward; the external port has the same number.
type Port = (PortMappingProtocol, u16);

/// Maintains the node's port mappings.
pub(crate) struct Forwarding {
    control: Control,
    router: Router,
    /// Where the data planes listen.
    data: watch::Receiver<BTreeSet<u16>>,
    mappings: Mappings,
    /// The forwarded addresses that the control plane knows.
    announced: Vec<Multiaddr>,
}

/// The running [`Forwarding`]. Dropping it stops that too, without waiting.
pub(crate) struct Task {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Task {
    /// Removes the mappings.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = tokio::time::timeout(REMOVAL, self.task).await;
    }
}

/// Why port forwarding failed.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("no router answers: {0}")]
    Search(#[from] igd_next::SearchError),
    #[error("the router stopped answering")]
    Silent(#[from] tokio::time::error::Elapsed),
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
    #[error("{0}")]
    All(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Forwarding {
    /// Keeps the ports forwarded until the task is stopped. `seed` is the node's secret.
    pub fn start(
        control: Control,
        router: Router,
        data: watch::Receiver<BTreeSet<u16>>,
        seed: &[u8; 32],
    ) -> Task {
        let mappings = Mappings::new(Routers::default(), seed);
        let mut forwarding = Forwarding { control, router, data, mappings, announced: Vec::new() };
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = forwarding.keep() => {}
                _ = stopped => {}
            }
            forwarding.mappings.remove_all().await;
        });
        Task { stop, task }
    }

    async fn keep(&mut self) {
        let mut outside = None;
        loop {
            let seen = self.seen(outside).await;
            outside = Some(seen);
            let (addresses, pause) = self.forward(seen).await.unwrap_or_else(|reason| {
                tracing::info!("automatic port forwarding failed: {reason}");
                (Vec::new(), AGAIN)
            });
            self.announce(addresses);
            tokio::select! {
                () = tokio::time::sleep(pause) => {}
                Ok(()) = self.data.changed() => {}
            }
        }
    }

    /// An observed address that is not one of this peer's own, else the last one, `outside`; waits if there is neither.
    /// Once ports are forwarded, the control plane lists `outside` among its own.
    async fn seen(&self, outside: Option<IpAddr>) -> IpAddr {
        let mut look = tokio::time::interval(LOOK);
        loop {
            look.tick().await;
            let mut own: BTreeSet<IpAddr> =
                self.control.listen_addresses().iter().filter_map(ip_of).collect();
            own.retain(|ip| Some(*ip) != outside);
            let far = |ip: &IpAddr| ip.is_ipv4() && Reach::of(&Multiaddr::from(*ip)) == Reach::World;
            let observed = self.router.observed().into_iter().find(|ip| far(ip) && !own.contains(ip));
            if let Some(ip) = observed.or(outside) {
                return ip;
            }
        }
    }

    /// Forwards all ports. Returns the control plane's external addresses and the time until the renewal.
    async fn forward(&mut self, seen: IpAddr) -> Result<(Vec<Multiaddr>, Duration), Refusal> {
        let data: Vec<u16> = self.data.borrow_and_update().iter().copied().collect();
        // Find the local address that routes there; nothing is sent.
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((seen, 1))?;
        let own = socket.local_addr()?.ip();
        let listening = self.control.listen_addresses();
        let here = listening.iter().filter(|address| ip_of(address) == Some(own));
        let outside: Vec<Multiaddr> =
            here.filter_map(|address| address.replace(0, |_| Some(Protocol::from(seen)))).collect();
        let data = data.into_iter().map(|port| (PortMappingProtocol::UDP, port));
        let ports: Vec<Port> = outside.iter().filter_map(port_of).chain(data).collect();
        let renew_in = self.mappings.update(own, seen, &ports).await?;
        tracing::info!("the router forwards this peer's ports; other peers can reach it at {seen}");
        Ok((outside, renew_in))
    }

    /// Tells the control plane which addresses are forwarded now, and which have stopped being so.
    fn announce(&mut self, addresses: Vec<Multiaddr>) {
        addresses.iter().for_each(|address| self.control.reached_at(address.clone()));
        for before in std::mem::replace(&mut self.announced, addresses) {
            if !self.announced.contains(&before) {
                self.control.not_reached_at(before);
            }
        }
    }
}

fn port_of(address: &Multiaddr) -> Option<Port> {
    address.iter().find_map(|part| match part {
        Protocol::Tcp(port) => Some((PortMappingProtocol::TCP, port)),
        Protocol::Udp(port) => Some((PortMappingProtocol::UDP, port)),
        _ => None,
    })
}
