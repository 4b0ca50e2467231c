//! Command-line options of the bootstrap node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use clap::Parser;
use driftless_network::bandwidth::Rate;
use driftless_network::control::both;
use driftless_network::directory::PORT;
use driftless_protocol::PeerKey;
use driftless_protocol::basics::quantity::size;
use libp2p::Multiaddr;

/// Run a bootstrap node, which helps Driftless peers find each other and relays for peers behind NAT. This
/// machine must be publicly reachable on TCP and UDP at --port, and with --mirror also on the next UDP port.
#[derive(Debug, Parser)]
#[command(version, after_help = "Example: driftless-bootstrap --directory --mirror 50GB")]
pub struct Arguments {
    /// The port to listen on.
    #[arg(long, default_value_t = PORT, value_parser = clap::value_parser!(u16).range(1..65535))]
    pub port: u16,
    /// The public IP address of this machine, if none of its interfaces has one.
    #[arg(long, value_name = "IP")]
    pub advertise: Vec<IpAddr>,
    /// Publish a list of the open sessions of connected peers (see `driftless join --list HOST`).
    #[arg(long)]
    pub directory: bool,
    /// Cache the files of open sessions and serve them to joining peers, using at most this much disk, such
    /// as 50GB. Implies --directory.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub mirror: Option<u64>,
    /// Upload bandwidth limit of the mirror, such as 100Mbit.
    #[arg(long, value_name = "RATE", requires = "mirror")]
    pub up: Option<Rate>,
    /// Also carry updates and files between peers that cannot connect directly, with at most this bandwidth for all of
    /// them together, such as 20Mbit. This node cannot read them.
    #[arg(long, value_name = "RATE")]
    pub relay: Option<Rate>,
    /// Carry only data to and from the peer with this key, such as a session's creator. `driftless identity` prints a
    /// peer's key. May be repeated [default: the sessions of all connected peers].
    #[arg(long, value_name = "KEY", requires = "relay", value_parser = key, value_delimiter = ',')]
    pub relay_for: Vec<PeerKey>,
    /// Print the listening port as a line of JSON.
    #[arg(long)]
    pub json: bool,
    /// The folder for the node's key and cached files [default: $STATE_DIRECTORY, or
    /// ~/.local/share/driftless-bootstrap].
    #[arg(long)]
    pub dir: Option<PathBuf>,
}

impl Arguments {
    /// The folder that holds the key and the mirror's cache.
    pub fn folder(&self) -> PathBuf {
        let named = self.dir.clone().or_else(|| driftless_platform::path_in("STATE_DIRECTORY"));
        named.unwrap_or_else(|| {
            driftless_platform::data_home().unwrap_or_default().join("driftless-bootstrap")
        })
    }

    /// The listen addresses: all interfaces, on IPv4 and, where available, IPv6.
    pub fn listen(&self) -> Vec<Multiaddr> {
        let families = [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()];
        let here = families.into_iter().filter(|ip| ip.is_ipv4() || has_ipv6());
        here.flat_map(|ip| both(SocketAddr::new(ip, self.port))).collect()
    }

    /// The mirror's data plane address, dual-stack where IPv6 is available.
    pub fn data(&self) -> SocketAddr {
        let any = if has_ipv6() { IpAddr::from(Ipv6Addr::UNSPECIFIED) } else { Ipv4Addr::UNSPECIFIED.into() };
        SocketAddr::new(any, self.port + 1)
    }

    /// The addresses to advertise in addition to the machine's own.
    pub fn advertise(&self) -> Vec<Multiaddr> {
        self.advertise.iter().flat_map(|ip| both(SocketAddr::new(*ip, self.port))).collect()
    }
}

fn key(text: &str) -> Result<PeerKey, &'static str> {
    PeerKey::from_hex(text.trim())
        .ok_or("a key has 64 hexadecimal digits; run `driftless identity` on the peer to see it")
}

fn has_ipv6() -> bool {
    std::net::UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}
