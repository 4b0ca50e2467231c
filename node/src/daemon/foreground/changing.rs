//! Answers `change` once a block has the changes, or says that they are still pending.

use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::{Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::transition::check_change;
use serde_json::json;

use super::asked::Answer;
use crate::daemon::local_socket::{Question, Verb};
use crate::terminal::report::short;
use driftless_runtime::session::driver::{OwnerRequest, Roster};
use driftless_runtime::session::node::SessionControl;

/// How long the answer waits for the blocks.
const WAIT: Duration = Duration::from_secs(20);
const UNREAD: &str = "the session is held up, probably by a full disk, and has not stored this change yet. Repeat the command if \
                      the node restarts before `driftless status` shows it";

/// Checks all changes of the peer `me`, submits them, and returns one answer for each.
pub(super) async fn change(running: SessionControl, me: PeerKey, question: Question) -> Answer {
    let Question { changes, yes: is_confirmed, interactive, .. } = question;
    // A rollback has its height from the disk, which may be ahead of the roster.
    let height = changes.iter().find_map(|change| change.rollback()).map_or(0, |rollback| rollback.asked_at);
    running.reaches(WAIT / 4, |roster| roster.head.iter().any(|(_, control)| control.height >= height)).await;
    let (charter, control) = running.roster().head.clone().ok_or("the session is still starting")?;
    let pending = running.roster().pending.clone();
    check(&charter, &control, me, &changes, &pending, is_confirmed)?;
    let doubt = |change: &Change| doubt(&charter, &control, *change).filter(|_| !is_confirmed);
    let doubts: Vec<String> = changes.iter().filter_map(doubt).collect();
    if interactive && !doubts.is_empty() {
        return Ok(vec![json!({ "doubts": doubts.join("; ") })]);
    }
    for change in &changes {
        if let (Change::Unban(key), Some(admissions)) = (change, running.admissions()) {
            admissions.forget_revocation(*key).map_err(|error| error.to_string())?;
        }
    }
    running.request(OwnerRequest::Changes(changes.clone())).await?;
    let is_settled =
        |roster: &Roster| changes.iter().all(|change| height_of(roster, &control, *change).is_some());
    running.reaches(WAIT, is_settled).await;
    let (is_unread, roster) = (running.has_unread_requests(), running.roster());
    let answer = |change: &Change| {
        let height = height_of(&roster, &control, *change);
        let is_unknown = height.is_none() && !roster.pending.contains(change);
        if is_unknown && !is_unread {
            return Err(format!(
                "not in effect: {change}. Either a later command has replaced this change, or the session has not \
                 accepted it and `driftless status` shows why"
            ));
        }
        let mut object = json!(change);
        (object["session"], object["command"]) = (short(charter.session).into(), json!(Verb::Change));
        (object["height"], object["in_effect"]) = (height.into(), height.is_some().into());
        let warnings = doubt(change).into_iter().chain(is_unknown.then(|| UNREAD.into()));
        object["warning"] = warnings.reduce(|first, second| format!("{first}; {second}")).into();
        Ok(object)
    };
    changes.iter().map(answer).collect()
}

/// The height after which `change` holds, if it does. It was asked for in the state `before`.
fn height_of(roster: &Roster, before: &ControlPage, change: Change) -> Option<Height> {
    let (charter, control) = roster.head.as_ref()?;
    let since = || roster.changes().iter().skip(before.changes().len());
    if let Some((height, _)) = since().find(|(_, made)| *made == change) {
        return Some(*height);
    }
    // A withdrawal needs no block, and a rollback that follows a replaced one is signed anew.
    let latest = since().rfind(|(_, made)| made.has_setting_of(change));
    let holds = change.is_in_effect(charter, control) && !is_pending(&roster.pending, change);
    holds.then(|| latest.map_or(before.height, |(height, _)| *height))
}

/// Whether any value is pending for the setting of `change`.
fn is_pending(pending: &[Change], change: Change) -> bool {
    pending.iter().any(|other| other.has_setting_of(change))
}

fn check(
    charter: &Charter,
    control: &ControlPage,
    me: PeerKey,
    changes: &[Change],
    pending: &[Change],
    is_confirmed: bool,
) -> Result<(), String> {
    let rollback = changes.iter().find_map(|change| change.rollback());
    if charter.is_complete(control) {
        let flag =
            rollback.map_or("--stop-at TOKENS".into(), |rollback| format!("--height {}", rollback.height));
        return Err(format!(
            "the session is complete. `driftless new NAME --from SESSION {flag}` continues it"
        ));
    }
    let counted = rollback
        .filter(|_| charter.rewinds_schedule(control))
        .map_or(control.counted_tokens, |rollback| rollback.tokens);
    // Asking for the present value withdraws a pending one.
    let withdraws = |change: Change| is_pending(pending, change) && change.is_in_effect(charter, control);
    for change in changes.iter().filter(|change| !withdraws(**change)) {
        check_change(charter, control, me, *change)
            .map_err(|reason| format!("nothing was changed: {reason}"))?;
        if matches!(change, Change::End(end) if *end <= counted) && !is_confirmed {
            return Err(format!(
                "nothing was changed: {counted} tokens have been counted already, so this would end the session now. \
                 --end is a total; add --yes if you mean it"
            ));
        }
    }
    Ok(())
}

/// Why a change may not be what the owner wants.
fn doubt(charter: &Charter, control: &ControlPage, change: Change) -> Option<String> {
    let (period, end) = (charter.period(control), charter.stop_at(control));
    match change {
        Change::LearningRate(rate) => {
            // A return to the original rate is no typing error.
            let (present, original) = (control.rate_in_millionths(), Change::WHOLE_RATE);
            let percent = 100.0 * f64::from(rate) / f64::from(present);
            if rate > 3 * present.max(original) {
                return Some(format!(
                    "that is {percent:.0}% of the present learning rate, which can ruin the model (half is written as 50%). \
                     `driftless change --rollback {}` would undo it",
                    if charter.manifest.data.is_private() { "HEIGHT" } else { "best" }
                ));
            }
            (rate < present.min(original) / 100).then(|| format!("that is {percent:.3}% of the present learning rate, at which the model hardly learns"))
        }
        Change::Period(steps) if charter.timed_rounds(control).is_none() && steps.max(period) / 10 > steps.min(period) => {
            Some(format!("a period of {steps} steps is far from the present one of {period}"))
        }
        Change::End(tokens) if control.has_privacy_budgets() && charter.manifest.stop_at.is_some_and(|first| tokens > first) => Some(
            "the sites' privacy budgets last only until the original end. Those sites stop there, and the session then waits for \
             others, or until you end it".into(),
        ),
        Change::End(tokens) => end.filter(|end| tokens / 100 > *end).map(|end| format!("{tokens} tokens are more than 100 times the present end of {end}")),
        _ => None,
    }
}
