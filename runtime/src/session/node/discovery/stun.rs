//! Asks a STUN server (RFC 8489) for this machine's public IPv4 address.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stunclient::StunClient;

use super::listen::is_public;

const DEFAULT_PORT: u16 = 3478;
/// How long the name's resolution and the answer may take.
const ANSWER: Duration = Duration::from_secs(4);
const RESEND: Duration = Duration::from_millis(500);

/// What a STUN server has shown about the NAT in front of this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nat {
    #[default]
    NotAsked,
    /// The server reported no public address.
    NoAnswer,
    /// A socket has its own port number at this address, so a peer knows where to dial.
    KeepsPorts(IpAddr),
    ChangesPorts(IpAddr),
}

/// `HOST` or `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StunServer {
    host: String,
    port: u16,
}

impl FromStr for StunServer {
    type Err = String;

    fn from_str(text: &str) -> Result<StunServer, String> {
        // Lists of servers give them as URIs (RFC 7064).
        let bare = text.strip_prefix("stun:").filter(|rest| rest.parse::<u16>().is_err()).unwrap_or(text);
        let (host, port) =
            bare.split_once(':').map_or((bare, Ok(DEFAULT_PORT)), |(host, port)| (host, port.parse()));
        let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
            && !host.chars().all(|c| c.is_ascii_digit());
        match port {
            Ok(port @ 1..) if is_name => Ok(StunServer { host: host.into(), port }),
            _ => Err(format!(
                "{text:?} is not a STUN server; expected HOST or HOST:PORT, with a name or an IPv4 address"
            )),
        }
    }
}

impl StunServer {
    pub(crate) async fn ask(self) -> Nat {
        let asked = tokio::time::timeout(ANSWER, tokio::task::spawn_blocking(move || self.query())).await;
        asked.ok().and_then(Result::ok).flatten().unwrap_or(Nat::NoAnswer)
    }

    /// libp2p owns the node's socket, so another one stands in for it.
    fn query(&self) -> Option<Nat> {
        let stun_server =
            (self.host.as_str(), self.port).to_socket_addrs().ok()?.find(SocketAddr::is_ipv4)?;
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
        let client = StunClient { timeout: ANSWER, retry_interval: RESEND, stun_server, software: None };
        let seen = client.query_external_address(&socket).ok().filter(|seen| is_public(seen.ip()))?;
        let is_kept = seen.port() == socket.local_addr().ok()?.port();
        Some(if is_kept { Nat::KeepsPorts(seen.ip()) } else { Nat::ChangesPorts(seen.ip()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_a_host_with_an_optional_port() {
        for (text, host, port) in
            [("a.test", "a.test", 3478), ("stun:a.test:7", "a.test", 7), ("stun:7", "stun", 7)]
        {
            assert_eq!(text.parse(), Ok(StunServer { host: host.into(), port }));
        }
        for wrong in ["", "3478", "a.test:0", "a.test:x", "a b", "[::1]:7", "http://a.test"] {
            assert!(wrong.parse::<StunServer>().is_err(), "{wrong}");
        }
    }
}
