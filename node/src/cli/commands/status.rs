//! `driftless status`: the sessions of the running node, or else their stored summaries.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::sessions::{SessionArgument, about, not_running};
use crate::daemon::local_socket::{AskError, Verb, ask, text_of};
use crate::daemon::saved::has_left;
use crate::daemon::status::View;
use crate::daemon::summary::{Finish, Summary, model_commands};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::offline;
use driftless_runtime::store::{Folder, SessionFolder};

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
        output.result(object, || status_text(object));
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
            "paused": session.pause().is_some(),
            "commands": (summary.tokens > 0).then(|| model_commands(folder, signed.manifest())),
            "summary": summary.without_curves(), "history": summary.curves.samples(),
        }))
    };
    let warn = |error: &CommandError| output.note(&format!("warning: cannot read a session: {error}"));
    sessions.iter().filter_map(|session| object(session).inspect_err(warn).ok()).collect()
}

fn status_text(object: &Map<String, Value>) -> String {
    format!("{}  {}\n{}", text_of(object, "name"), text_of(object, "session"), View::of(object).text())
}
