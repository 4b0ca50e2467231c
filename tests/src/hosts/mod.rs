//! An internet made of network namespaces, with no way out of this machine.
//!
//! Its addresses look global, since programs treat private and documentation addresses otherwise; they
//! exist in these namespaces only. What is sent anywhere else is lost without a word, and so is what nobody
//! behind a router asked for.
//!
//! | file | idea |
//! |---|---|
//! | `line` | what joins a machine to everybody else: pulled, put back, given another address |
//! | `home` | a router, and the hosts behind it |
//! | `obliging` | it forwards ports when it is asked to |
//! | `person` | types the commands of the README at a host |

mod home;
mod line;
mod obliging;
mod person;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fs;
use std::io::{Write, stderr};

use crate::peers::failure::Failure;
use crate::peers::namespace::Namespace;

pub use home::{Home, Host, Ports};
pub use line::{Families, Line};
pub use obliging::Asked;
pub use person::Person;

/// What is between all lines. It only routes: nobody sees another's broadcasts.
pub struct Internet {
    core: Namespace,
    lines: Cell<u8>,
}

impl Internet {
    /// One without anybody. Fails where this process may not make it, or where `ip` or `nft` is missing.
    pub fn build() -> Result<Internet, Failure> {
        let core = machine()?;
        core.run("nft", &["list", "tables"], "")?;
        routes(&core)?;
        core.ip("route add blackhole 0.0.0.0/0\nroute add blackhole ::/0")?;
        Ok(Internet { core, lines: Cell::new(0) })
    }

    /// The same for a test: where there can be none it says why, and past the harness, which would keep to itself what
    /// a test says that passes.
    pub fn permitted() -> Option<Internet> {
        let skipped = |failure: &Failure| {
            drop(writeln!(stderr(), "skipped, because test hosts cannot be created: {failure}"))
        };
        Internet::build().inspect_err(skipped).ok()
    }

    /// A line with a public host at its end.
    pub fn line(&self, families: Families) -> Result<Line, Failure> {
        self.lines.set(self.lines.get() + 1);
        Line::new(&self.core, self.lines.get(), families)
    }

    /// A line with a router at its end.
    pub fn home(&self, ports: Ports, families: Families) -> Result<Home, Failure> {
        Home::new(self.line(families)?, ports)
    }
}

/// A machine without a cable. It uses IPv6 addresses at once, without asking for seconds whether they are taken.
fn machine() -> Result<Namespace, Failure> {
    let machine = Namespace::new()?;
    set(&machine, ["all", "default"].map(|which| format!("ipv6/conf/{which}/accept_dad")), "0")?;
    Ok(machine)
}

/// Lets a machine pass on what is for others.
fn routes(machine: &Namespace) -> Result<(), Failure> {
    set(machine, ["ipv4/ip_forward", "ipv6/conf/all/forwarding"].map(String::from), "1")
}

/// Writes settings of a machine's network.
fn set(machine: &Namespace, names: [String; 2], value: &str) -> Result<(), Failure> {
    let write = || names.iter().try_for_each(|name| fs::write(format!("/proc/sys/net/{name}"), value));
    machine.visit(write).map_err(Failure::system(names.join(", ")))
}
