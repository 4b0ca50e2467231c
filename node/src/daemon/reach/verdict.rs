//! Says who can reach a node, and how to let more peers in.

use serde::{Deserialize, Serialize};

use super::{RELAY_COMMAND, SUGGESTED_STUN};
use crate::daemon::settings::Config;
use crate::terminal::hints::dir_flag;
use crate::terminal::output::Output;
use driftless_runtime::session::node::{Exposure, Nat, Reach, RouterAnswer, When, target_of};
use driftless_runtime::store::Folder;

/// What decides who can reach a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub exposure: Exposure,
    /// The names of the sessions that need no invitation to be read.
    pub readable: Vec<String>,
    /// Whether they keep the node from asking the router.
    pub is_withheld: bool,
    pub has_bootstrap: bool,
    pub has_proxy: bool,
    /// The ID that `invite` needs if several sessions are running.
    pub session: Option<String>,
}

impl Verdict {
    pub(crate) fn new(exposure: Exposure, folder: &Folder, config: &Config) -> Verdict {
        Verdict {
            readable: super::readable(folder).into_iter().map(|(_, name)| name).collect(),
            is_withheld: exposure.router == RouterAnswer::NotAsked
                && super::when_to_ask_router(folder, config) == Some(When::Seen),
            has_bootstrap: !config.bootstrap.is_empty(),
            has_proxy: config.node.proxy.is_some(),
            session: None,
            exposure,
        }
    }

    pub(crate) fn say(&self, output: Output) {
        output.note(&format!("reach: {}", self.text()));
    }

    /// The text with the router's reason for a refusal, which `new` has no room for.
    pub(crate) fn with_reason(&self) -> String {
        let reason = self.exposure.refusal.as_ref().filter(|_| self.for_anyone().is_none());
        self.text()
            + &reason.map_or(String::new(), |reason| format!(". Port forwarding has failed ({reason})"))
    }

    pub(crate) fn text(&self) -> String {
        let names = self.readable.join(" and ");
        let mut sentences = Vec::new();
        match self.for_anyone() {
            Some(way) if names.is_empty() => sentences.push(way),
            Some(way) => sentences.extend([way, format!("Reading {names} needs no invitation")]),
            None => {
                sentences.push(self.for_some());
                sentences.extend(self.has_bootstrap.then(|| "No public bootstrap node answers".into()));
                if self.is_withheld && self.exposure.widest() != Some(Reach::Machine) {
                    sentences.push(format!(
                        "The router was not asked to open a port, because anyone could then read {names}; {} allows that",
                        self.invite("--publish")
                    ));
                }
            }
        }
        sentences.join(". ")
    }

    /// How any peer can reach the node, if it can.
    fn for_anyone(&self) -> Option<String> {
        let exposure = &self.exposure;
        Some(if let RouterAnswer::Opened(at) = exposure.router {
            format!(
                "the router has opened port {} and the data ports, so anyone can reach this node at {}. They close when it \
                 stops, and --no-upnp keeps them closed",
                at.port(),
                at.ip()
            )
        } else if let Some(address) = &exposure.advertised {
            format!(
                "anyone can reach this node at {} (--advertise) if that port is open. If not, joiners will send you a reply",
                target_of(address)
            )
        } else if let Some(ip) = exposure.public_ipv4() {
            format!("anyone can reach this node at {ip}, unless a firewall blocks it")
        } else if exposure.has_relay() && !self.has_bootstrap {
            "joiners can reach this node through a peer that relays for it. If that does not answer, `join` names the next step"
                .into()
        } else if exposure.has_relay() {
            "anyone can reach this node through a relay. If either side's NAT changes ports, that must be a bootstrap node \
             with --relay"
                .into()
        } else {
            return None;
        })
    }

    /// Who can reach a node that has no open port and no relay, and the next step.
    fn for_some(&self) -> String {
        let exposure = &self.exposure;
        if self.has_proxy {
            let who = if exposure.addresses.is_empty() { "no" } else { "only local" };
            return format!(
                "with --proxy this node accepts {who} connections. Joiners need {}",
                self.relay_step()
            );
        }
        if matches!(exposure.widest(), None | Some(Reach::Machine)) {
            return "only this machine can reach this node, which listens on loopback only. For others, restart it with \
                    `driftless run --listen auto`"
                .into();
        }
        let behind_nat = |ip| {
            format!(
                "this node is behind NAT at {ip}, so joiners in other networks must send you the reply that `join` prints"
            )
        };
        let step = match exposure.nat {
            Nat::KeepsPorts(ip) => return behind_nat(ip),
            Nat::OtherPort(outer) => return behind_nat(outer.ip()),
            Nat::ChangesPorts(_) => {
                let ways = if exposure.has_ipv6() { "UPnP or IPv6" } else { "UPnP" };
                return format!(
                    "this node's NAT changes ports, so joiners in other networks need {ways}, and send you a reply. Others need {}",
                    self.relay_step()
                );
            }
            Nat::NoAnswer => {
                format!("The STUN server reports no address; try another with {}", self.invite("--stun HOST"))
            }
            Nat::NotAsked => format!(
                "For others, ask a STUN server for its public address with {}, or use --bootstrap",
                self.invite(&format!("--stun {SUGGESTED_STUN}"))
            ),
        };
        let who = match exposure.router {
            _ if exposure.may_have_vpn() && !exposure.has_ipv6() => {
                "only the local network, and a mesh VPN if you use one, can reach this node: it has only private addresses"
            }
            _ if exposure.has_ipv6() => {
                "joiners with IPv6 can reach this node, but must send you a reply if it has a firewall"
            }
            RouterAnswer::SecondNat => {
                "only the local network can reach this node: its router is behind a second NAT"
            }
            RouterAnswer::NotAsked => {
                "only the local network can reach this node: it has only private addresses"
            }
            _ => {
                "only the local network can reach this node: it has only private addresses, and no router opened a port"
            }
        };
        format!("{who}. {step}")
    }

    /// What connects two peers that have no direct path.
    pub(crate) fn relay_step(&self) -> String {
        format!(
            "a mesh VPN, or `{RELAY_COMMAND}` on a public HOST and then {}",
            self.invite("--bootstrap HOST")
        )
    }

    /// The `invite` command for this node, in backticks.
    pub(crate) fn invite(&self, flags: &str) -> String {
        let session = self.session.as_ref().map_or(String::new(), |id| format!(" {id}"));
        let command = format!("driftless invite{session} {flags}");
        format!("`{}{}`", command.trim_end(), dir_flag())
    }
}
