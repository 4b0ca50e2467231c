//! Enforces a minimum download speed on non-members, so that a slow reader cannot hold an upload permit
//! that others are waiting for.

use std::time::{Duration, Instant};

use quinn::SendStream;
use tokio::time::timeout;

use super::peers::SourceError;
use super::transfer::{STALL, write_error};
use crate::permits::Permit;

/// A batch may wait this long for a slow or capped receiver.
const SEND_STALL: Duration = Duration::from_secs(120);

/// An upload's progress, and the minimum speed that it must keep.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// A non-member's permit, and the bytes per second below which it must give that up.
    permit: Option<(Permit, u64)>,
    sent: u64,
    /// How long the receiver kept us waiting. Waits for our own priorities do not count.
    pub(super) waited: Duration,
}

impl Pace {
    /// The pace of an upload to a non-member that holds a permit.
    pub(crate) fn of_non_member(permit: Permit, least: u64) -> Pace {
        Pace { permit: Some((permit, least)), ..Pace::default() }
    }

    /// Hands a batch to the receiver.
    pub(crate) async fn write(&mut self, send: &mut SendStream, batch: Vec<u8>) -> Result<(), SourceError> {
        let (length, begun) = (batch.len() as u64, Instant::now());
        tokio::select! {
            written = timeout(SEND_STALL, send.write_chunk(batch.into())) => match written {
                Ok(written) => written.map_err(write_error)?,
                Err(_) => return Err(SourceError::Stalled(SEND_STALL)),
            },
            () = self.has_to_go() => return Err(SourceError::Stalled(self.waited + begun.elapsed())),
        }
        self.sent += length;
        self.waited += begun.elapsed();
        Ok(())
    }

    /// Returns when the receiver is too slow and another peer is waiting for its permit.
    async fn has_to_go(&self) {
        let Some((permit, least)) = &self.permit else { return std::future::pending().await };
        tokio::time::sleep(self.timeout(*least)).await;
        permit.is_wanted().await;
    }

    /// How much longer the receiver may take for the next batch.
    fn timeout(&self, least: u64) -> Duration {
        let allowed = STALL + Duration::from_secs(self.sent / least.max(1));
        allowed.saturating_sub(self.waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receiver_earns_time_with_what_it_takes() {
        let pace = |sent, waited| Pace { permit: None, sent, waited: Duration::from_secs(waited) };
        assert_eq!(pace(0, 0).timeout(1000), STALL);
        assert_eq!(pace(60_000, 60).timeout(1000), STALL);
        assert_eq!(pace(60_000, 70).timeout(1000), STALL - Duration::from_secs(10));
        assert_eq!(pace(60_000, 120).timeout(1000), Duration::ZERO);
    }
}
