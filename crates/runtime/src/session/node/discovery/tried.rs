//! Records failed dials, to explain to the user why an invitation's addresses do not work.

use std::collections::BTreeMap;
use std::net::IpAddr;

use driftless_protocol::agreed::invitation::Invitation;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use driftless_network::control::{Reach, ip_of, is_relayed, to_relay};

/// Addresses that are remembered.
const MAX: usize = 16;

/// The result of dialling an address, most informative first, since it may be dialled over several
/// transports.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// A node answers, but it is not in the session.
    Elsewhere,
    /// The connection was refused.
    Refused,
    /// The proxy made no connection.
    Proxy(String),
    Other(String),
    /// The connection was refused at a private address, which is another machine in every network.
    RefusedNearby,
    Silent,
    NoWay,
    /// No transport takes the address.
    Unusable,
}

impl Outcome {
    /// Classifies a failure by its message, because the transports wrap errors in their own types.
    fn of(reason: &str) -> Outcome {
        if let Some(start) = reason.find("the proxy ") {
            let line = reason[start..].lines().next().unwrap_or_default();
            return Outcome::Proxy(line.split("; /").next().unwrap_or(line).to_owned());
        }
        let lower = reason.to_lowercase();
        let known = [
            ("refused", Outcome::Refused),
            ("timed out", Outcome::Silent),
            ("timeout", Outcome::Silent),
            ("unreachable", Outcome::NoWay),
            ("no route", Outcome::NoWay),
            ("is not supported", Outcome::Unusable),
        ];
        let known = known.into_iter().find(|(sign, _)| lower.contains(sign));
        known.map_or_else(|| Outcome::Other(reason.to_owned()), |(_, outcome)| outcome)
    }

    fn description(&self) -> &str {
        match self {
            Outcome::Elsewhere => "a Driftless node answers, but it does not run this session",
            Outcome::Refused => "connection refused (the machine is up, but no node listens there)",
            Outcome::Proxy(reason) | Outcome::Other(reason) => reason,
            Outcome::Silent => "no answer",
            Outcome::RefusedNearby => "connection refused (no node listens there in this network)",
            Outcome::NoWay => "no route to host",
            Outcome::Unusable => "this kind of address cannot be used (a proxy carries only TCP)",
        }
    }
}

/// The dialled addresses and their results.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tried(BTreeMap<String, Outcome>);

impl Tried {
    /// Records a failed dial.
    pub(crate) fn failed(&mut self, addresses: &[Multiaddr], reason: &str) {
        for address in addresses {
            let outcome = match Outcome::of(reason) {
                // A relay's errors are about streams.
                Outcome::Other(_) if is_relayed(address) => Outcome::Silent,
                Outcome::Refused if Reach::of(address) == Reach::Network => Outcome::RefusedNearby,
                outcome => outcome,
            };
            self.note(target_of(address), outcome);
        }
    }

    /// Records a peer that answers but does not run the session.
    pub(crate) fn elsewhere(&mut self, ip: Option<IpAddr>) {
        self.note(ip.map_or_else(|| "another peer".into(), |ip| ip.to_string()), Outcome::Elsewhere);
    }

    fn note(&mut self, target: String, outcome: Outcome) {
        let room = self.0.len() < MAX;
        match self.0.get_mut(&target) {
            Some(known) => *known = outcome.min(known.clone()),
            None if room => {
                self.0.insert(target, outcome);
            }
            None => {}
        }
    }

    /// A line for each address, followed by advice. `note` explains why the addresses cannot work, if that is known.
    pub(crate) fn text(&self, note: Option<&str>) -> String {
        let mut lines: Vec<String> =
            self.0.iter().map(|(target, outcome)| format!("  {target}: {}", outcome.description())).collect();
        let found = |wanted: &[Outcome]| self.0.values().any(|outcome| wanted.contains(outcome));
        lines.extend(note.map(str::to_owned));
        if self.0.values().any(|outcome| matches!(outcome, Outcome::Proxy(_)))
            && !found(&[Outcome::Elsewhere])
        {
            lines.push("check --proxy, and that the session is still running at this address".into());
            return lines.join("\n");
        }
        if !self.0.is_empty() && self.0.values().all(|outcome| *outcome == Outcome::NoWay) {
            lines.push("is this machine online?".into());
            return lines.join("\n");
        }
        if found(&[Outcome::Elsewhere, Outcome::Refused]) {
            lines.push(
                "the session has ended, is temporarily stopped, or has moved to another address".into(),
            );
        } else {
            lines.push("the remote machine is off, has a new address, or is behind a NAT or firewall".into());
            lines.push("if your network allows connections only through a proxy, pass --proxy URL".into());
        }
        lines.push(
            "ask the member who invited you whether the session is still running, and for a new invitation \
             (`driftless invite`)"
                .into(),
        );
        lines.join("\n")
    }
}

