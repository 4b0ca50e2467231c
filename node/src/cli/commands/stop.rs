//! `driftless stop`: ends running sessions and waits for that.

use std::path::Path;
use std::time::{Duration, Instant};

use super::sessions::{SessionArgument, about, send_request};
use crate::daemon::host::OtherNode;
use crate::daemon::local_socket::text_of;
use crate::daemon::local_socket::{Question, Verb, ask};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::offline;
use driftless_runtime::store::Folder;

const POLL: Duration = Duration::from_millis(50);
/// A session first finishes its current step and saves a checkpoint.
const PATIENCE: Duration = Duration::from_secs(600);

pub(crate) async fn run(dir: &Path, which: &SessionArgument, output: Output) -> Result<(), CommandError> {
    send_request(dir, about(Verb::Stop, which), output).await?;
    let (folder, begun) = (Folder::open(dir)?, Instant::now());
    while !has_stopped(&folder, which.session.as_deref()).await {
        if begun.elapsed() > PATIENCE {
            return Err(CommandError::Failed(
                "the session is still stopping; `driftless status` shows what it is doing".into(),
            ));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Whether the node has exited, or goes on without the session.
async fn has_stopped(folder: &Folder, name: Option<&str>) -> bool {
    let Ok(sessions) = ask(folder, Question::new(Verb::Status, None)).await else {
        return folder.lock().is_ok();
    };
    let mut running = sessions.iter().filter(|status| status.get("ended") != Some(&true.into())).peekable();
    let is_other = |status| {
        name.is_some_and(|name| !offline::names(name, &text_of(status, "session"), &text_of(status, "name")))
    };
    match running.peek() {
        Some(_) => running.all(is_other),
        None => OtherNode::find(folder.path()).await.is_some_and(|node| node.is("waits")),
    }
}
