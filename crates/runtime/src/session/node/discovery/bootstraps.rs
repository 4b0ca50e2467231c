//! Connects to bootstrap nodes: publicly dialable peers that relay messages for peers behind NAT.

use std::time::Duration;

use driftless_protocol::PeerKey;

use super::seed_addresses::SeedAddresses;
use crate::session::node::router::Router;

/// Retry intervals for a bootstrap node that does not answer: at first, and after `TRIES` attempts.
const SOON: Duration = Duration::from_secs(5);
const LATER: Duration = Duration::from_secs(60);
const TRIES: u32 = 64;

/// One bootstrap node, whose key is not known yet.
pub(crate) struct Bootstrap {
    pub seed_addresses: SeedAddresses,
    pub router: Router,
}

impl Bootstrap {
    /// Dials it until it answers, and stays connected from then on.
    pub(crate) async fn keep(self) {
        let mut connected = self.router.connected();
        for tries in 0.. {
            self.seed_addresses.knock(|| self.peer().is_some()).await;
            let pause = if tries < TRIES { SOON } else { LATER };
            let answered = connected.wait_for(|_| self.peer().is_some());
            if let Ok(Err(_)) = tokio::time::timeout(pause, answered).await {
                // The control plane has stopped.
                return;
            }
            if let Some(peer) = self.peer() {
                return self.seed_addresses.control.keep(peer, self.seed_addresses.addresses.clone());
            }
        }
    }

    /// The peer connected at these addresses.
    fn peer(&self) -> Option<PeerKey> {
        self.seed_addresses.addresses.iter().find_map(|address| self.router.found_at(address))
    }
}
