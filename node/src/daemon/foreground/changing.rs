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
use crate::session::driver::{OwnerRequest, Roster};
use crate::session::node::SessionControl;
use crate::terminal::report::short;

/// How long the answer waits for the blocks.
const WAIT: Duration = Duration::from_secs(20);

/// Checks all changes of the peer `me`, submits them, and returns one answer for each.
pub(super) async fn change(running: SessionControl, me: PeerKey, question: Question) -> Answer {
    let Question { changes, yes: is_confirmed, interactive, .. } = question;
    // The command has read its height from the disk, which may be ahead of the roster.
    if let Some(rollback) = changes.iter().find_map(|change| change.rollback()) {
        running
            .reaches(WAIT / 4, |roster| {
                roster.head.iter().any(|(_, control)| control.height >= rollback.asked_at)
            })
            .await;
    }
    let (charter, control) = running.roster().head.clone().ok_or("the session is still starting")?;
    check(&charter, &control, me, &changes, is_confirmed)?;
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
    let height_of = |roster: &Roster, change: &Change| -> Option<Height> {
        roster
            .changes()
            .iter()
            .skip(control.changes().len())
            .find(|(_, made)| made == change)
            .map(|(height, _)| *height)
    };
    running.reaches(WAIT, |roster| changes.iter().all(|change| height_of(roster, change).is_some())).await;
    let roster = running.roster();
    let answer = |change: &Change| {
        let height = height_of(&roster, change);
        if height.is_none() && !roster.pending.contains(change) {
            return Err(format!(
                "the session has not accepted this change: {change}. `driftless status` shows why"
            ));
        }
        let mut object = json!(change);
        (object["session"], object["command"]) = (short(charter.session).into(), json!(Verb::Change));
        (object["height"], object["in_effect"]) = (height.into(), height.is_some().into());
        object["warning"] = doubt(change).into();
        Ok(object)
    };
    changes.iter().map(answer).collect()
}

fn check(
    charter: &Charter,
    control: &ControlPage,
    me: PeerKey,
    changes: &[Change],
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
    for change in changes {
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
                     `driftless change --rollback best` would undo it"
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
