//! A router that forwards ports on request, using Debian's `miniupnpd`.

use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::Home;
use crate::peers::failure::Failure;
use crate::peers::process::Process;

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

/// It forwards until this is dropped.
pub struct PortForwarding {
    _daemon: Process,
    _files: TempDir,
}

impl Home {
    /// Lets the router forward ports when it is asked to in this way. Fails where the program is not installed.
    pub fn forward_on_request(&self, by: Asked) -> Result<PortForwarding, Failure> {
        let router = &self.link.end;
        router.run("nft", &["-f", "-"], CHAINS)?;
        let folder = tempfile::tempdir().map_err(Failure::system("a folder"))?;
        let settings = folder.path().join("settings");
        let answers = match by {
            Asked::Upnp => "enable_upnp=yes\nenable_natpmp=no\n",
            Asked::Pcp => "enable_upnp=no\nenable_natpmp=yes\n",
        };
        std::fs::write(&settings, format!("{SETTINGS}{answers}")).map_err(Failure::system("a file"))?;
        let mut program = Command::new("miniupnpd");
        program.arg("-d").arg("-f").arg(settings).arg("-P").arg(folder.path().join("pid"));
        program.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        router.hold(&mut program);
        let child = program.spawn().map_err(Failure::system("miniupnpd"))?;
        Ok(PortForwarding { _daemon: Process(child), _files: folder })
    }
}
