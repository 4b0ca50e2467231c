//! Answers `reset` once the new voters have certified a block, or says why they have not.

use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use tokio::sync::oneshot;

use driftless_runtime::session::driver::{OwnerRequest, Roster};
use driftless_runtime::session::node::SessionControl;

/// How long a peer may take to look for later blocks, and how long the new voters may take after that.
const WAIT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(1);

/// Resets the committee to these voters or, without any, to reachable ones.
pub(super) async fn reset(running: SessionControl, voters: Vec<PeerKey>) -> Result<(), String> {
    let generation = |roster: &Roster| roster.head.as_ref().map_or(0, |(_, control)| control.generation);
    let (begun, chosen) = (Instant::now(), (!voters.is_empty()).then_some(voters));
    let before = loop {
        let (before, (answer, refusal)) = (generation(&running.roster()), oneshot::channel());
        running.request(OwnerRequest::Reset(chosen.clone(), answer)).await?;
        match refusal.await.map_err(|_| "the session has stopped")? {
            Some(reason) if reason.contains("try again") && begun.elapsed() < WAIT => {
                tokio::time::sleep(RETRY).await
            }
            Some(reason) => return Err(format!("the reset was not made: {reason}")),
            None => break before,
        }
    };
    match running.reaches(WAIT, |roster| generation(roster) > before).await {
        true => Ok(()),
        false => Err("the reset is signed, but the new voters have not certified it; `driftless status` shows what the session waits for".into()),
    }
}
