//! Port forwarding with the Port Control Protocol (PCP) or its predecessor NAT-PMP.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use crab_nat::{InternetProtocol, PortMapping, PortMappingOptions, PortMappingType, TimeoutConfig, natpmp};
use igd_next::PortMappingProtocol;

use super::{LEASE, Port, Refusal};

/// Short timeouts, since a router that supports the protocol answers within half a second.
const ANSWER: TimeoutConfig =
    TimeoutConfig { initial_timeout: Duration::from_millis(250), max_retries: 2, max_retry_timeout: None };

/// Asks the default gateway to forward the same port numbers from `seen` to `own`.
pub(super) async fn forward(own: IpAddr, seen: IpAddr, ports: &[Port]) -> Result<(), Refusal> {
    let device = netdev::get_default_gateway().map_err(Refusal::NoGateway)?;
    let gateway =
        *device.ipv4.first().ok_or_else(|| Refusal::NoGateway("the gateway has no IPv4 address".into()))?;
    for (protocol, port) in ports {
        let Some(wanted) = NonZeroU16::new(*port) else { continue };
        let protocol = match protocol {
            PortMappingProtocol::TCP => InternetProtocol::Tcp,
            PortMappingProtocol::UDP => InternetProtocol::Udp,
        };
        let options = PortMappingOptions {
            external_port: Some(wanted),
            lifetime_seconds: Some(LEASE.as_secs() as u32),
            timeout_config: Some(ANSWER),
        };
        let mapped = PortMapping::new(gateway.into(), own, protocol, wanted, options).await;
        let mapping = mapped.map_err(|error| Refusal::Port { port: *port, reason: error.to_string() })?;
        let has = match mapping.mapping_type() {
            PortMappingType::Pcp { external_ip, .. } => external_ip.to_canonical(),
            PortMappingType::NatPmp => {
                let asked = natpmp::external_address(gateway.into(), Some(ANSWER)).await;
                asked.map_err(|error| Refusal::Address(error.to_string()))?.into()
            }
        };
        let outside = mapping.external_port();
        if has != seen || outside != wanted {
            // Remove a mapping that will not be used.
            let _ = mapping.try_drop().await;
            return Err(match has == seen {
                true => Refusal::Port { port: *port, reason: format!("it offers port {outside} instead") },
                false => Refusal::Another { has, seen },
            });
        }
    }
    Ok(())
}
