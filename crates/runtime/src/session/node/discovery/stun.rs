//! Asks a STUN server (RFC 8489) at which public IPv4 address and port the node's own port appears.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

use driftless_platform::shared_port;
use serde::{Deserialize, Serialize};
use stunclient::StunClient;

use super::listen::is_public;

const DEFAULT_PORT: u16 = 3478;
/// How long the name's resolution and the answer may take.
const ANSWER: Duration = Duration::from_secs(4);
const RESEND: Duration = Duration::from_millis(500);
/// How long each of the server's other addresses and ports may take.
const FURTHER_ANSWER: Duration = Duration::from_millis(1200);
/// Servers listen on the next port too (RFC 5780) or, like the suggested one, on that of DNS.
const DNS_PORT: u16 = 53;
/// Some NATs forget a port after 30 seconds of silence.
const KEEP_ALIVE: Duration = Duration::from_secs(25);

/// What a STUN server has shown about the NAT in front of this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Nat {
    #[default]
    NotAsked,
    /// The server reported no public address.
    NoAnswer,
    /// A socket has its own port number at this address, so a peer knows where to dial.
    KeepsPorts(IpAddr),
    /// Each destination sees another port, or this system cannot find out which one the node has.
    ChangesPorts(IpAddr),
    /// The node's port has another number, which is the same for all destinations as far as the server can show (RFC 4787).
    OtherPort(SocketAddr),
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
    /// Asks from the node's QUIC `port`, if it has one.
    pub(crate) async fn ask(self, port: Option<u16>) -> Nat {
        let asking = tokio::task::spawn_blocking(move || self.classify(port));
        let asked = tokio::time::timeout(ANSWER + 3 * FURTHER_ANSWER, asking).await;
        asked.ok().and_then(Result::ok).flatten().unwrap_or(Nat::NoAnswer)
    }

    /// Repeats the request for ever, since a NAT may give a port that it has forgotten another number.
    pub(crate) async fn keep_port(self, port: u16) {
        loop {
            tokio::time::sleep(KEEP_ALIVE).await;
            let server = self.clone();
            let ask = move || {
                let address = *server.addresses().first()?;
                seen_by(address, &shared_port::connect(port, address)?, FURTHER_ANSWER)
            };
            let _ = tokio::task::spawn_blocking(ask).await;
        }
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        let all = (self.host.as_str(), self.port).to_socket_addrs();
        all.into_iter().flatten().filter(SocketAddr::is_ipv4).collect()
    }

    fn classify(&self, port: Option<u16>) -> Option<Nat> {
        let addresses = self.addresses();
        let (first, own) = (*addresses.first()?, |server| shared_port::connect(port?, server));
        // Another socket shows only whether the NAT keeps port numbers.
        let (socket, is_own) = match own(first) {
            Some(socket) => (socket, true),
            None => (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?, false),
        };
        let seen = seen_by(first, &socket, ANSWER)?;
        if seen.port() == socket.local_addr().ok()?.port() {
            return Some(Nat::KeepsPorts(seen.ip()));
        }
        drop(socket);
        let other_ports =
            [first.port().wrapping_add(1), DNS_PORT].map(|port| SocketAddr::new(first.ip(), port));
        let others = addresses.get(1).copied().into_iter().chain(other_ports).filter(|other| *other != first);
        let mut answers = others.filter_map(|other| seen_by(other, &own(other)?, FURTHER_ANSWER));
        let is_fixed = is_own && answers.next().is_none_or(|again| again == seen);
        Some(if is_fixed { Nat::OtherPort(seen) } else { Nat::ChangesPorts(seen.ip()) })
    }
}

/// The public address from which the packets of `socket` reach a server.
fn seen_by(stun_server: SocketAddr, socket: &UdpSocket, timeout: Duration) -> Option<SocketAddr> {
    let client = StunClient { timeout, retry_interval: RESEND, stun_server, software: None };
    client.query_external_address(socket).ok().filter(|seen| is_public(seen.ip()))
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
