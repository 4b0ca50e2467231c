//! Port mappings by the Port Control Protocol (RFC 6887) or its predecessor NAT-PMP (RFC 6886).

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;
use std::time::Duration;

use crab_nat::pcp::{self, BaseMapRequest, Failure, Nonce};
use crab_nat::{InternetProtocol, PortMapping, PortMappingOptions, PortMappingType, TimeoutConfig, natpmp};
use igd_next::PortMappingProtocol;

use super::{LEASE, Port, Refusal, check_external};

/// A request is sent three times in about two seconds.
const ANSWER: TimeoutConfig =
    TimeoutConfig { initial_timeout: Duration::from_millis(250), max_retries: 2, max_retry_timeout: None };

pub(super) fn default_gateway() -> Result<Ipv4Addr, Refusal> {
    let device = netdev::get_default_gateway().map_err(Refusal::NoGateway)?;
    device.ipv4.first().copied().ok_or_else(|| Refusal::NoGateway("it has no IPv4 address".into()))
}

/// Makes the mapping of a port of `own`, or renews the `held` one. The router may choose another outer port.
pub(super) async fn map(
    gateway: Ipv4Addr,
    own: IpAddr,
    (protocol, port): Port,
    held: Option<&PortMapping>,
    secret: &[u8; 32],
) -> Result<PortMapping, Refusal> {
    let refused = |reason: String| Refusal::Port { port, reason };
    let wanted = NonZeroU16::new(port).ok_or_else(|| refused("it is not a valid port".into()))?;
    let protocol = match protocol {
        PortMappingProtocol::TCP => InternetProtocol::Tcp,
        PortMappingProtocol::UDP => InternetProtocol::Udp,
    };
    let options = PortMappingOptions {
        external_port: Some(held.map_or(wanted, PortMapping::external_port)),
        lifetime_seconds: Some(LEASE.as_secs() as u32),
        timeout_config: Some(ANSWER),
    };
    let request = BaseMapRequest::new(gateway.into(), own, protocol, wanted);
    let mapped = match held.map(PortMapping::mapping_type) {
        Some(PortMappingType::NatPmp) => Err(Failure::Timeout),
        _ => pcp::port_mapping(request, Some(nonce(secret, protocol, port)), None, options).await,
    };
    match mapped {
        // Some NAT-PMP servers ignore requests of a version that they do not know.
        Err(Failure::UnsupportedVersion(_) | Failure::Timeout) => {
            let mapped = natpmp::port_mapping(gateway.into(), protocol, wanted, options).await;
            mapped.map_err(|error| match error {
                natpmp::Failure::Socket(_) | natpmp::Failure::Timeout => Refusal::Silent(error.to_string()),
                error => refused(error.to_string()),
            })
        }
        Err(error @ Failure::Socket(_)) => Err(Refusal::Silent(error.to_string())),
        mapped => mapped.map_err(|error| refused(error.to_string())),
    }
}

/// A server renews or removes a mapping only for the nonce that made it (RFC 6887, section 11.3), so the nonce stays
/// the same, across restarts too.
fn nonce(secret: &[u8; 32], protocol: InternetProtocol, port: u16) -> Nonce {
    let [high, low] = port.to_be_bytes();
    let hash = blake3::keyed_hash(secret, &[protocol as u8, high, low]);
    let (words, _) = hash.as_bytes().as_chunks::<4>();
    [0, 1, 2].map(|at| u32::from_be_bytes(words[at]))
}

/// A mapping's public address. Fails unless that agrees with `seen`.
pub(super) async fn check(mapping: &PortMapping, seen: Option<IpAddr>) -> Result<IpAddr, Refusal> {
    let has: IpAddr = match mapping.mapping_type() {
        PortMappingType::Pcp { external_ip, .. } => external_ip.to_canonical(),
        PortMappingType::NatPmp => {
            let asked = natpmp::external_address(mapping.gateway(), Some(ANSWER)).await;
            asked.map_err(|error| Refusal::Address(error.to_string()))?.into()
        }
    };
    check_external(has, seen)
}
