//! `driftless status`: the sessions of the running node, or else their stored summaries.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::sessions::{SessionArgument, about, not_running};
use crate::daemon::local_socket::{AskError, Verb, ask, text_of};
use crate::daemon::saved::has_left;
use crate::daemon::summary::{Finish, Summary, model_commands};
use crate::error::CommandError;
use crate::terminal::hints::with_dir;
use crate::terminal::output::{Output, duration};
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::offline;
use driftless_runtime::session::wait::{Matter, Wait};
use driftless_runtime::store::{Folder, SessionFolder};

/// The text names this many peers that are reached through a relay.
const MAX_RELAYED: usize = 8;

type Object = Map<String, Value>;

/// Shows the sessions. Scripts use this command to see whether a node is running, so without one it fails, and its summaries
/// go to standard error.
pub(crate) async fn run(dir: &Path, which: &SessionArgument, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    let objects = match ask(&folder, about(Verb::Status, which)).await {
        Err(AskError::NotRunning { .. }) if output.is_json() => return Err(not_running(&folder)),
        Err(AskError::NotRunning { .. }) => return Err(show_stored(&folder, which, output)),
        answer => answer?,
    };
    if objects.is_empty() {
        output
            .note("the node is running without a session; `driftless join` or `driftless new` gives it one");
    }
    for object in &objects {
        output.result(object, || with_dir(&status_text(object)));
    }
    Ok(())
}

/// Prints the stored summaries, and returns the error for the missing node.
fn show_stored(folder: &Folder, which: &SessionArgument, output: Output) -> CommandError {
    let sessions = match which.session.as_deref().map(|name| offline::pick(folder, Some(name))) {
        Some(Ok(session)) => vec![session],
        Some(Err(error)) => return CommandError::Failed(format!("{}. Also, {error}", not_running(folder))),
        None => folder.sessions().unwrap_or_default(),
    };
    let objects = stored_objects(folder, &sessions, output);
    objects.iter().filter_map(Value::as_object).for_each(|object| output.note(&status_text(object)));
    let finished = objects.iter().filter(|object| object["summary"]["finished"].is_string()).count();
    let left = objects.iter().filter(|object| object["state"] == "left").count();
    if finished == 0 || finished + left < sessions.len() {
        return not_running(folder);
    }
    output.note("note: no node is running, and none is needed to use the model");
    CommandError::reported()
}

/// What a node would say about these sessions, as far as their folders tell. A damaged one is left out with a warning.
pub(super) fn stored_objects(folder: &Folder, sessions: &[SessionFolder], output: Output) -> Vec<Value> {
    let object = |session: &SessionFolder| -> Result<Value, CommandError> {
        let (signed, summary) = (session.manifest()?, Summary::load(folder, session)?);
        let state = summary.finished.map_or(if has_left(session) { "left" } else { "stopped" }, Finish::text);
        Ok(json!({
            "session": session.prefix(), "name": signed.manifest().name, "state": state, "ended": true,
            "commands": summary.finished.map(|_| model_commands(folder, signed.manifest())),
            "summary": summary.without_curves(), "history": summary.curves.samples(),
        }))
    };
    let warn = |error: &CommandError| output.note(&format!("warning: cannot read a session: {error}"));
    sessions.iter().filter_map(|session| object(session).inspect_err(warn).ok()).collect()
}

fn field<'a, T: Deserialize<'a>>(object: &'a Object, name: &str) -> Option<T> {
    T::deserialize(object.get(name)?).ok()
}

fn status_text(object: &Object) -> String {
    let summary: Option<Summary> = field(object, "summary");
    let (finish, is_running) =
        (summary.as_ref().and_then(|summary| summary.finished), object.contains_key("height"));
    let mut lines = vec![format!("{}  {}", text_of(object, "name"), text_of(object, "session"))];
    lines.extend(state_lines(object, finish));
    if is_running && finish.is_none() {
        lines.extend(training_lines(object, summary.as_ref()));
        lines.extend(node_lines(object));
    } else {
        lines.extend(if is_running { node_lines(object) } else { Vec::new() });
        let commands: Vec<String> = field(object, "commands").unwrap_or_default();
        lines.extend(summary.iter().flat_map(|summary| summary.lines(&commands)));
    }
    lines.join("\n")
}

