//! Port mappings by UPnP.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use igd_next::aio::Gateway;
use igd_next::aio::tokio::{Tokio, search_gateway};
use igd_next::{AddPortError, SearchOptions};
use tokio::time::timeout;

use super::{LEASE, Port, Refusal, check_external};

/// A router that answers UPnP requests.
#[derive(Clone)]
pub(super) struct Router {
    gateway: Gateway<Tokio>,
    pub external: IpAddr,
    /// How long it has for each answer.
    limit: Duration,
}

impl Router {
    /// The first router that answers a search, if its external address is public and agrees with `seen`.
    pub async fn find(
        search: SearchOptions,
        limit: Duration,
        seen: Option<IpAddr>,
    ) -> Result<Router, Refusal> {
        let gateway = search_gateway(search).await?;
        let has = timeout(limit, gateway.get_external_ip()).await?;
        let has = has.map_err(|error| Refusal::Address(error.to_string()))?;
        Ok(Router { gateway, external: check_external(has, seen)?, limit })
    }

    /// Forwards a port to `own`: for [`LEASE`], or permanently if the router can do nothing else (error 725).
    pub async fn map(&self, own: IpAddr, (protocol, port): Port) -> Result<(), Refusal> {
        let to = SocketAddr::new(own, port);
        let add =
            |seconds| timeout(self.limit, self.gateway.add_port(protocol, port, to, seconds, "Driftless"));
        let added = match add(LEASE.as_secs() as u32).await? {
            Err(AddPortError::OnlyPermanentLeasesSupported) => add(0).await?,
            added => added,
        };
        added.map_err(|error| Refusal::Port { port, reason: error.to_string() })
    }

    /// Removes a mapping; false if the router refuses or does not answer.
    pub async fn unmap(&self, (protocol, port): Port) -> bool {
        matches!(timeout(self.limit, self.gateway.remove_port(protocol, port)).await, Ok(Ok(())))
    }
}
