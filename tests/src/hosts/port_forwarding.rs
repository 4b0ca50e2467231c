//! A router that forwards ports on request, using Debian's `miniupnpd`.

use super::{Home, Server};
use crate::peers::failure::Failure;

/// The chains that it fills.
const CHAINS: &str = "table inet upnp {
    chain asked { }
    chain through { }
    chain back { }
    chain inward { type nat hook prerouting priority -110; jump asked; }
    chain outward { type nat hook postrouting priority 90; jump back; }
    chain forward { type filter hook forward priority -5; jump through; }
}";
const SETTINGS: &str = "ext_ifname=eth0
listening_ip=lan
secure_mode=yes
uuid=00000000-0000-0000-0000-000000000001
upnp_table_name=upnp
upnp_nat_table_name=upnp
upnp_forward_chain=through
upnp_nat_chain=asked
upnp_nat_postrouting_chain=back
allow 1024-65535 0.0.0.0/0 1024-65535
";

/// The port mapping protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asked {
    /// By UPnP.
    Upnp,
    /// By the Port Control Protocol, or NAT-PMP.
    Pcp,
}

impl Home {
    /// Lets the router forward ports when it is asked to in this way. Fails where the program is not installed.
    pub fn forward_on_request(&self, by: Asked) -> Result<Server, Failure> {
        self.router.run("nft", &["-f", "-"], CHAINS)?;
        let (answers, port) = match by {
            Asked::Upnp => ("enable_upnp=yes\nenable_natpmp=no\n", 1900),
            Asked::Pcp => ("enable_upnp=no\nenable_natpmp=yes\n", 5351),
        };
        let settings = format!("{SETTINGS}{answers}");
        Server::start(&self.router, "miniupnpd", "-d -f settings -P pid", &[("settings", &settings)], port)
    }

    /// The number of ports that the router forwards because it was asked to.
    pub fn requested_ports(&self) -> Result<usize, Failure> {
        let rules = self.router.run("nft", &["list", "ruleset"], "")?;
        let rules = String::from_utf8_lossy(&rules);
        Ok(rules.split_once("table inet upnp").map_or(0, |(_, table)| table.matches(" dnat ").count()))
    }
}
