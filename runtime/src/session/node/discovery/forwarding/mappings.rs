//! The port mappings that this node has at its router: all of the wanted ones, or none.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use crab_nat::PortMapping;
use futures::future::join_all;
use igd_next::SearchOptions;

use super::{LEASE, LOOK, Port, Refusal, pcp, upnp};

/// Where routers are asked.
pub(super) struct Routers {
    /// How UPnP routers are searched for.
    pub search: Box<dyn Fn() -> SearchOptions + Send + Sync>,
    /// How long a UPnP router has for each answer.
    pub timeout: Duration,
    /// Finds the PCP or NAT-PMP server.
    pub gateway: Box<dyn Fn() -> Result<Ipv4Addr, Refusal> + Send + Sync>,
}

impl Default for Routers {
    fn default() -> Routers {
        let search = Box::new(SearchOptions::default);
        Routers { search, timeout: Duration::from_secs(10), gateway: Box::new(pcp::default_gateway) }
    }
}

#[derive(Clone, Copy)]
enum Method {
    Upnp,
    Pcp,
}

/// What is needed to remove a mapping.
enum Mapping {
    Upnp(Box<upnp::Router>),
    Pcp(PortMapping),
}

pub(super) struct Mappings {
    routers: Routers,
    /// PCP's nonces are derived from it.
    secret: [u8; 32],
    open: Vec<(Port, Mapping)>,
    /// Shortens the search for a UPnP router.
    pub search_limit: Option<Duration>,
}

impl Mappings {
    pub(super) fn new(routers: Routers, seed: &[u8; 32]) -> Mappings {
        Mappings {
            routers,
            secret: blake3::derive_key("driftless PCP nonces", seed),
            open: Vec::new(),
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
        self.keep_only(ports).await;
        let methods = match self.open.first() {
            Some((_, Mapping::Pcp(_))) => [Method::Pcp, Method::Upnp],
            _ => [Method::Upnp, Method::Pcp],
        };
        let (mut refusals, mut has_second_nat) = (Vec::new(), false);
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
                }
            }
            self.remove_all().await;
        }
        Err(Refusal::All { reasons: refusals.join("; "), has_second_nat })
    }

    pub(super) async fn remove_all(&mut self) {
        self.keep_only(&[]).await;
    }

    async fn by_upnp(
        &mut self,
        own: IpAddr,
        seen: Option<IpAddr>,
        ports: &[Port],
    ) -> Result<(IpAddr, Duration), Refusal> {
        let mut search = (self.routers.search)();
        search.timeout = self.search_limit.or(Some(self.routers.timeout));
        let router = upnp::Router::find(search, self.routers.timeout, seen).await?;
        for port in ports {
            router.map(own, *port).await?;
            self.record(*port, Mapping::Upnp(Box::new(router.clone())));
        }
        Ok((router.external, LEASE))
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
            let mapping = pcp::map(gateway, own, *port, &self.secret).await?;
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

    /// Removes the other mappings. One that cannot be removed expires by itself, unless it is permanent.
    async fn keep_only(&mut self, ports: &[Port]) {
        let mut removals = Vec::new();
        for (port, mapping) in self.open.iter().filter(|(port, _)| !ports.contains(port)) {
            removals.push(remove(*port, mapping));
        }
        join_all(removals).await;
        self.open.retain(|(port, _)| ports.contains(port));
    }
}

async fn remove(port: Port, mapping: &Mapping) {
    let removed = match mapping {
        Mapping::Upnp(router) => router.unmap(port).await,
        Mapping::Pcp(mapping) => mapping.clone().try_drop().await.is_ok(),
    };
    if !removed {
        tracing::info!("the router did not remove the mapping of port {}", port.1);
    }
}
