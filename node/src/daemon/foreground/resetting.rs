//! Answers `reset` and `change --voter` once the new voters have certified a block, or says why they have not.

use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;
use serde_json::json;
use tokio::sync::oneshot;

use super::asked::Answer;
use crate::daemon::local_socket::Verb;
use crate::terminal::report::short;
use driftless_runtime::session::driver::{OwnerRequest, Roster};
use driftless_runtime::session::node::{Node, SessionControl};

/// How long a peer may take to look for later blocks, and how long the new voters may take after that.
const WAIT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_secs(1);
/// How often the reset for `change --voter` is signed.
const ATTEMPTS: usize = 8;
const UNCERTIFIED: &str = "the reset is signed, but the new voters have not certified it; `driftless status` shows what the session waits for";

/// The generation of the voters, and the height.
fn position(roster: &Roster) -> (u32, u64) {
    roster.head.as_ref().map_or((0, 0), |(_, control)| (control.generation, control.height))
}

/// Resets the committee to these voters or, without any, to reachable ones.
pub(super) async fn reset(running: SessionControl, voters: Vec<PeerKey>) -> Result<(), String> {
    let (before, _) = sign(&running, &(!voters.is_empty()).then_some(voters)).await?;
    let is_made = running.reaches(WAIT, |roster| position(roster).0 > before).await;
    if is_made { Ok(()) } else { Err(UNCERTIFIED.into()) }
}

/// Resets a committee that goes on certifying blocks. Each of those that crosses the reset makes it void.
async fn reset_running(running: &SessionControl, voter: PeerKey) -> Result<(), String> {
    for _ in 0..ATTEMPTS {
        let (generation, height) = sign(running, &Some(vec![voter])).await?;
        // The roster may have lacked one block that came before the reset.
        running.reaches(WAIT, |roster| position(roster) > (generation, height + 1)).await;
        match position(&running.roster()) {
            (now, _) if now > generation => return Ok(()),
            (_, now) if now == height => break,
            _ => {}
        }
    }
    Err(UNCERTIFIED.into())
}

/// Has the session sign a reset, and returns its position before that.
async fn sign(running: &SessionControl, chosen: &Option<Vec<PeerKey>>) -> Result<(u32, u64), String> {
    let begun = Instant::now();
    loop {
        let (before, (answer, refusal)) = (position(&running.roster()), oneshot::channel());
        running.request(OwnerRequest::Reset(chosen.clone(), answer)).await?;
        match refusal.await.map_err(|_| "the session has stopped")? {
            Some(reason) if reason.contains("try again") && begun.elapsed() < WAIT => {
                tokio::time::sleep(RETRY).await
            }
            Some(reason) => return Err(format!("the reset was not made: {reason}")),
            None => return Ok(before),
        }
    }
}

/// Makes `voter` the sole voter in place of the present one, which must be online: otherwise it might go on by itself.
pub(super) async fn hand_vote(
    node: Node,
    running: SessionControl,
    voter: PeerKey,
    is_confirmed: bool,
) -> Answer {
    let me = node.key();
    let is_here = |roster: &Roster, key: &PeerKey| *key == me || roster.connected.contains(key);
    let are_here = |roster: &Roster| {
        let mut seats = roster.head.iter().flat_map(|(_, control)| &control.seats);
        roster.is_restored && is_here(roster, &voter) && seats.all(|seat| is_here(roster, seat))
    };
    // This node may just have been started.
    running.reaches(WAIT / 4, are_here).await;
    let (charter, control) = running.roster().head.clone().ok_or("the session is still starting")?;
    let refusal = match control.seats[..] {
        _ if charter.is_complete(&control) => "the session is complete".into(),
        _ if charter.resetter(&control).is_none() => {
            "the voters of this session are fixed by its manifest".into()
        }
        _ if charter.resetter(&control) != Some(me) => "only the session's owner can hand the vote on".into(),
        [present] if present == voter => format!("{} is the sole voter already", voter.short()),
        [_] if !is_here(&running.roster(), &voter) => format!("{} is not connected", voter.short()),
        [present] if !is_here(&running.roster(), &present) => format!(
            "the voter {} is not connected, and may be going on without this peer. If it is gone, run `driftless reset --yes`",
            present.short()
        ),
        [_] if voter == me || is_confirmed => String::new(),
        [_] => lack_of_paths(voter, node.unreached_by(charter.session, voter).await),
        _ => format!(
            "the session has {} voters, and `driftless reset --voters` replaces those",
            control.seats.len()
        ),
    };
    if !refusal.is_empty() {
        return Err(format!("nothing was changed: {refusal}"));
    }
    reset_running(&running, voter).await?;
    Ok(vec![json!({ "session": short(charter.session), "command": Verb::Change, "voter": voter })])
}

/// Why a member should not be the sole voter, given its answer. It is empty if the member reaches all others.
fn lack_of_paths(voter: PeerKey, unreached: Option<Vec<PeerKey>>) -> String {
    let problem = match unreached.map(|keys| keys.iter().map(|key| key.short()).collect::<Vec<_>>()) {
        Some(keys) if keys.is_empty() => return String::new(),
        Some(keys) => {
            format!("has no connection with {}, who could then not train without this peer", keys.join(", "))
        }
        None => "has not said whether the other members can reach it".into(),
    };
    format!("{} {problem}. Choose a member whose router opens a port, or add --yes", voter.short())
}
