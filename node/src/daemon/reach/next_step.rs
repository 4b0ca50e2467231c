//! Decides what can connect a joiner to an inviter that does not answer.

use libp2p::Multiaddr;

use driftless_network::control::{ip_of, is_relayed};
use driftless_runtime::session::node::{Exposure, Nat, Reach, has_port};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// The inviter dials the joiner too.
    Reply,
    /// The joiner must learn its public address.
    OwnAddress,
    /// The inviter must learn its public address.
    InvitersAddress,
    /// There is no direct path.
    Relay,
}

impl NextStep {
    /// The step for an invitation with these addresses, or `None` if NAT is not the obstacle.
    pub(crate) fn between(own: &Exposure, invitation: &[String]) -> Option<NextStep> {
        let mut theirs: Vec<Multiaddr> = invitation.iter().filter_map(|text| text.parse().ok()).collect();
        let answers = theirs.iter().filter_map(ip_of).any(|ip| own.peers.contains(&ip));
        let is_local = [own.widest(), theirs.iter().map(Reach::of).min()].contains(&Some(Reach::Machine));
        if answers || is_local {
            return None;
        }
        let has_relay = theirs.iter().any(is_relayed);
        theirs.retain(|address| Reach::of(address) == Reach::World && !is_relayed(address));
        let step = NextStep::directly(own, theirs, invitation.is_empty());
        // A relay that does not answer may be down, or be a member that accepts only the peers that it knows.
        Some(step).filter(|step| !has_relay || matches!(step, NextStep::Reply | NextStep::OwnAddress))
    }

    /// The step for an inviter with these public addresses.
    fn directly(own: &Exposure, theirs: Vec<Multiaddr>, is_behind_proxy: bool) -> NextStep {
        let (ipv6, ipv4): (Vec<_>, Vec<_>) =
            theirs.into_iter().partition(|address| ip_of(address).is_some_and(|ip| ip.is_ipv6()));
        if own.is_open() || own.has_ipv6() && !ipv6.is_empty() {
            return NextStep::Reply;
        }
        match own.nat {
            Nat::ChangesPorts(_) => NextStep::Relay,
            // A node behind a proxy has no address.
            _ if own.addresses.is_empty() || is_behind_proxy => NextStep::Relay,
            _ if ipv4.is_empty() => NextStep::InvitersAddress,
            _ if !ipv4.iter().any(has_port) => NextStep::Relay,
            Nat::KeepsPorts(_) | Nat::OtherPort(_) => NextStep::Reply,
            Nat::NotAsked | Nat::NoAnswer => NextStep::OwnAddress,
        }
    }
}
