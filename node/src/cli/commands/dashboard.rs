//! `driftless dashboard`: prints the address of the running node's dashboard.

use std::path::Path;

use super::sessions::not_running;
use crate::daemon::local_socket::{AskError, Question, Verb, ask, text_of};
use crate::error::CommandError;
use crate::store::Folder;
use crate::terminal::output::Output;

pub(crate) async fn run(dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    let addresses = match ask(&folder, Question::new(Verb::Dashboard, None)).await {
        Err(AskError::NotRunning { .. }) => return Err(not_running(&folder)),
        answer => answer?.pop().unwrap_or_default(),
    };
    output.result(&addresses, || text_of(&addresses, "url"));
    if !output.is_json() {
        output.note(&format!("Prometheus metrics are at {}", text_of(&addresses, "metrics")));
    }
    Ok(())
}