/// A session's state, with the reason and advice if it is waiting.
fn state_lines(object: &Object, finish: Option<Finish>) -> Vec<String> {
    let role = match field(object, "member").zip(field(object, "voter")) {
        Some((true, true)) => " (member and voter)",
        Some((true, false)) => " (member)",
        Some((false, true)) => " (voter)",
        Some((false, false)) => " (follower)",
        None => "",
    };
    let state = text_of(object, "state");
    let is_waiting = state.starts_with("waiting") || state == "following";
    let wait = field::<Wait>(object, "wait").filter(|_| is_waiting || role.is_empty());
    let state = match (wait.as_ref().filter(|_| is_waiting), finish) {
        (None, _) => format!("{state}{role}"),
        (_, Some(finish)) => format!("{}{role}", finish.text()),
        (Some(wait), None) if wait.matter.only_follows() => format!("following: {}", wait.what),
        (Some(wait), None) => {
            format!("waiting for {}: {}{role}", duration(Duration::from_secs(wait.seconds)), wait.what)
        }
    };
    let wait = wait.filter(|wait| finish.is_none() || !is_waiting || wait.matter == Matter::Converged);
    let advice = wait.iter().flat_map(|wait| &wait.advice).map(|line| format!("           - {line}"));
    std::iter::once(format!("  state    {state}")).chain(advice).collect()
}

/// The progress of a session that has not finished.
fn training_lines(object: &Object, summary: Option<&Summary>) -> Vec<String> {
    let number = |name: &str| field(object, name).unwrap_or(0.0_f64);
    let goal = field::<u64>(object, "stop_at").map_or(String::new(), |goal| format!(" of {goal}"));
    let left = field(object, "seconds_left")
        .map(|seconds| format!(", {} left", duration(Duration::from_secs(seconds))));
    // There is no loss before the first step that has a token to learn.
    let loss = if number("loss") > 0.0 { format!("loss {:.3}, ", number("loss")) } else { String::new() };
    let unit = summary.map_or("tokens", Summary::unit);
    let mut lines = vec![
        format!("  {unit:8} {}{goal}{}", text_of(object, "tokens"), left.unwrap_or_default()),
        format!(
            "  training step {}, {loss}{:.1} steps/s, {:.0} {unit}/s",
            text_of(object, "step"),
            number("steps_per_second"),
            number("tokens_per_second")
        ),
    ];
    lines.extend(summary.iter().flat_map(|summary| summary.outcome_lines()));
    lines
}

/// The head, the connections and the warnings of a running session.
fn node_lines(object: &Object) -> Vec<String> {
    let text = |name: &str| text_of(object, name);
    let size = |name: &str| bytes(field(object, name).unwrap_or(0));
    let digest = text("digest");
    let mut lines = vec![
        format!("  height   {}, digest {}", text("height"), digest.get(..8).unwrap_or(&digest)),
        format!("  members  {}, {} connected", text("members"), text("connected")),
    ];
    lines.extend(field(object, "paths").and_then(|paths| paths_line(&paths)));
    lines.push(format!("  traffic  {} sent, {} received", size("bytes_sent"), size("bytes_received")));
    let heights: Vec<u64> = field(object, "kept_heights").unwrap_or_default();
    let best =
        field::<u64>(object, "best_height").map(|height| format!("{height} (the best that was measured)"));
    let kept: Vec<String> = heights.iter().map(u64::to_string).chain(best).collect();
    lines.extend((!kept.is_empty()).then(|| format!("  kept     the states of heights {}", kept.join(", "))));
    let pending: Vec<Change> = field(object, "pending_changes").unwrap_or_default();
    lines.extend(pending.iter().map(|change| format!("  pending  {change}")));
    let labels = [
        ("depends_on", "voters"),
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
    for (name, label) in labels {
        lines.extend(field::<&str>(object, name).map(|text| format!("  {label:<8} {text}")));
    }
    lines
}

/// How updates and files reach the peers that have a data connection.
fn paths_line(paths: &BTreeMap<PeerKey, String>) -> Option<String> {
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
    (!parts.is_empty()).then(|| format!("  paths    {}", parts.join(", ")))
}
