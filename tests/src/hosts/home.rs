//! A simulated home network: a NAT router and the hosts behind it.

use std::cell::Cell;
use std::net::{Ipv4Addr, Ipv6Addr};

use super::{Link, Namespace, machine, routes};
use crate::peers::failure::Failure;

/// How the NAT maps source ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ports {
    /// Ports are preserved where possible, so they are predictable.
    Kept,
    /// Every connection gets a random port (symmetric NAT).
    Changed,
    /// Each port has another number, which is the same for all destinations.
    Shifted,
}

/// Hosts on one LAN behind a router that drops unsolicited packets. It translates IPv4 addresses and routes
/// IPv6.
pub struct Home {
    /// Its link to the internet.
    pub link: Link,
    /// The end of the link, unless a carrier's NAT is there.
    pub(super) router: Namespace,
    hosts: Cell<u8>,
}

/// A host at home.
pub struct Host {
    /// The machine.
    pub inside: Namespace,
    /// Its private address.
    pub ip: Ipv4Addr,
}

impl Home {
    /// Makes the machine at the end of a link a router.
    pub fn new(link: Link, ports: Ports) -> Result<Home, Failure> {
        Home::with_router(link.end.clone(), link, ports)
    }

    /// Makes the machine at the end of an IPv4 link a carrier-grade NAT with random ports, and puts a router behind it.
    pub(super) fn behind_carrier(link: Link) -> Result<Home, Failure> {
        translate(&link.end, Ports::Changed)?;
        link.end.ip("address add 100.64.0.1/10 dev lan")?;
        let router = attach(&link.end, "customer")?;
        router.ip("address add 100.64.0.2/10 dev eth0\nroute add 0.0.0.0/0 via 100.64.0.1")?;
        Home::with_router(router, link, Ports::Kept)
    }

    fn with_router(router: Namespace, link: Link, ports: Ports) -> Result<Home, Failure> {
        translate(&router, ports)?;
        let home = Home { link, router, hosts: Cell::new(1) };
        home.settle(&home.router, "lan", 1)?;
        Ok(home)
    }

    /// Another host on the LAN.
    pub fn host(&self) -> Result<Host, Failure> {
        let number = self.hosts.get() + 1;
        self.hosts.set(number);
        let inside = attach(&self.router, &format!("host{number}"))?;
        self.settle(&inside, "eth0", number)?;
        inside.ip(&format!("route add 0.0.0.0/0 via {}", ipv4(1)))?;
        if let Some(router) = self.ipv6(1) {
            inside.ip(&format!("route add ::/0 via {router}"))?;
        }
        Ok(Host { inside, ip: ipv4(number) })
    }

    /// Forwards a port of the router, TCP and UDP, to the same one of a host.
    pub fn forward(&self, port: u16, host: &Host) -> Result<(), Failure> {
        let ip = host.ip;
        let rule = format!("add element inet home forwarded {{ tcp . {port} : {ip}, udp . {port} : {ip} }}");
        self.router.run("nft", &["-f", "-"], &rule).map(drop)
    }

    /// Makes the NATs and the firewall forget all connections, as they do after a while without traffic. Needs `conntrack`.
    pub fn forget_flows(&self) -> Result<(), Failure> {
        [&self.router, &self.link.end]
            .iter()
            .try_for_each(|nat| nat.run("conntrack", &["--flush"], "").map(drop))
    }

    fn settle(&self, machine: &Namespace, device: &str, number: u8) -> Result<(), Failure> {
        machine.ip(&format!("address add {}/24 dev {device}", ipv4(number)))?;
        match self.ipv6(number) {
            Some(ip) => machine.ip(&format!("address add {ip}/64 dev {device} nodad")),
            None => Ok(()),
        }
    }

    /// A host's IPv6 address, if the link has IPv6.
    fn ipv6(&self, number: u8) -> Option<Ipv6Addr> {
        let [first, second, ..] = self.link.ipv6()?.segments();
        Some(Ipv6Addr::new(first, second, 0, 1, 0, 0, 0, number.into()))
    }
}

/// Makes a machine a NAT between its `eth0` and a new bridge, `lan`.
fn translate(router: &Namespace, ports: Ports) -> Result<(), Failure> {
    routes(router)?;
    router.ip("link add lan type bridge\nlink set lan up")?;
    let masquerade = match ports {
        Ports::Kept => "masquerade",
        Ports::Changed => "masquerade fully-random",
        Ports::Shifted => "meta l4proto { tcp, udp } masquerade to : th sport ^ 32768",
    };
    router.run("nft", &["-f", "-"], &rules(masquerade)).map(drop)
}

/// A new machine on a port of the router's bridge.
fn attach(router: &Namespace, port: &str) -> Result<Namespace, Failure> {
    let inside = machine()?;
    router.ip(&format!("link add {port} type veth peer name eth0 netns {}", inside.path()))?;
    router.ip(&format!("link set {port} master lan up"))?;
    inside.ip("link set eth0 up")?;
    Ok(inside)
}

/// A machine's IPv4 address at home: in every home the same ones.
fn ipv4(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(192, 168, 1, number)
}

/// What a router does, for `nft`.
fn rules(masquerade: &str) -> String {
    format!(
        r#"table inet home {{
            map forwarded {{
                type inet_proto . inet_service : ipv4_addr
            }}
            chain inward {{
                type nat hook prerouting priority dstnat
                iifname eth0 meta nfproto ipv4 dnat ip to meta l4proto . th dport map @forwarded
            }}
            chain outward {{
                type nat hook postrouting priority srcnat
                oifname eth0 meta nfproto ipv4 {masquerade}
            }}
            chain through {{
                type filter hook forward priority filter
                policy drop
                ct state established,related accept
                ct status dnat accept
                iifname lan accept
            }}
            chain own {{
                type filter hook input priority filter
                policy drop
                ct state established,related accept
                iifname {{ lan, lo }} accept
                meta l4proto {{ icmp, ipv6-icmp }} accept
            }}
        }}"#
    )
}
