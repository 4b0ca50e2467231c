//! Dials addresses whose peer keys are unknown, such as those in an invitation.

use std::time::Duration;

use libp2p::Multiaddr;

use driftless_network::control::Control;

/// Delay between dials, since one of the first addresses often answers.
const STAGGER: Duration = Duration::from_millis(250);
/// Interval between rounds of dialling.
const AGAIN: Duration = Duration::from_secs(5);

/// Addresses to dial.
pub(crate) struct SeedAddresses {
    pub control: Control,
    pub addresses: Vec<Multiaddr>,
}

impl SeedAddresses {
    /// Dials each address once, without waiting for earlier dials, until `met` returns true.
    pub(crate) async fn knock(&self, met: impl Fn() -> bool) {
        for address in &self.addresses {
            if met() {
                return;
            }
            self.control.dial(address.clone(), None);
            tokio::time::sleep(STAGGER).await;
        }
    }

    /// Keeps dialling all addresses until it is dropped.
    pub(crate) async fn keep_knocking(&self) {
        loop {
            self.knock(|| false).await;
            tokio::time::sleep(AGAIN).await;
        }
    }
}
