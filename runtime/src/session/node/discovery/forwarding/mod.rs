//! Asks the home router to forward this peer's ports if it is behind NAT.

mod mappings;
mod pcp;
#[cfg(test)]
mod tests;
mod upnp;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use igd_next::PortMappingProtocol;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::mappings::{Mappings, Routers};
use super::data_ports::DataPorts;
use super::listen::{default_route_sources, is_public};
use crate::session::node::router::Router;
use driftless_network::control::{Control, ip_of};

/// The lifetime that is asked for. A mapping is renewed after half of the lifetime that was granted.
const LEASE: Duration = Duration::from_secs(3600);
/// Retry interval after the router refuses.
const AGAIN: Duration = Duration::from_secs(600);
/// How long the first search for a UPnP router takes, which may delay its answer by three seconds. A user may be waiting, so a
/// longer search follows only after the failure has been reported.
const FIRST_SEARCH: Duration = Duration::from_secs(4);
/// Interval between checks for new ports and addresses, and the shortest one between renewals.
const LOOK: Duration = Duration::from_secs(1);
/// How long the node's exit waits for the router to remove the mappings.
const REMOVAL: Duration = Duration::from_secs(3);

/// A port to forward; the external port has the same number.
type Port = (PortMappingProtocol, u16);

/// When the router is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    Now,
    /// Once a peer outside the local network has seen this one.
    Seen,
}

/// What has come of asking the router.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouterAnswer {
    #[default]
    NotAsked,
    Pending,
    /// The control plane has this public address.
    Opened(SocketAddr),
    /// No router answers, or it opens no port.
    Refused,
    SecondNat,
}

impl RouterAnswer {
    pub fn is_open(self) -> bool {
        matches!(self, RouterAnswer::Opened(_))
    }
}

/// What the router is asked for. It is asked again when this changes.
#[derive(PartialEq)]
struct Wanted {
    own: IpAddr,
    /// The control plane's addresses at `own`.
    listening: BTreeSet<Multiaddr>,
    data: BTreeSet<u16>,
    /// Where peers see this one, unless that is the address of the present mappings.
    seen: Option<IpAddr>,
}

/// Maintains the node's port mappings.
pub(crate) struct Forwarding {
    control: Control,
    router: Router,
    /// Where the data planes listen.
    data: watch::Receiver<BTreeSet<u16>>,
    mappings: Mappings,
    /// The forwarded addresses that the control plane knows.
    announced: Vec<Multiaddr>,
    when: When,
    answer: watch::Sender<RouterAnswer>,
}

/// The running [`Forwarding`]. Dropping it stops that too, without waiting.
pub(crate) struct Task {
    pub when: When,
    pub answer: watch::Receiver<RouterAnswer>,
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
    #[error("there is a second NAT in front of the router, whose external address is {0}")]
    SecondNat(IpAddr),
    #[error("the router does not forward port {port}: {reason}")]
    Port { port: u16, reason: String },
    #[error("{reasons}")]
    All { reasons: String, has_second_nat: bool },
}

/// Fails unless a router's external address is public, and is the one that peers see.
fn check_external(has: IpAddr, seen: Option<IpAddr>) -> Result<IpAddr, Refusal> {
    if has.is_unspecified() {
        return Err(Refusal::Address("it has none".into()));
    }
    if is_public(has) && seen.is_none_or(|seen| seen == has) { Ok(has) } else { Err(Refusal::SecondNat(has)) }
}

/// This machine's address on its default route, if a NAT must lie on that route.
fn address_behind_nat() -> Option<IpAddr> {
    default_route_sources().into_iter().find(|ip| ip.is_ipv4() && !ip.is_loopback() && !is_public(*ip))
}

impl Forwarding {
    /// Keeps the ports forwarded until the task is stopped. `seed` is the node's secret.
    pub fn start(control: Control, router: Router, ports: &DataPorts, seed: &[u8; 32], when: When) -> Task {
        let is_pending = when == When::Now && address_behind_nat().is_some_and(|own| ports.covers(own));
        let (sender, answer) =
            watch::channel(if is_pending { RouterAnswer::Pending } else { RouterAnswer::NotAsked });
        let (mappings, data) = (Mappings::new(Routers::default(), seed), ports.taken());
        let mut forwarding =
            Forwarding { control, router, data, mappings, announced: Vec::new(), when, answer: sender };
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = forwarding.keep() => {}
                _ = stopped => {}
            }
            forwarding.announce(Vec::new());
            forwarding.mappings.remove_all().await;
        });
        Task { when, answer, stop, task }
    }

    async fn keep(&mut self) {
        let (mut asked, mut due) = (None, Instant::now());
        loop {
            if let Some(wanted) =
                self.wanted().filter(|wanted| asked.as_ref() != Some(wanted) || Instant::now() >= due)
            {
                if std::mem::replace(&mut self.when, When::Now) == When::Seen {
                    self.answer.send_replace(RouterAnswer::Pending);
                }
                let pause = self.forward(&wanted, asked.is_none()).await;
                (asked, due) = (Some(wanted), Instant::now() + pause);
            }
            tokio::select! {
                () = tokio::time::sleep(LOOK) => {}
                Ok(()) = self.data.changed() => {}
            }
        }
    }

    fn wanted(&self) -> Option<Wanted> {
        let own = address_behind_nat()?;
        let listening: BTreeSet<Multiaddr> = self
            .control
            .listen_addresses()
            .into_iter()
            .filter(|address| ip_of(address) == Some(own))
            .collect();
        let observed = self.router.observed();
        let is_confirmed = self.announced.iter().filter_map(ip_of).any(|ip| observed.contains(&ip));
        let seen = observed.into_iter().find(|ip| ip.is_ipv4() && is_public(*ip) && !is_confirmed);
        let is_due = !listening.is_empty() && (self.when == When::Now || seen.is_some());
        is_due.then(|| Wanted { own, listening, data: self.data.borrow().clone(), seen })
    }

    /// Asks for all ports and reports the answer. Returns the time until the router is asked again.
    async fn forward(&mut self, wanted: &Wanted, is_first: bool) -> Duration {
        let Wanted { own, listening, data, seen } = wanted;
        let data = data.iter().map(|port| (PortMappingProtocol::UDP, *port));
        let ports: Vec<Port> = listening.iter().filter_map(port_of).chain(data).collect();
        self.mappings.search_limit = is_first.then_some(FIRST_SEARCH);
        let (answer, pause) = match self.mappings.update(*own, *seen, &ports).await {
            Ok((external, renew_in)) => {
                self.announce(
                    listening
                        .iter()
                        .filter_map(|address| address.replace(0, |_| Some(external.into())))
                        .collect(),
                );
                (RouterAnswer::Opened((external, ports.first().map_or(0, |port| port.1)).into()), renew_in)
            }
            Err(refusal) => {
                tracing::info!("automatic port forwarding failed: {refusal}");
                self.announce(Vec::new());
                let answer = match refusal {
                    Refusal::All { has_second_nat: true, .. } => RouterAnswer::SecondNat,
                    _ => RouterAnswer::Refused,
                };
                (answer, if is_first { Duration::ZERO } else { AGAIN })
            }
        };
        // The control plane takes commands in order, so it lists the new addresses once it has answered this one.
        self.control.sessions().await;
        self.answer.send_replace(answer);
        pause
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
