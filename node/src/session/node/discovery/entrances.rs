//! Addresses where somebody of a session is expected, and nobody knows who: those of an invitation.

use std::time::Duration;

use libp2p::Multiaddr;

use crate::control::Control;

/// The next address is tried this long after the one before: often one of the first answers.
const STAGGER: Duration = Duration::from_millis(250);
/// All are tried again after this long.
const AGAIN: Duration = Duration::from_secs(5);

/// Where to knock.
pub(crate) struct Entrances {
    pub control: Control,
    pub addresses: Vec<Multiaddr>,
}

impl Entrances {
    /// Tries each address once, without waiting for the ones before, until somebody was `met`.
    pub async fn knock(&self, met: impl Fn() -> bool) {
        for address in &self.addresses {
            if met() {
                return;
            }
            self.control.dial(address.clone(), None);
            tokio::time::sleep(STAGGER).await;
        }
    }

    /// Tries all again and again until it is dropped.
    pub async fn keep_knocking(&self) {
        loop {
            self.knock(|| false).await;
            tokio::time::sleep(AGAIN).await;
        }
    }
}
