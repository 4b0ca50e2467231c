//! `driftless plan SESSION`: the estimates that `new` made for a session of the data folder.

use std::path::Path;

use serde_json::json;

use crate::creation::outlook::stored_details;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::offline;
use driftless_runtime::store::{Folder, SessionFolder};

/// The session that `argument` names, unless it stands for an invitation's file or for standard input.
pub(in crate::cli) fn find(dir: &Path, argument: &str) -> Option<SessionFolder> {
    if argument == "-" || Path::new(argument).is_file() {
        return None;
    }
    offline::pick(&Folder::open(dir).ok()?, Some(argument)).ok()
}

pub(in crate::cli) fn run(folder: &SessionFolder, output: Output) -> Result<(), CommandError> {
    let notes = stored_details(folder);
    if notes.is_empty() {
        return Err(CommandError::Failed(
            "this folder has no estimates, because the session was created elsewhere or by an earlier release. Give its \
             invitation instead, to see what it costs this machine"
                .into(),
        ));
    }
    output.result(&json!({ "event": "estimates", "session": folder.prefix(), "notes": notes }), || {
        notes.join("\n")
    });
    Ok(())
}
