//! What people are told about a session. `status` prints this view, and the dashboard shows it.

use std::collections::BTreeMap;
use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::local_socket::text_of;
use super::summary::{Figure, Finish, Summary, lines};
use crate::terminal::hints::with_dir;
use crate::terminal::output::duration;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::session::wait::{Matter, Wait};

/// The text names this many peers that are reached through a relay.
const MAX_RELAYED: usize = 8;
/// Every round ends with a wait. Up to this many seconds, that is part of training.
const USUAL_WAIT: u64 = 10;
/// The fields that have a warning, with its label.
const WARNINGS: [(&str, &str); 10] = [
    ("failure", "error"),
    ("voters_warning", "voters"),
    ("candidate_warning", "seat"),
    ("reach_warning", "reach"),
    ("disk", "disk"),
    ("barred", "barred"),
    ("warning", "warning"),
    ("validation_warning", "warning"),
    ("sites_warning", "warning"),
    ("gpu_warning", "gpu"),
];

type Object = Map<String, Value>;

#[derive(Debug, Serialize)]
pub(crate) struct View {
    state: String,
    /// What to do about that state.
    advice: Vec<String>,
    warnings: Vec<Figure>,
    /// The progress and the result, which stay true without a node.
    outcome: Vec<Figure>,
    /// What holds only while the session runs.
    activity: Vec<Figure>,
    /// The commands that use the model.
    commands: Vec<String>,
}

impl View {
    /// The view of an object of `status --json`.
    pub(crate) fn of(object: &Object) -> View {
        let summary: Option<Summary> = field(object, "summary");
        let finish = summary.as_ref().and_then(|summary| summary.finished);
        let is_running = object.contains_key("height") && field(object, "ended") == Some(false);
        let (state, advice) = state(object, finish, is_running);
        let warning =
            |(name, label): &(&str, &str)| Some(((*label).to_owned(), with_dir(field(object, name)?)));
        let unit = summary.as_ref().map_or("tokens", Summary::unit);
        let training = (is_running && finish.is_none()).then(|| ("training".into(), training(object, unit)));
        View {
            state: with_dir(&state),
            advice: advice.iter().map(|line| with_dir(line)).collect(),
            warnings: WARNINGS.iter().filter_map(warning).collect(),
            outcome: summary.iter().flat_map(Summary::figures).collect(),
            activity: training
                .into_iter()
                .chain(if is_running { node(object) } else { Vec::new() })
                .collect(),
            commands: field(object, "commands").unwrap_or_default(),
        }
    }

    /// The view as indented lines.
    pub(crate) fn text(self) -> String {
        let advice = self.advice.iter().map(|line| (String::new(), format!("- {line}"))).collect();
        let state = vec![("state".into(), self.state)];
        lines(&[state, advice, self.outcome, self.activity, self.warnings].concat(), &self.commands)
    }
}

fn field<'a, T: Deserialize<'a>>(object: &'a Object, name: &str) -> Option<T> {
    T::deserialize(object.get(name)?).ok()
}

/// A session's state, with the reason and advice if it is waiting.
fn state(object: &Object, finish: Option<Finish>, is_running: bool) -> (String, Vec<String>) {
    let role = match field(object, "member").zip(field(object, "voter")).filter(|_| is_running) {
        Some((true, true)) => " (member and voter)",
        Some((true, false)) => " (member)",
        Some((false, true)) => " (voter)",
        Some((false, false)) => " (follower)",
        None => "",
    };
    let (state, is_paused) = (text_of(object, "state"), field(object, "paused") == Some(true));
    if field(object, "ended") == Some(true) {
        let advice = "it stays paused when the node starts again, until `driftless resume`";
        return (state, Vec::from_iter((is_paused && finish.is_none()).then(|| advice.into())));
    }
    let is_waiting = state.starts_with("waiting") || state == "following";
    let Some(Wait { matter, what, seconds, advice, .. }) =
        field(object, "wait").filter(|_| is_waiting || !is_running)
    else {
        return (state + role, Vec::new());
    };
    match (finish, matter) {
        (Some(finish), Matter::Converged) => (format!("{}{role}", finish.text()), advice),
        (Some(finish), _) if is_running => (format!("{}{role}", finish.text()), Vec::new()),
        (_, Matter::Paused) if is_paused => {
            (if is_running { format!("paused{role}") } else { "offline".into() }, advice)
        }
        _ if !is_running => (state, advice),
        (_, Matter::Round) if seconds <= USUAL_WAIT => (format!("training{role}"), Vec::new()),
        _ if matter.only_follows() => (format!("following: {what}"), advice),
        _ => (format!("waiting for {}: {what}{role}", duration(Duration::from_secs(seconds))), advice),
    }
}

