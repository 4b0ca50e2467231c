//! The port mappings that this node has at its router: all of the wanted ones, or none. A router that is silent keeps them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use crab_nat::PortMapping;
use futures::future::{OptionFuture, join_all};
use igd_next::SearchOptions;
use tokio::time::Instant;

use super::super::sockets::PORTS;
use super::upnp::Held;
use super::{LEASE, LOOK, Port, Refusal, pcp, upnp};

/// The port of UPnP's searches.
const SSDP: u16 = 1900;
/// The outer ports that are tried if the router has given the node's own to another machine, or to this one's former address.
const OTHER_PORTS: u8 = 3;

/// Where routers are asked.
pub(super) struct Routers {
    /// How UPnP routers are searched for.
    pub search: Box<dyn Fn() -> Vec<SearchOptions> + Send + Sync>,
    /// How long a UPnP router has for each answer.
    pub timeout: Duration,
    /// Finds the PCP or NAT-PMP server.
    pub gateway: Box<dyn Fn() -> Result<Ipv4Addr, Refusal> + Send + Sync>,
}

impl Default for Routers {
    fn default() -> Routers {
        // The gateway is also asked directly, since another device may answer first, or a firewall may drop its answer to a multicast.
        let of_gateway = |gateway: Ipv4Addr| {
            let mut search = SearchOptions::default();
            search.broadcast_address = (gateway, SSDP).into();
            search
        };
        let search = Box::new(move || {
            pcp::default_gateway().map(of_gateway).into_iter().chain([SearchOptions::default()]).collect()
        });
        Routers { search, timeout: Duration::from_secs(10), gateway: Box::new(pcp::default_gateway) }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Method {
    Upnp,
    Pcp,
}

/// What is needed to remove a mapping.
enum Mapping {
    /// With the beginning of its lease, and its outer port.
    Upnp(Box<upnp::Router>, Instant, u16),
    Pcp(PortMapping),
}

impl Mapping {
    fn method(&self) -> Method {
        if matches!(self, Mapping::Pcp(_)) { Method::Pcp } else { Method::Upnp }
    }
}

pub(super) struct Mappings {
    routers: Routers,
    /// PCP's nonces and other outer ports are derived from it.
    secret: [u8; 32],
    open: Vec<(Port, Mapping)>,
    /// Where they lead.
    own: Option<IpAddr>,
    /// Shortens the search for a UPnP router.
    pub search_limit: Option<Duration>,
}

impl Mappings {
    pub(super) fn new(routers: Routers, seed: &[u8; 32]) -> Mappings {
        Mappings {
            routers,
            secret: blake3::derive_key("driftless PCP nonces", seed),
            open: Vec::new(),
            own: None,
            search_limit: None,
        }
    }

    /// Makes or renews mappings to `own` for exactly these ports. Returns their external address, which must be `seen` if
    /// that is known, and the time until the next renewal.
    pub(super) async fn update(
        &mut self,
        own: IpAddr,
        seen: Option<IpAddr>,
        ports: &[Port],
    ) -> Result<(IpAddr, Duration), Refusal> {
        let has_moved = self.own.replace(own) != Some(own);
        self.remove(|port, _| has_moved || !ports.contains(port)).await;
        let methods = match self.open.first() {
            Some((_, Mapping::Pcp(_))) => [Method::Pcp, Method::Upnp],
            _ => [Method::Upnp, Method::Pcp],
        };
        let (mut refusals, mut has_second_nat, mut has_answer) = (Vec::new(), false, false);
        for method in methods {
            let (name, mapped) = match method {
                Method::Upnp => ("UPnP", self.by_upnp(own, seen, ports).await),
                Method::Pcp => ("PCP", self.by_pcp(own, seen, ports).await),
            };
            match mapped {
                Ok((external, lifetime)) => return Ok((external, (lifetime / 2).max(LOOK))),
                Err(refusal) => {
                    has_second_nat |= matches!(refusal, Refusal::SecondNat(_));
                    refusals.push(format!("{name}: {refusal}"));
                    if !matches!(refusal, Refusal::Silent(_) | Refusal::NoGateway(_)) {
                        has_answer = true;
                        self.remove(|_, mapping| mapping.method() == method).await;
                    }
                }
            }
        }
        Err(Refusal::All { reasons: refusals.join("; "), has_second_nat, has_answer })
    }

    pub(super) async fn remove_all(&mut self) {
        self.remove(|_, _| true).await;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// The port on the router's outside that leads to this one.
    pub(super) fn outer(&self, port: Port) -> Option<u16> {
        self.held(port).map(|mapping| match mapping {
            Mapping::Upnp(_, _, outer) => *outer,
            Mapping::Pcp(mapping) => mapping.external_port().get(),
        })
    }

    fn held(&self, port: Port) -> Option<&Mapping> {
        self.open.iter().find_map(|(known, mapping)| (*known == port).then_some(mapping))
    }

    async fn by_upnp(
        &mut self,
        own: IpAddr,
        seen: Option<IpAddr>,
        ports: &[Port],
    ) -> Result<(IpAddr, Duration), Refusal> {
        let known = self.open.iter().find_map(|(_, mapping)| match mapping {
            Mapping::Upnp(router, ..) => Some(upnp::Router::clone(router)),
            Mapping::Pcp(_) => None,
        });
        let external = OptionFuture::from(known.as_ref().map(|router| router.external(seen))).await;
        let (mut router, external) = match known.zip(external.and_then(Result::ok)) {
            Some(found) => found,
            None => {
                let mut searches = (self.routers.search)();
                searches
                    .iter_mut()
                    .for_each(|search| search.timeout = self.search_limit.or(Some(self.routers.timeout)));
                upnp::Router::find(searches, self.routers.timeout, seen).await?
            }
        };
        for port in ports {
            let mapping = self.map_by_upnp(&mut router, own, *port).await?;
            self.record(*port, mapping);
        }
        Ok((external, LEASE))
    }

    /// Renews a port's mapping, or takes the first outer port that is free.
    async fn map_by_upnp(
        &self,
        router: &mut upnp::Router,
        own: IpAddr,
        port: Port,
    ) -> Result<Mapping, Refusal> {
        let ((protocol, inner), to) = (port, SocketAddr::new(own, port.1));
        let present = match self.held(port) {
            Some(Mapping::Upnp(_, since, outer)) => Some((*outer, Some(*since))),
            _ => None,
        };
        // They are the same after a restart, and for both transports, which share an address in a reply.
        let others = (0..OTHER_PORTS).map(|index| {
            let [a, b, ..] = *blake3::keyed_hash(&self.secret, format!("{to} {index}").as_bytes()).as_bytes();
            PORTS.start + u16::from_le_bytes([a, b]) % (PORTS.end - PORTS.start)
        });
        let free = std::iter::once(inner).chain(others).map(|outer| (outer, None));
        for (outer, since) in present.into_iter().chain(free) {
            let held = since.map_or(Held::No, |since: Instant| {
                if since.elapsed() < LEASE / 2 { Held::Recently } else { Held::Expiring }
            });
            let is_renewed = match router.map((protocol, outer), to, held).await {
                Err(Refusal::Taken(_)) => continue,
                mapped => mapped?,
            };
            let since = since.filter(|_| !is_renewed).unwrap_or_else(Instant::now);
            return Ok(Mapping::Upnp(Box::new(router.clone()), since, outer));
        }
        Err(Refusal::Taken(inner))
    }

    async fn by_pcp(
        &mut self,
        own: IpAddr,
        seen: Option<IpAddr>,
        ports: &[Port],
    ) -> Result<(IpAddr, Duration), Refusal> {
        let gateway = (self.routers.gateway)()?;
        let (mut external, mut shortest) = (seen, LEASE);
        for port in ports {
            let held = if let Some(Mapping::Pcp(held)) = self.held(*port) { Some(held) } else { None };
            let mapping = pcp::map(gateway, own, *port, held, &self.secret).await?;
            shortest = shortest.min(Duration::from_secs(mapping.lifetime().into()));
            self.record(*port, Mapping::Pcp(mapping.clone()));
            external = Some(pcp::check(&mapping, external).await?);
        }
        Ok((external.ok_or_else(|| Refusal::Address("no port was asked for".into()))?, shortest))
    }

    fn record(&mut self, port: Port, mapping: Mapping) {
        self.open.retain(|(known, _)| *known != port);
        self.open.push((port, mapping));
    }

    /// Removes some mappings. One that cannot be removed expires by itself, unless it is permanent.
    async fn remove(&mut self, is_unwanted: impl Fn(&Port, &Mapping) -> bool) {
        let mut removals = Vec::new();
        for (port, mapping) in self.open.iter().filter(|(port, mapping)| is_unwanted(port, mapping)) {
            removals.push(remove(*port, mapping));
        }
        join_all(removals).await;
        self.open.retain(|(port, mapping)| !is_unwanted(port, mapping));
    }
}

async fn remove(port: Port, mapping: &Mapping) {
    let removed = match mapping {
        Mapping::Upnp(router, _, outer) => router.unmap((port.0, *outer)).await,
        Mapping::Pcp(mapping) => mapping.clone().try_drop().await.is_ok(),
    };
    if !removed {
        tracing::info!("the router did not remove the mapping of port {}", port.1);
    }
}
