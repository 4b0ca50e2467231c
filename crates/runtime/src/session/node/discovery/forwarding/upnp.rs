//! Port mappings by UPnP.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use igd_next::aio::Gateway;
use igd_next::aio::tokio::{Tokio, search_gateway};
use igd_next::{AddPortError, GetExternalIpError, RequestError, SearchOptions};
use tokio::time::timeout;

use super::{LEASE, Port, Refusal, check_external, services};

/// With this error, some routers refuse a lease that is not permanent.
const INVALID_ARGUMENTS: u16 = 402;
/// The most entries of a router's list of mappings that are read.
const MAX_LISTED: u32 = 128;

/// A router that answers UPnP requests.
#[derive(Clone)]
pub(super) struct Router {
    gateway: Gateway<Tokio>,
    /// How long it has for each answer.
    limit: Duration,
    /// Whether it has granted only permanent leases.
    is_permanent: bool,
}

/// What this node knows about a mapping that it asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Held {
    No,
    Recently,
    /// Half of its lease is over.
    Expiring,
}

impl Router {
    /// The first router of these searches that has a public address which agrees with `seen`, and that address.
    pub(super) async fn find(
        searches: Vec<SearchOptions>,
        limit: Duration,
        seen: Option<IpAddr>,
    ) -> Result<(Router, IpAddr), Refusal> {
        let mut found: FuturesUnordered<_> =
            searches.into_iter().map(|search| Router::search(search, limit, seen).boxed()).collect();
        let mut refusal = Refusal::Silent("no router answers".into());
        while let Some(result) = found.next().await {
            match result {
                Ok(found) => return Ok(found),
                Err(Refusal::Silent(_)) => {}
                Err(other) => refusal = other,
            }
        }
        Err(refusal)
    }

    /// A router may list an idle connection before the one that is online.
    async fn search(
        search: SearchOptions,
        limit: Duration,
        seen: Option<IpAddr>,
    ) -> Result<(Router, IpAddr), Refusal> {
        let gateway = search_gateway(search).await.map_err(|error| Refusal::Silent(error.to_string()))?;
        let mut router = Router { gateway, limit, is_permanent: false };
        let refusal = match router.external(seen).await {
            Ok(external) => return Ok((router, external)),
            Err(refusal @ Refusal::Address(_)) => refusal,
            Err(refusal) => return Err(refusal),
        };
        let listed =
            timeout(limit, services::connections(router.gateway.addr, &router.gateway.root_url)).await;
        for (service_type, control_url) in listed.ok().and_then(Result::ok).unwrap_or_default() {
            (router.gateway.service_type, router.gateway.control_url) = (service_type, control_url);
            if let Ok(external) = router.external(seen).await {
                return Ok((router, external));
            }
        }
        Err(refusal)
    }

    /// Its public address, which must be `seen` if that is known.
    pub(super) async fn external(&self, seen: Option<IpAddr>) -> Result<IpAddr, Refusal> {
        match timeout(self.limit, self.gateway.get_external_ip()).await? {
            Ok(has) => check_external(has, seen),
            Err(GetExternalIpError::RequestError(error)) if is_silence(&error) => {
                Err(Refusal::Silent(error.to_string()))
            }
            // A router that is offline sends an empty address, and this error holds its whole answer.
            Err(GetExternalIpError::RequestError(RequestError::InvalidResponse(_))) => {
                Err(Refusal::Address("it has none".into()))
            }
            Err(error) => Err(Refusal::Address(error.to_string())),
        }
    }

    /// Forwards an outer port `to` this machine: for [`LEASE`], or permanently if the router can do nothing else. Returns whether that has begun a
    /// new lease. Some routers refuse to repeat a mapping, which shows that it is still there, and then only a removal renews it.
    pub(super) async fn map(&mut self, port: Port, to: SocketAddr, held: Held) -> Result<bool, Refusal> {
        let mut added = self.add(port, to).await?;
        if let Err(AddPortError::PortInUse) = added {
            if held == Held::Recently {
                return Ok(false);
            }
            // A process that was killed has left its mappings behind.
            if (held == Held::Expiring || self.leads_to(port, to).await) && self.unmap(port).await {
                added = self.add(port, to).await?;
            }
        }
        match added {
            Ok(()) => Ok(true),
            Err(AddPortError::PortInUse) => Err(Refusal::Taken(port.1)),
            Err(AddPortError::RequestError(error)) if is_silence(&error) => {
                Err(Refusal::Silent(error.to_string()))
            }
            Err(AddPortError::RequestError(RequestError::InvalidResponse(_))) => {
                Err(Refusal::Port { port: port.1, reason: "its answer is invalid".into() })
            }
            Err(error) => Err(Refusal::Port { port: port.1, reason: error.to_string() }),
        }
    }

    /// Whether the router lists a mapping of this outer port that leads `to` this machine.
    async fn leads_to(&self, port: Port, to: SocketAddr) -> bool {
        for index in 0..MAX_LISTED {
            let listed = timeout(self.limit, self.gateway.get_generic_port_mapping_entry(index)).await;
            let Ok(Ok(entry)) = listed else { break };
            if (entry.protocol, entry.external_port) == port {
                return (entry.internal_client, entry.internal_port) == (to.ip().to_string(), to.port());
            }
        }
        false
    }

    async fn add(
        &mut self,
        (protocol, port): Port,
        to: SocketAddr,
    ) -> Result<Result<(), AddPortError>, Refusal> {
        let gateway = &self.gateway;
        let add = |seconds| timeout(self.limit, gateway.add_port(protocol, port, to, seconds, "Driftless"));
        if !self.is_permanent {
            match add(LEASE.as_secs() as u32).await? {
                Err(
                    AddPortError::OnlyPermanentLeasesSupported
                    | AddPortError::RequestError(RequestError::ErrorCode(INVALID_ARGUMENTS, _)),
                ) => {}
                added => return Ok(added),
            }
        }
        let added = add(0).await?;
        self.is_permanent |= added.is_ok();
        Ok(added)
    }

    /// Removes a mapping; false if the router refuses or does not answer.
    pub(super) async fn unmap(&self, (protocol, port): Port) -> bool {
        matches!(timeout(self.limit, self.gateway.remove_port(protocol, port)).await, Ok(Ok(())))
    }
}

fn is_silence(error: &RequestError) -> bool {
    !matches!(error, RequestError::ErrorCode(..) | RequestError::InvalidResponse(_))
}
