//! Asks the home router to forward this peer's ports if it is behind NAT.

mod mappings;
mod pcp;
mod services;
#[cfg(test)]
mod tests;
mod upnp;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use igd_next::PortMappingProtocol;
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::mappings::{Mappings, Routers};
use super::data_ports::DataPorts;
use super::listen::{self, default_route_sources, is_public, moved_to};
use crate::session::node::router::Router;
use driftless_network::control::{Control, ip_of};

/// The lifetime that is asked for. A mapping is renewed after half of the lifetime that was granted.
const LEASE: Duration = Duration::from_secs(3600);
/// The interval at which the mappings are asked for again, since a router that restarts loses them. It is longer if the node would
/// send more than one request in [`REQUEST`].
const CHECK: Duration = Duration::from_secs(60);
const REQUEST: Duration = Duration::from_secs(6);
/// If a router that has opened the ports fails, the waits double from this to [`CHECK`]. An answer of this age is still fresh.
const SOON: Duration = Duration::from_secs(4);
/// How long the first search for a UPnP router takes, which may delay its answer by three seconds. A user may be waiting, so a
/// longer search follows only after the failure has been reported.
const FIRST_SEARCH: Duration = Duration::from_secs(4);
/// Interval between checks for new ports and addresses, and the shortest one between renewals.
const LOOK: Duration = Duration::from_secs(1);
/// How long the node's exit waits for the router to remove the mappings.
const REMOVAL: Duration = Duration::from_secs(3);

/// The most commands that wait for a fresh answer at once.
const QUESTIONS: usize = 16;

/// A port of this machine to forward.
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
    /// Where peers see this one, unless the router has had that address.
    seen: Option<IpAddr>,
    /// The loss of all peers may mean that the router has restarted.
    is_alone: bool,
}

/// Maintains the node's port mappings.
pub(crate) struct Forwarding {
    control: Control,
    router: Router,
    data_ports: DataPorts,
    /// Where the data planes listen.
    data: watch::Receiver<BTreeSet<u16>>,
    mappings: Mappings,
    /// The forwarded addresses that the control plane knows.
    announced: Vec<Multiaddr>,
    /// The public addresses that the router has had. A connection that has survived their change still reports an old one.
    externals: BTreeSet<IpAddr>,
    when: When,
    answer: watch::Sender<RouterAnswer>,
    refusal: watch::Sender<Option<String>>,
    /// Requests for a fresh answer. Each is dropped when there is one.
    questions: mpsc::Receiver<oneshot::Sender<()>>,
    /// The wait after the next failure, once the router has opened the ports.
    retry: Option<Duration>,
}

/// The running [`Forwarding`]. Dropping it stops that too, without waiting.
pub(crate) struct Task {
    pub when: When,
    pub answer: watch::Receiver<RouterAnswer>,
    /// The reason, if a router has answered with a refusal.
    pub refusal: watch::Receiver<Option<String>>,
    questions: mpsc::Sender<oneshot::Sender<()>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Task {
    /// Resolves when the answer is fresh. A network in which no router has ever opened a port is not searched again for that.
    pub(crate) fn refresh(&self) -> impl Future<Output = ()> + use<> {
        let (questions, mut answer) = (self.questions.clone(), self.answer.clone());
        async move {
            let _ = answer.wait_for(|answer| *answer != RouterAnswer::Pending).await;
            let (question, answered) = oneshot::channel();
            if *answer.borrow() != RouterAnswer::NotAsked && questions.send(question).await.is_ok() {
                let _ = answered.await;
            }
        }
    }

    /// Removes the mappings.
    pub(crate) async fn stop(self) {
        drop(self.stop);
        let _ = tokio::time::timeout(REMOVAL, self.task).await;
    }
}

/// Why port forwarding failed.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("{0}")]
    Silent(String),
    #[error("no default gateway was found: {0}")]
    NoGateway(String),
    #[error("the router does not report its external address: {0}")]
    Address(String),
    #[error("there is a second NAT in front of the router, whose external address is {0}")]
    SecondNat(IpAddr),
    #[error("the router does not forward port {port}: {reason}")]
    Port { port: u16, reason: String },
    #[error("the router forwards port {0} to another machine")]
    Taken(u16),
    #[error("{reasons}")]
    All { reasons: String, has_second_nat: bool, has_answer: bool },
}