/// What to tell a joiner about an invitation that has addresses, but no public one.
pub fn private_addresses_note(invitation: &Invitation) -> Option<&'static str> {
    let addresses = invitation.addresses.iter().filter_map(|address| address.parse::<Multiaddr>().ok());
    match addresses.map(|address| Reach::of(&address)).min()? {
        Reach::World => None,
        Reach::Network => Some(
            "the invitation has only private addresses, so other networks need a reply, or an invitation made with --stun or \
             --bootstrap",
        ),
        Reach::Machine => Some(
            "the invitation has only loopback addresses, so it works only on the inviting node's machine. For other \
             machines, that node needs another --listen address, and --bootstrap HOST if it is behind NAT",
        ),
    }
}

/// Formats an address for people; QUIC and TCP share a port.
pub fn target_of(address: &Multiaddr) -> String {
    let port = address.iter().find_map(|part| match part {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(port),
        _ => None,
    });
    match (ip_of(&to_relay(address)), port) {
        (Some(ip), Some(port)) if is_relayed(address) => format!("via relay {ip}, port {port}"),
        (Some(ip), Some(port)) => format!("{ip}, port {port}"),
        _ => address.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> [Multiaddr; 1] {
        [text.parse().unwrap()]
    }

    #[test]
    fn a_proxy_that_refuses_is_not_taken_for_the_remote_machine() {
        let mut tried = Tried::default();
        let reason = "the proxy http://p:1 cannot be reached: Connection refused";
        tried.failed(&address("/ip4/5.1.1.1/udp/4001/quic-v1"), "Multiaddr is not supported");
        tried.failed(&address("/ip4/5.1.1.1/tcp/4001"), &format!("/ip4/5.1.1.1/tcp/4001: {reason}"));
        let text = tried.text(None);
        assert!(text.starts_with(&format!("  5.1.1.1, port 4001: {reason}\ncheck --proxy")), "{text}");
    }

    #[test]
    fn each_address_shows_its_most_informative_result() {
        let mut tried = Tried::default();
        tried.failed(&address("/ip4/5.1.1.1/udp/4001/quic-v1"), "Handshake with the remote timed out.");
        assert!(tried.text(None).contains("5.1.1.1, port 4001: no answer\nthe remote machine is off"));
        tried.failed(&address("/ip4/5.1.1.1/tcp/4001"), "Connection refused (os error 111)");
        tried.failed(&address("/ip4/5.1.1.1/udp/4001/quic-v1"), "Handshake with the remote timed out.");
        let text = tried.text(None);
        let (first, advice) = text.split_once('\n').unwrap();
        assert_eq!(
            first,
            "  5.1.1.1, port 4001: connection refused (the machine is up, but no node listens there)"
        );
        assert!(advice.starts_with("the session has ended") && advice.contains("new invitation"), "{text}");
    }

    #[test]
    fn a_relay_is_named_by_its_address() {
        let mut tried = Tried::default();
        let relayed = format!("/ip4/5.1.1.2/tcp/4001/p2p/{}/p2p-circuit", libp2p::PeerId::random());
        tried.failed(&address(&relayed), "Response from behaviour was canceled: oneshot canceled");
        assert!(
            tried.text(None).starts_with("  via relay 5.1.1.2, port 4001: no answer\n"),
            "{}",
            tried.text(None)
        );
    }

    #[test]
    fn an_offline_machine_gets_only_that_advice() {
        let mut tried = Tried::default();
        tried.failed(&address("/ip4/5.1.1.1/tcp/4001"), "No route to host (os error 113)");
        tried.failed(&address("/ip4/5.1.1.1/udp/4001/quic-v1"), "Network is unreachable (os error 101)");
        assert_eq!(tried.text(None), "  5.1.1.1, port 4001: no route to host\nis this machine online?");
    }
}
