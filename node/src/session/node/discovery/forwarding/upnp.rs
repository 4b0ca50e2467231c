//! Port forwarding with UPnP.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use igd_next::SearchOptions;
use igd_next::aio::tokio::search_gateway;

use super::{LEASE, Port, Refusal};

/// How long a router has to answer.
const ANSWER: Duration = Duration::from_secs(5);

/// Asks the first router that answers to forward the same port numbers from `seen` to `own`.
pub(super) async fn forward(own: IpAddr, seen: IpAddr, ports: &[Port]) -> Result<(), Refusal> {
    let options = SearchOptions { timeout: Some(ANSWER), ..SearchOptions::default() };
    let gateway = search_gateway(options).await?;
    let has = gateway.get_external_ip().await.map_err(|error| Refusal::Address(error.to_string()))?;
    if has != seen {
        return Err(Refusal::Another { has, seen });
    }
    for (protocol, port) in ports {
        let lease = LEASE.as_secs() as u32;
        let added = gateway.add_port(*protocol, *port, SocketAddr::new(own, *port), lease, "Driftless").await;
        added.map_err(|error| Refusal::Port { port: *port, reason: error.to_string() })?;
    }
    Ok(())
}
