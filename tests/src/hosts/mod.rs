//! A simulated internet of network namespaces, with no route out of this machine.
//!
//! Its addresses look public, because programs treat private and documentation addresses differently, but
//! they exist only in these namespaces. Packets to any other address are dropped silently, and so are
//! unsolicited packets at a NAT.
//!
//! | file | purpose |
//! |---|---|
//! | `namespace` | a machine: one network namespace |
//! | `link` | a machine's link, which can be limited, measured, disconnected and renumbered |
//! | `wire` | a link's delay, loss and queue |
//! | `home` | a NAT router and the hosts behind it |
//! | `port_forwarding` | port forwarding on request (UPnP, PCP) |
//! | `residence` | the four common kinds of home connection |
//! | `stun` | a STUN server |
//! | `server` | starts `miniupnpd` and `coturn` |
//! | `person` | a user who runs commands on a host |
//! | `console` | the text that a command prints for its user |

mod console;
mod home;
mod link;
mod namespace;
mod person;
mod port_forwarding;
mod residence;
mod server;
mod stun;
#[cfg(test)]
mod tests;
mod wire;

use std::cell::Cell;
use std::fs;

use crate::peers::failure::Failure;

pub use console::Console;
pub use home::{Home, Host, Ports};
pub use link::{Direction, Families, Link, Traffic};
pub use namespace::Namespace;
pub use person::Person;
pub use port_forwarding::Asked;
pub use residence::{HomeKind, Residence};
pub use server::Server;
pub use wire::{Conditions, Wire};

/// The core network between all links. It only routes, so broadcasts do not cross it.
pub struct Internet {
    core: Namespace,
    links: Cell<u8>,
}

impl Internet {
    /// An empty internet. Fails without the necessary privileges, or if `ip` is missing.
    pub fn build() -> Result<Internet, Failure> {
        let core = machine().map_err(|failure| {
            Failure::setup(format!(
                "a network of test hosts needs Linux, `ip`, and root or user namespaces: {failure}"
            ))
        })?;
        routes(&core)?;
        core.ip("route add blackhole 0.0.0.0/0\nroute add blackhole ::/0")?;
        Ok(Internet { core, links: Cell::new(0) })
    }

    /// An empty internet for a test, which may also use `nft`. If there can be none, the test is reported as skipped.
    pub fn permitted() -> Option<Internet> {
        let with_nft =
            |internet: Internet| internet.core.run("nft", &["list", "tables"], "").map(|_| internet);
        Internet::build().and_then(with_nft).map_err(crate::skip).ok()
    }

    /// A link with a public host at its end.
    pub fn link(&self, families: Families) -> Result<Link, Failure> {
        self.connect(families, None)
    }

    /// The same with IPv4 only, and with these conditions.
    pub fn wire(&self, conditions: Conditions) -> Result<Link, Failure> {
        self.connect(Families::V4, Some(conditions))
    }

    fn connect(&self, families: Families, conditions: Option<Conditions>) -> Result<Link, Failure> {
        self.links.set(self.links.get() + 1);
        Link::new(&self.core, self.links.get(), families, conditions)
    }

    /// This many links with IPv4 only.
    pub fn links(&self, count: usize) -> Result<Vec<Link>, Failure> {
        (0..count).map(|_| self.link(Families::V4)).collect()
    }

    /// A link with a NAT router at its end.
    pub fn home(&self, ports: Ports, families: Families) -> Result<Home, Failure> {
        Home::new(self.link(families)?, ports)
    }
}

/// An unconnected machine. Duplicate address detection is off, so IPv6 addresses work immediately.
fn machine() -> Result<Namespace, Failure> {
    let machine = Namespace::new()?;
    set(&machine, ["all", "default"].map(|which| format!("ipv6/conf/{which}/accept_dad")), "0")?;
    Ok(machine)
}

/// Enables IP forwarding.
fn routes(machine: &Namespace) -> Result<(), Failure> {
    set(machine, ["ipv4/ip_forward", "ipv6/conf/all/forwarding"].map(String::from), "1")
}

/// Writes settings of a machine's network.
fn set(machine: &Namespace, names: [String; 2], value: &str) -> Result<(), Failure> {
    let write = || names.iter().try_for_each(|name| fs::write(format!("/proc/sys/net/{name}"), value));
    machine.visit(write).map_err(Failure::system(names.join(", ")))
}
