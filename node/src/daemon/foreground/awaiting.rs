//! Says for whom a complete session waits before it ends.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;

use super::Foreground;

/// A peer that gets the result within this time is not mentioned.
const MOMENT: Duration = Duration::from_secs(5);
/// The most peers that are named.
const NAMED: usize = 8;

/// What has been said about a session's wait.
#[derive(Default)]
pub(super) struct Awaiting {
    since: Option<Instant>,
    named: BTreeSet<PeerKey>,
}

impl Foreground {
    /// Names each peer that a session waits for, once.
    pub(super) fn report_awaited(&mut self) {
        for hosted in self.sessions.values_mut().filter(|hosted| hosted.outcome.is_none()) {
            let Some(roster) = hosted.running.as_ref().map(|running| running.control.roster()) else {
                continue;
            };
            let Awaiting { since, named } = &mut hosted.awaiting;
            for (peer, is_downloading) in &roster.awaited {
                let is_due = since.get_or_insert_with(Instant::now).elapsed() > MOMENT || *is_downloading;
                if is_due && named.len() < NAMED && named.insert(*peer) {
                    let name =
                        roster.credit.totals.get(peer).and_then(|total| total.name()).unwrap_or("peer");
                    let what = if *is_downloading { "is still downloading" } else { "lacks the result" };
                    let session = &hosted.manifest.name;
                    self.output.note(&format!(
                        "{session} is complete, and waits for {name} {}, which {what}",
                        peer.short()
                    ));
                }
            }
        }
    }
}
