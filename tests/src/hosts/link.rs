//! A simulated link between a machine and the internet.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::peers::failure::Failure;
use crate::peers::namespace::Namespace;

/// The address families of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Families {
    /// IPv4 alone.
    V4,
    /// IPv6 alone.
    V6,
    /// Both.
    Both,
}

/// A link, and the machine at its end.
pub struct Link {
    /// The machine: a public host, or a router.
    pub end: Namespace,
    core: Namespace,
    number: u8,
    /// How often it got another address.
    moves: u8,
    families: Families,
}

impl Link {
    pub(super) fn new(core: &Namespace, number: u8, families: Families) -> Result<Link, Failure> {
        let link = Link { end: super::machine()?, core: core.clone(), number, moves: 0, families };
        let (port, at) = (link.port(), link.end.path());
        core.ip(&format!("link add {port} type veth peer name eth0 netns {at}"))?;
        link.end.ip("link set eth0 up")?;
        link.plug()?;
        link.number()?;
        Ok(link)
    }

    /// Its public addresses.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.ipv4().map(IpAddr::V4).into_iter().chain(self.ipv6().map(IpAddr::V6)).collect()
    }

    /// Its public IPv4 address.
    pub fn ipv4(&self) -> Option<Ipv4Addr> {
        (self.families != Families::V6).then(|| Ipv4Addr::new(5, 1, self.moves, self.number))
    }

    /// Its first IPv6 address; all others that begin with the same 32 bits are its own, too.
    pub fn ipv6(&self) -> Option<Ipv6Addr> {
        (self.families != Families::V4).then(|| Ipv6Addr::new(0x2a00, self.number.into(), 0, 0, 0, 0, 0, 1))
    }

    /// Pulls the cable.
    pub fn pull(&self) -> Result<(), Failure> {
        self.core.ip(&format!("link set {} down", self.port()))
    }

    /// Puts it back.
    pub fn plug(&self) -> Result<(), Failure> {
        let port = self.port();
        let up = format!(
            "link set {port} up
             address replace 5.0.0.1/32 dev {port}
             address replace fe80::1/64 dev {port} nodad\n"
        );
        self.core.ip(&(up + &self.routes("replace")))
    }

    /// Limits what the machine sends, in kbit/s.
    pub fn limit_uplink(&self, kbit: u32) -> Result<(), Failure> {
        limit(&self.end, "eth0", kbit)
    }

    /// Limits what the machine receives, in kbit/s.
    pub fn limit_downlink(&self, kbit: u32) -> Result<(), Failure> {
        limit(&self.core, &self.port(), kbit)
    }

    /// Changes its IPv4 address, as providers do overnight.
    pub fn renumber(&mut self) -> Result<(), Failure> {
        let Some(before) = self.ipv4() else { return Ok(()) };
        self.core.ip(&self.routes("delete"))?;
        self.end.ip(&format!("address delete {before}/32 dev eth0"))?;
        self.moves += 1;
        self.core.ip(&self.routes("replace"))?;
        self.number()
    }

    /// Configures the machine's addresses and default routes.
    fn number(&self) -> Result<(), Failure> {
        let ipv4 = self.ipv4().map(|ip| {
            format!(
                "address replace {ip}/32 dev eth0
                 route replace 5.0.0.1 dev eth0
                 route replace 0.0.0.0/0 via 5.0.0.1\n"
            )
        });
        let ipv6 = self.ipv6().map(|ip| {
            format!(
                "address replace {ip}/128 dev eth0 nodad
                 route replace ::/0 via fe80::1 dev eth0"
            )
        });
        self.end.ip(&(ipv4.unwrap_or_default() + &ipv6.unwrap_or_default()))
    }

    /// The routes to this link, for `ip route`.
    fn routes(&self, verb: &str) -> String {
        let port = self.port();
        let ipv4 = self.ipv4().map(|ip| format!("route {verb} {ip}/32 dev {port}\n"));
        let ipv6 = self.ipv6().map(|ip| {
            let [first, second, ..] = ip.segments();
            format!("route {verb} {first:x}:{second:x}::/32 via {ip} dev {port} onlink\n")
        });
        ipv4.unwrap_or_default() + &ipv6.unwrap_or_default()
    }

    fn port(&self) -> String {
        format!("line{}", self.number)
    }
}

/// Puts a token bucket on the traffic that leaves through a device.
fn limit(host: &Namespace, device: &str, kbit: u32) -> Result<(), Failure> {
    let shaping = format!("qdisc add dev {device} root tbf rate {kbit}kbit burst 3200 latency 200ms");
    host.run("tc", &["-batch", "-"], &shaping).map(drop)
}
