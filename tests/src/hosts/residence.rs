//! The five common kinds of home connection, each with one host.

use std::net::Ipv4Addr;

use serde_json::Value;

use super::{Asked, Conditions, Families, Home, Host, Internet, Ports, Server};
use crate::peers::failure::Failure;

/// Records where a host sends packets outside its home, and DNS queries anywhere.
const RECORDER: &str = "table ip recorder {
    set contacted { type ipv4_addr; flags dynamic; }
    chain out {
        type filter hook output priority filter
        udp dport 53 add @contacted { ip daddr }
        ip daddr != { 127.0.0.0/8, 192.168.1.0/24, 224.0.0.0/4 } add @contacted { ip daddr }
    }
}";

/// How a home is connected to the internet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum HomeKind {
    /// A NAT that keeps ports, and forwards them by UPnP.
    Upnp,
    /// A NAT that keeps ports, and forwards none.
    Plain,
    /// A router with UPnP, which is of no use behind a carrier-grade NAT with random ports.
    Carrier,
    /// IPv6 behind a firewall. IPv4 gets random ports, as with DS-Lite, so hole punching needs IPv6.
    Ipv6,
    /// A NAT that gives each port another number, but a fixed one, as do carriers that assign port ranges.
    Shifted,
}

/// A home of one kind, with its host.
pub struct Residence {
    /// The routers.
    pub home: Home,
    /// The only host.
    pub host: Host,
    _upnp: Option<Server>,
}

impl Residence {
    /// Connects a home, with these conditions on its link if there are any. Fails if it needs `miniupnpd` and that is missing.
    pub fn new(
        internet: &Internet,
        kind: HomeKind,
        conditions: Option<Conditions>,
    ) -> Result<Residence, Failure> {
        let families = if kind == HomeKind::Ipv6 { Families::Both } else { Families::V4 };
        let link = internet.connect(families, conditions)?;
        let home = match kind {
            HomeKind::Upnp | HomeKind::Plain => Home::new(link, Ports::Kept),
            HomeKind::Carrier => Home::behind_carrier(link),
            HomeKind::Ipv6 => Home::new(link, Ports::Changed),
            HomeKind::Shifted => Home::new(link, Ports::Shifted),
        }?;
        let host = home.host()?;
        host.inside.run("nft", &["-f", "-"], RECORDER)?;
        let has_upnp = matches!(kind, HomeKind::Upnp | HomeKind::Carrier);
        let upnp = has_upnp.then(|| home.forward_on_request(Asked::Upnp)).transpose()?;
        Ok(Residence { home, host, _upnp: upnp })
    }

    /// The IPv4 addresses outside the home, and the name servers, to which the host has sent a packet.
    pub fn contacted(&self) -> Result<Vec<Ipv4Addr>, Failure> {
        let listing = self.host.inside.run("nft", &["--json", "list set ip recorder contacted"], "")?;
        let mut listing: Value = serde_json::from_slice(&listing).map_err(Failure::setup)?;
        let addresses = serde_json::from_value(listing["nftables"][1]["set"]["elem"].take());
        addresses.map(Option::unwrap_or_default).map_err(Failure::setup)
    }
}
