//! A simulated link between a machine and the internet.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::wire::Wire;
use super::{Conditions, Namespace};
use crate::peers::failure::Failure;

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

/// A direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the machine.
    Up,
    /// To the machine.
    Down,
}

impl Direction {
    /// Up, then down.
    pub const BOTH: [Direction; 2] = [Direction::Up, Direction::Down];
}

/// The traffic in one direction of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    /// Bytes, including Ethernet, IP and UDP headers.
    pub bytes: u64,
    /// Packets.
    pub packets: u64,
    /// Dropped packets.
    pub drops: u64,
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
    wire: Option<Wire>,
}

impl Link {
    pub(super) fn new(
        core: &Namespace,
        number: u8,
        families: Families,
        conditions: Option<Conditions>,
    ) -> Result<Link, Failure> {
        let mut link =
            Link { end: super::machine()?, core: core.clone(), number, moves: 0, families, wire: None };
        let (port, at) = (link.port(), link.end.path());
        match conditions {
            Some(conditions) => {
                link.wire = Some(Wire::new([(&link.end, "eth0"), (core, &port)], conditions, number.into())?)
            }
            None => core.ip(&format!("link add {port} type veth peer name eth0 netns {at}"))?,
        }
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
    pub(crate) fn ipv6(&self) -> Option<Ipv6Addr> {
        (self.families != Families::V4).then(|| Ipv6Addr::new(0x2a00, self.number.into(), 0, 0, 0, 0, 0, 1))
    }

    /// Pulls the cable. On a link with conditions that happens beyond the machine's own cable, so it does not notice.
    pub fn pull(&self) -> Result<(), Failure> {
        if let Some(wire) = &self.wire {
            wire.set_cut(true);
            return Ok(());
        }
        self.core.ip(&format!("link set {} down", self.port()))
    }

    /// Puts it back.
    pub fn plug(&self) -> Result<(), Failure> {
        self.wire.iter().for_each(|wire| wire.set_cut(false));
        let port = self.port();
        let up = format!(
            "link set {port} up
             address replace 5.0.0.1/32 dev {port}
             address replace fe80::1/64 dev {port} nodad\n"
        );
        self.core.ip(&(up + &self.routes("replace")))
    }

    /// Limits one direction to `rate` bytes per second with a token bucket, whose queue has the length `buffer`.
    pub fn limit(&self, direction: Direction, rate: u64, buffer: Duration) -> Result<(), Failure> {
        let (machine, device) = self.sender(direction);
        // Two packets, or what a clock of 100 Hz has to hand out at a time.
        let burst = (rate / 100).max(3_200);
        let bucket =
            format!("tbf rate {}bit burst {burst} latency {}ms", 8 * rate, buffer.as_millis().max(1));
        machine.run("tc", &["-batch", "-"], &format!("qdisc add dev {device} root {bucket}")).map(drop)
    }

    /// The traffic so far, as the queue of [`Link::limit`] counts it.
    pub fn queued(&self, direction: Direction) -> Result<Traffic, Failure> {
        let (machine, device) = self.sender(direction);
        let output = machine.run("tc", &["-s", "-j", "qdisc", "show", "dev", &device], "")?;
        let mut queues: Vec<Traffic> = serde_json::from_slice(&output).map_err(Failure::setup)?;
        queues.pop().ok_or_else(|| Failure::setup(format!("tc shows no queue on {device}")))
    }

    /// The traffic so far, as the machine's network interface counts it.
    pub fn traffic(&self, direction: Direction) -> Result<Traffic, Failure> {
        const COUNTERS: &str = "/proc/thread-self/net/dev";
        let table =
            self.end.visit(|| std::fs::read_to_string(COUNTERS)).map_err(Failure::system(COUNTERS))?;
        let row = table.lines().find_map(|line| line.trim().strip_prefix("eth0:")).unwrap_or_default();
        let numbers: Vec<u64> = row.split_whitespace().filter_map(|word| word.parse().ok()).collect();
        // Eight columns for what was received come first.
        match numbers.get(if direction == Direction::Up { 8.. } else { 0.. }) {
            Some(&[bytes, packets, _errors, drops, ..]) => Ok(Traffic { bytes, packets, drops }),
            _ => Err(Failure::setup(format!("{COUNTERS} has no counters for eth0"))),
        }
    }

    /// The machine and the device that send in this direction.
    fn sender(&self, direction: Direction) -> (&Namespace, String) {
        match direction {
            Direction::Up => (&self.end, "eth0".into()),
            Direction::Down => (&self.core, self.port()),
        }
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
