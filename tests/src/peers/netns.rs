//! A test network that can be partitioned and throttled. Each peer has its own network namespace, connected
//! to a switch by a veth pair. A partition moves some ports to a second bridge, and a token bucket at each
//! end of the pair limits the link's bandwidth.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde::Deserialize;

use super::failure::Failure;
use super::namespace::Namespace;

const PORT: u16 = 4001;
/// The main bridge, and the bridge for partitioned peers.
const BRIDGES: [&str; 2] = ["together", "apart"];

/// The traffic sent at one end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Carried {
    /// Bytes, those of Ethernet, IP and UDP with them.
    pub bytes: u64,
    /// Packets.
    pub packets: u64,
    /// Packets that found the queue full.
    pub drops: u64,
}

/// What went through an interface one way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Through {
    /// Bytes, those of Ethernet with them.
    pub bytes: u64,
    /// Packets.
    pub packets: u64,
}

impl Through {
    /// Bytes of IP packets.
    pub fn of_ip(&self) -> u64 {
        /// Two addresses and a type.
        const ETHERNET: u64 = 14;
        self.bytes.saturating_sub(ETHERNET * self.packets)
    }
}

#[derive(Deserialize)]
struct Interface {
    stats64: Statistics,
}

#[derive(Deserialize)]
struct Statistics {
    rx: Through,
    tx: Through,
}

/// The network.
pub struct Network {
    switch: Namespace,
    peers: Vec<Namespace>,
}

impl Network {
    /// A network of this many peers.
    pub fn build(peers: usize) -> Result<Network, Failure> {
        let switch = Namespace::new()?;
        for bridge in BRIDGES {
            switch.ip(&format!("link add {bridge} type bridge\nlink set {bridge} up"))?;
        }
        let namespaces = (0..peers).map(|_| Namespace::new()).collect::<Result<_, _>>()?;
        let network = Network { switch, peers: namespaces };
        (0..peers).try_for_each(|peer| network.plug(peer))?;
        Ok(network)
    }

    fn plug(&self, peer: usize) -> Result<(), Failure> {
        let (inside, port) = (&self.peers[peer], port(peer));
        let at = inside.path();
        self.switch.ip(&format!("link add {port} type veth peer name eth0 netns {at}"))?;
        self.switch.ip(&format!("link set {port} master {} up", BRIDGES[0]))?;
        inside.ip(&format!("address add {}/24 dev eth0\nlink set eth0 up", home(peer).ip()))
    }

    /// A peer's namespace.
    pub fn namespace(&self, peer: usize) -> Namespace {
        self.peers[peer].clone()
    }

    /// Limits the peer's link to `rate` bytes per second each way, with a queue of length `buffer`; excess
    /// packets are dropped.
    pub fn throttle(&self, peer: usize, rate: u64, buffer: Duration) -> Result<(), Failure> {
        let rate_text = format!("{}bit", 8 * rate);
        // Two packets, or what a clock of 100 Hz has to hand out at a time.
        let burst = (rate / 100).max(3_200).to_string();
        let waits = format!("{}ms", buffer.as_millis().max(1));
        for (namespace, device) in self.ends(peer) {
            let bucket = format!("root tbf rate {rate_text} burst {burst} latency {waits}");
            namespace.run("tc", &["-batch", "-"], &format!("qdisc add dev {device} {bucket}"))?;
        }
        Ok(())
    }

    /// The traffic on the peer's link so far: from the peer, then to it.
    pub fn carried(&self, peer: usize) -> Result<[Carried; 2], Failure> {
        let [up, down] = self.ends(peer).map(|(namespace, device)| {
            let said = namespace.run("tc", &["-s", "-j", "qdisc", "show", "dev", &device], "")?;
            let mut parsed: Vec<Carried> = serde_json::from_slice(&said).map_err(Failure::setup)?;
            parsed.pop().ok_or_else(|| Failure::setup(format!("tc knows no queue of {device}")))
        });
        Ok([up?, down?])
    }

    /// What went through the peer's interface so far, as its kernel counts: sent, received.
    pub fn counted(&self, peer: usize) -> Result<[Through; 2], Failure> {
        let said = self.peers[peer].run("ip", &["-s", "-j", "link", "show", "dev", "eth0"], "")?;
        let mut links: Vec<Interface> = serde_json::from_slice(&said).map_err(Failure::setup)?;
        let link = links.pop().ok_or_else(|| Failure::setup("ip knows no eth0"))?;
        Ok([link.stats64.tx, link.stats64.rx])
    }

    /// The two ends of a peer's link: upload, then download.
    fn ends(&self, peer: usize) -> [(&Namespace, String); 2] {
        [(&self.peers[peer], "eth0".into()), (&self.switch, port(peer))]
    }

    /// Cuts these peers off from the others, and the others from them.
    pub fn cut(&self, some: &[usize]) -> Result<(), Failure> {
        some.iter().try_for_each(|peer| self.connect(*peer, BRIDGES[1]))
    }

    /// Heals the partition.
    pub fn heal(&self) -> Result<(), Failure> {
        (0..self.peers.len()).try_for_each(|peer| self.connect(peer, BRIDGES[0]))
    }

    fn connect(&self, peer: usize, bridge: &str) -> Result<(), Failure> {
        self.switch.ip(&format!("link set {} master {bridge}", port(peer)))
    }
}

/// Where a peer listens.
pub fn home(peer: usize) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 77, 0, peer as u8 + 1)), PORT)
}

fn port(peer: usize) -> String {
    format!("port{peer}")
}
