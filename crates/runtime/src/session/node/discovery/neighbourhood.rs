//! Filters the addresses that other peers advertise. 192.168.1.2 is a different machine in every private
//! network, and a malicious peer could otherwise make this node probe its own LAN.

use std::net::IpAddr;

use libp2p::Multiaddr;

use super::listen::Reach;
use driftless_network::control::{Control, ip_of};

/// The networks of this machine and of the peer that advertises addresses.
pub(crate) struct Neighbourhood {
    /// The observed address of that peer.
    pub(crate) advertiser: Option<IpAddr>,
    /// This machine's addresses.
    pub(crate) own: Vec<IpAddr>,
}

impl Neighbourhood {
    pub(crate) fn new(control: &Control, advertiser: Option<IpAddr>) -> Neighbourhood {
        Neighbourhood { advertiser, own: control.listen_addresses().iter().filter_map(ip_of).collect() }
    }

    /// Whether an address may be dialled: it is public, the advertising peer is in such a network itself, or
    /// it is in this machine's subnet.
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        let reach = reach_of(address);
        let of_advertiser = || self.advertiser.is_some_and(|advertiser| reach_of(advertiser) >= reach);
        let own = || reach == Reach::Network && self.own.iter().any(|own| network(*own) == network(address));
        reach == Reach::World || of_advertiser() || own()
    }

    /// Keeps the addresses that may be dialled. DNS names are always kept.
    pub(crate) fn of(&self, mut addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
        addresses.retain(|address| ip_of(address).is_none_or(|ip| self.has(ip)));
        addresses
    }
}

fn reach_of(ip: IpAddr) -> Reach {
    Reach::of(&ip.to_canonical().into())
}

/// The subnet of an address: /24 for IPv4 and /64 for IPv6, which covers most home networks.
fn network(ip: IpAddr) -> (bool, u128) {
    match ip.to_canonical() {
        IpAddr::V4(ip) => (true, u128::from(ip.to_bits() >> 8)),
        IpAddr::V6(ip) => (false, ip.to_bits() >> 64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_other_peoples_networks_are_not_dialled() {
        let ip = |text: &str| -> IpAddr { text.parse().unwrap() };
        let own = vec![ip("127.0.0.1"), ip("192.168.1.7"), ip("fd00:1::7")];
        let dialled = |advertiser: &str, address| {
            Neighbourhood { advertiser: advertiser.parse().ok(), own: own.clone() }.has(ip(address))
        };
        for advertiser in ["5.1.1.1", "", "192.168.9.9", "127.0.0.1"] {
            for address in ["5.1.1.2", "2a00::1", "192.168.1.2", "fd00:1::2"] {
                assert!(dialled(advertiser, address), "{address}, advertised by {advertiser:?}");
            }
            let near = advertiser.starts_with("192") || advertiser.starts_with("127");
            for address in ["192.168.2.1", "10.0.0.1", "169.254.169.254", "::ffff:10.0.0.1", "fd00:2::1"] {
                assert_eq!(dialled(advertiser, address), near, "{address}, advertised by {advertiser:?}");
            }
            for address in ["127.0.0.1", "::1", "fe80::1"] {
                assert_eq!(
                    dialled(advertiser, address),
                    advertiser == "127.0.0.1",
                    "{address}, advertised by {advertiser:?}"
                );
            }
        }
    }
}