/// This peer's progress in a session that has not finished.
fn training(object: &Object, unit: &str) -> String {
    let number = |name: &str| field(object, name).unwrap_or(0.0_f64);
    let left = field(object, "seconds_left")
        .map(|seconds| format!(", {} left", duration(Duration::from_secs(seconds))));
    // There is no loss before the first step that has a token to learn.
    let loss = if number("loss") > 0.0 { format!("loss {:.3}, ", number("loss")) } else { String::new() };
    format!(
        "step {}, {loss}{:.1} steps/s, {:.0} {unit}/s{}",
        text_of(object, "step"),
        number("steps_per_second"),
        number("tokens_per_second"),
        left.unwrap_or_default()
    )
}

/// The head and the connections of a running session.
fn node(object: &Object) -> Vec<Figure> {
    let text = |name: &str| text_of(object, name);
    let size = |name: &str| bytes(field(object, name).unwrap_or(0));
    let digest = text("digest");
    let heights: Vec<u64> = field(object, "kept_heights").unwrap_or_default();
    let best = field::<u64>(object, "best_height")
        .map(|height| format!("{height} (the best validation during training)"));
    let kept: Vec<String> = heights.iter().map(u64::to_string).chain(best).collect();
    let others = if text("connected") == "1" { "other peer" } else { "other peers" };
    let figures = [
        ("height", Some(format!("{}, digest {}", text("height"), digest.get(..8).unwrap_or(&digest)))),
        ("members", Some(format!("{}; connected to {} {others}", text("members"), text("connected")))),
        ("paths", field(object, "paths").and_then(|all| paths(&all))),
        ("traffic", Some(format!("{} sent, {} received", size("bytes_sent"), size("bytes_received")))),
        ("kept", (!kept.is_empty()).then(|| format!("the states of heights {}", kept.join(", ")))),
        ("voters", field(object, "depends_on").map(with_dir)),
    ];
    let pending: Vec<Change> = field(object, "pending_changes").unwrap_or_default();
    let pending = pending.iter().map(|change| ("pending", Some(change.to_string())));
    figures.into_iter().chain(pending).filter_map(|(label, text)| Some((label.into(), text?))).collect()
}

/// How updates and files reach the peers that have a data connection.
fn paths(paths: &BTreeMap<PeerKey, String>) -> Option<String> {
    let mut relayed: Vec<String> =
        paths.iter().filter(|(_, path)| *path == "relayed").map(|(key, _)| key.short()).collect();
    let count = relayed.len();
    relayed.truncate(MAX_RELAYED);
    relayed.extend((count > MAX_RELAYED).then(|| "and others".into()));
    let parts = [
        (paths.len() > count).then(|| format!("{} direct", paths.len() - count)),
        (count > 0).then(|| format!("{count} through a relay ({})", relayed.join(", "))),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The text for a site of a session on a table, with these other fields.
    fn text(fields: Value) -> String {
        let mut object = json!({
            "state": "training", "height": 7, "digest": "0123456789", "member": true, "voter": false, "ended": false, "step": 40,
            "tokens_per_second": 90.0, "members": 2, "connected": 1, "sites_warning": "a site is left out",
            "summary": {
                "height": 7, "tokens": 640, "unit": "rows", "label_scale": 3.0,
                "result": { "height": 7, "loss": 0.25, "rows": 3, "sites": 1 },
            },
        });
        let object = object.as_object_mut().unwrap();
        object.extend(fields.as_object().unwrap().clone());
        View::of(object).text()
    }

    #[test]
    fn a_regression_has_its_rows_its_error_and_its_warnings() {
        let text = text(json!({}));
        for phrase in
            ["rows     640", "90 rows/s", "RMSE 1.500", "on 3 samples", "warning  a site is left out"]
        {
            assert!(text.contains(phrase) && !text.contains("tokens"), "{phrase}: {text}");
        }
    }

    #[test]
    fn only_a_long_wait_is_called_waiting_and_an_ended_session_has_no_activity() {
        let wait = |matter, seconds| json!({ "matter": matter, "what": "why", "seconds": seconds, "mends_itself": true, "advice": [], "missing": [] });
        for (fields, state) in [
            (json!({ "state": "waiting", "wait": wait("round", 1) }), "training (member)"),
            (json!({ "state": "waiting", "wait": wait("round", 30) }), "waiting for 30 s: why (member)"),
            (json!({ "state": "waiting", "wait": wait("paused", 30), "paused": true }), "paused (member)"),
            (json!({ "state": "stopped", "ended": true }), "stopped"),
        ] {
            let text = text(fields);
            assert!(text.starts_with(&format!("  state    {state}\n")), "{text}");
            assert_eq!(text.contains("connected to 1 other peer"), state != "stopped", "{text}");
        }
    }
}
