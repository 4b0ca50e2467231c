//! `driftless join --list HOST`: lists the open sessions known to a bootstrap node.

use std::time::Duration;

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::agreed::manifest::SignedManifest;
use driftless_protocol::{Hash, PeerKey};
use rand::TryRng;
use rand::rngs::SysRng;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::daemon::addresses;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_network::control::{Control, ControlConfig, ControlEvent, Proxy};
use driftless_network::directory::{self, DIRECTORY, Listed};
use driftless_protocol::basics::quantity::bytes;

/// Timeout for connecting to the bootstrap node.
const ANSWER: Duration = Duration::from_secs(15);

/// Prints the sessions, largest first. This writes nothing to the data folder.
pub(crate) async fn run(host: &str, proxy: Option<Proxy>, output: Output) -> Result<(), CommandError> {
    let addresses = addresses::seed_address(host)?;
    let mut seed = [0; 32];
    SysRng.try_fill_bytes(&mut seed).map_err(|error| CommandError::Failed(error.to_string()))?;
    let config = ControlConfig { listen: Vec::new(), proxy: proxy.clone(), ..ControlConfig::loopback(seed) };
    let (control, mut events) =
        Control::start(config).await.map_err(driftless_runtime::session::node::NodeError::from)?;
    addresses.into_iter().for_each(|address| control.dial(address, None));
    let listed = match timeout(ANSWER, connected(&mut events)).await {
        Ok(Some(peer)) => control.request(*DIRECTORY, peer, Vec::new()).await.ok(),
        _ => {
            let through = proxy.map_or_else(String::new, |proxy| format!(" through the proxy {proxy}"));
            return Err(CommandError::Failed(format!(
                "no bootstrap node answers at {host}{through}; check the address and port"
            )));
        }
    };
    control.shutdown().await;
    let listed = listed.and_then(|bytes| directory::from_bytes(&bytes).ok());
    let no_list = || {
        CommandError::Failed(format!(
            "{host} is reachable but does not list sessions; it must run with --directory"
        ))
    };
    let sessions: Vec<Session> = listed.ok_or_else(no_list)?.into_iter().filter_map(Session::read).collect();
    for session in &sessions {
        let Session { id, name, parameters, download, peers, invitation } = session;
        let object = json!({
            "event": "open", "session": id, "name": name, "parameters": parameters, "download": download,
            "peers": peers, "invitation": invitation,
        });
        output.result(&object, || {
            let there = if *peers == 1 { "1 peer is".to_owned() } else { format!("{peers} peers are") };
            let download = bytes(*download);
            format!(
                "{name}: {parameters} parameters, {download} to download; {there} online\n  driftless join \
                 {invitation}\n"
            )
        });
    }
    if sessions.is_empty() {
        output.note(&format!("no session is open at {host}"));
    }
    Ok(())
}

async fn connected(events: &mut mpsc::Receiver<ControlEvent>) -> Option<PeerKey> {
    loop {
        if let ControlEvent::Connected { peer, .. } = events.recv().await? {
            return Some(peer);
        }
    }
}

/// A listed session.
struct Session {
    id: Hash,
    name: String,
    parameters: u64,
    download: u64,
    peers: u32,
    invitation: String,
}

impl Session {
    /// Trusts only the signed manifest. A peer that joins with this invitation verifies the chain from
    /// genesis.
    fn read(listed: Listed) -> Option<Session> {
        let manifest = SignedManifest::from_bytes(&listed.manifest).ok()?;
        let charter = Charter::new(manifest.manifest().clone()).ok()?;
        let session = charter.session;
        let invitation = Invitation {
            session,
            height: 0,
            block: session,
            seats: charter.initial_seats(),
            addresses: listed.addresses,
            ticket: None,
        };
        Some(Session {
            id: session,
            name: charter.manifest.name.clone(),
            parameters: charter.manifest.model.parameters(),
            download: charter.texts().iter().chain(&charter.beginnings()).map(|file| file.length).sum(),
            peers: listed.peers,
            invitation: invitation.shortened().to_text().ok()?,
        })
    }
}
