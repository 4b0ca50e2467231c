//! `driftless dashboard`: prints the address of the running node's dashboard, or else of a page with the stored runs.

use std::path::Path;

use super::sessions::not_running;
use super::status::stored_objects;
use crate::daemon::dashboard::write_page;
use crate::daemon::local_socket::{AskError, Question, Verb, ask, text_of};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::store::Folder;

pub(crate) async fn run(dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    let addresses = match ask(&folder, Question::new(Verb::Dashboard, None)).await {
        // A program wants the address of the metrics too.
        Err(AskError::NotRunning { .. }) if output.is_json() => return Err(not_running(&folder)),
        Err(AskError::NotRunning { .. }) => return show_stored(&folder, output),
        answer => answer?.pop().unwrap_or_default(),
    };
    output.result(&addresses, || text_of(&addresses, "url"));
    if !output.is_json() {
        output.note(&format!("Prometheus metrics are at {}", text_of(&addresses, "metrics")));
    }
    Ok(())
}

fn show_stored(folder: &Folder, output: Output) -> Result<(), CommandError> {
    let sessions = stored_objects(folder, &folder.sessions()?, output);
    if sessions.is_empty() {
        return Err(not_running(folder));
    }
    let path = write_page(folder, sessions)?;
    let url = std::path::absolute(&path).ok().and_then(|path| reqwest::Url::from_file_path(path).ok());
    output.text(&url.map_or_else(|| path.display().to_string(), String::from));
    output.note("note: no node is running, so this page is a file. If your browser cannot open it there, copy it to another folder");
    Ok(())
}
