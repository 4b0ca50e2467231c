//! Tells relayed connections from direct ones, and moves from the former to the latter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driftless_protocol::PeerKey;
use quinn::{Connection, VarInt};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::plane::{DataPlane, Inner};
use super::transfer::STALL;
use super::tunnels::is_relayed;
use super::wire::CLOSE_DONE;

/// The pause between attempts at a direct connection. A NAT keeps its mapping for longer, so the two peers' attempts punch a
/// hole without being synchronized.
const RETRY: Duration = Duration::from_secs(5);

/// How blobs travel to a peer. The preferred route sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Route {
    /// Over UDP, or inside a direct control connection.
    Direct,
    /// Through a [data relay](crate::relay).
    Relayed,
}

impl Route {
    pub(super) fn of(connection: &Connection) -> Route {
        if is_relayed(connection.remote_address()) { Route::Relayed } else { Route::Direct }
    }
}

impl DataPlane {
    /// The route that the next transfer takes to each connected peer.
    pub fn routes(&self) -> BTreeMap<PeerKey, Route> {
        self.inner.peers.connected().iter().map(|(peer, connection)| (*peer, Route::of(connection))).collect()
    }
}

/// Dials `peer` directly for as long as `relayed` is the best connection. Once it is not, closes it after its last transfer.
pub(super) async fn leave_relay(inner: Arc<Inner>, peer: PeerKey, relayed: Connection) {
    let is_best = || inner.peers.live(&peer).is_some_and(|best| best.stable_id() == relayed.stable_id());
    let frames = || {
        let stats = relayed.stats();
        stats.frame_rx.stream + stats.frame_tx.stream
    };
    let unused = async {
        loop {
            sleep(RETRY).await;
            if is_best() {
                let dialer = inner.dialer();
                let candidates = dialer.candidates(&inner.peers.addresses(&peer));
                if let Ok(direct) = dialer.directly(peer, &candidates).await {
                    inner.adopt(peer, direct);
                }
            } else if inner.peers.route(&peer) == Some(Route::Direct) {
                let before = frames();
                sleep(STALL).await;
                if frames() == before && !is_best() {
                    return;
                }
            }
        }
    };
    tokio::select! {
        _ = relayed.closed() => {}
        () = unused => relayed.close(VarInt::from_u32(CLOSE_DONE), b"replaced"),
    }
}