impl From<tokio::time::error::Elapsed> for Refusal {
    fn from(_: tokio::time::error::Elapsed) -> Refusal {
        Refusal::Silent("the router stopped answering".into())
    }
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
    pub(crate) fn start(
        control: Control,
        router: Router,
        ports: &DataPorts,
        seed: &[u8; 32],
        when: When,
    ) -> Task {
        let is_pending = when == When::Now && address_behind_nat().is_some_and(|own| ports.covers(own));
        let (sender, answer) =
            watch::channel(if is_pending { RouterAnswer::Pending } else { RouterAnswer::NotAsked });
        let (mappings, data) = (Mappings::new(Routers::default(), seed), ports.taken());
        let ((refuse, refusal), (ask, questions)) = (watch::channel(None), mpsc::channel(QUESTIONS));
        let mut forwarding = Forwarding {
            control,
            router,
            data_ports: ports.clone(),
            data,
            mappings,
            announced: Vec::new(),
            externals: BTreeSet::new(),
            when,
            answer: sender,
            refusal: refuse,
            questions,
            retry: None,
        };
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = forwarding.keep() => {}
                _ = stopped => {}
            }
            forwarding.announce(Vec::new());
            forwarding.mappings.remove_all().await;
        });
        Task { when, answer, refusal, questions: ask, stop, task }
    }

    async fn keep(&mut self) {
        let (mut asked, mut answered, mut due, mut question) = (None, Instant::now(), Instant::now(), None);
        loop {
            let wanted = self.wanted();
            let is_stale = question.is_some() && self.retry.is_some() && answered.elapsed() >= SOON;
            if let Some(wanted) =
                wanted.as_ref().filter(|_| wanted != asked || Instant::now() >= due || is_stale)
            {
                if std::mem::replace(&mut self.when, When::Now) == When::Seen {
                    self.answer.send_replace(RouterAnswer::Pending);
                }
                let pause = self.forward(wanted).await;
                (answered, due) = (Instant::now(), Instant::now() + pause);
            }
            // If the machine's address disappears, as in its sleep, the router is asked as soon as that is back.
            (asked, question) = (wanted, None);
            tokio::select! {
                () = tokio::time::sleep(LOOK) => {}
                Ok(()) = self.data.changed() => {}
                Some(new) = self.questions.recv() => question = Some(new),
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
        let is_alone = observed.is_empty();
        let is_confirmed = !observed.is_disjoint(&self.externals);
        let seen = observed.into_iter().find(|ip| ip.is_ipv4() && is_public(*ip) && !is_confirmed);
        let is_due = !listening.is_empty() && (self.when == When::Now || seen.is_some());
        is_due.then(|| Wanted { own, listening, data: self.data.borrow().clone(), seen, is_alone })
    }

    /// Asks for all ports and reports the answer. Returns the time until the router is asked again.
    async fn forward(&mut self, wanted: &Wanted) -> Duration {
        let is_first = matches!(*self.answer.borrow(), RouterAnswer::Pending | RouterAnswer::NotAsked);
        let Wanted { own, listening, data, seen, .. } = wanted;
        let data_ports = data.iter().map(|port| (PortMappingProtocol::UDP, *port));
        let ports: Vec<Port> = listening.iter().filter_map(port_of).chain(data_ports).collect();
        self.mappings.search_limit = (is_first || self.retry.is_some()).then_some(FIRST_SEARCH);
        let (answer, pause) = match self.mappings.update(*own, *seen, &ports).await {
            Ok((external, renew_in)) => {
                let outer =
                    |port: Port| SocketAddr::new(external, self.mappings.outer(port).unwrap_or(port.1));
                let addresses =
                    listening.iter().filter_map(|address| moved_to(address, outer(port_of(address)?)));
                let (addresses, first) = (addresses.collect(), outer(ports[0]));
                let data = data.iter().map(|port| (*port, outer((PortMappingProtocol::UDP, *port))));
                self.data_ports.set_forwarded(data.collect());
                self.announce(addresses);
                self.externals.insert(external);
                self.retry = Some(SOON);
                self.refusal.send_replace(None);
                // NAT-PMP takes two requests for each port.
                let check = CHECK.max(REQUEST * ports.len() as u32 * 2);
                (RouterAnswer::Opened(first), renew_in.min(check))
            }
            Err(refusal) => {
                if self.retry.is_none_or(|retry| retry == SOON) {
                    tracing::info!("automatic port forwarding failed: {refusal}");
                }
                let has_answer = matches!(refusal, Refusal::All { has_answer: true, .. });
                self.refusal.send_replace(has_answer.then(|| refusal.to_string()));
                // The ports of a silent router may well be open.
                if self.mappings.is_empty() {
                    self.data_ports.set_forwarded(Default::default());
                    self.announce(Vec::new());
                }
                let answer = match refusal {
                    Refusal::All { has_second_nat: true, .. } => RouterAnswer::SecondNat,
                    _ => RouterAnswer::Refused,
                };
                let retry = self.retry.as_mut().map(|retry| std::mem::replace(retry, CHECK.min(*retry * 2)));
                (answer, retry.unwrap_or(if is_first { Duration::ZERO } else { CHECK }))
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
    let protocol = if listen::is_tcp(address) { PortMappingProtocol::TCP } else { PortMappingProtocol::UDP };
    Some((protocol, listen::port_of(address)?))
}
