//! `pause`, `resume`, `finish`, `leave` and `reset`: requests to a running node.

use std::path::Path;

use clap::Args;
use driftless_protocol::PeerKey;
use serde_json::{Map, Value};

use super::identity::key;
use crate::daemon::local_socket::text_of;
use crate::daemon::local_socket::{AskError, Question, Verb, ask};
use crate::daemon::saved::{has_left, mark_left};
use crate::daemon::standing::{Standing, needs_yes};
use crate::error::CommandError;
use crate::terminal::hints::with_dir;
use crate::terminal::output::Output;
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::store::{Folder, FolderLock, SessionFolder};

/// Selects a running session.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SessionArgument {
    /// The session's name or a prefix of its id [default: the only session; for status, pause, resume and stop, all
    /// sessions].
    pub session: Option<String>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct PauseOptions {
    #[command(flatten)]
    pub which: SessionArgument,
    /// Stop all traffic too. The peer then neither follows nor votes.
    #[arg(long)]
    pub offline: bool,
}

/// Resume training after `pause`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless resume\n  driftless resume plays --vote")]
pub(crate) struct ResumeOptions {
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
    /// Allow this peer to sign again after it stopped because its folder looked like an outdated copy. This
    /// is safe only if the newer folder is gone and no other process uses this key.
    #[arg(long)]
    pub vote: bool,
}

/// Options of `finish` and `leave`.
#[derive(Debug, Clone, Args)]
pub(crate) struct EndOptions {
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
    /// Proceed even if it harms other members: the session cannot continue without this peer or, after a
    /// reset, unreachable peers may have to join again.
    #[arg(long)]
    pub yes: bool,
}

/// Replace the voters of an elected session after too many of them have left permanently.
///
/// Only the session's owner can do this. If the owner is gone too, use `new --from` to continue in a new
/// session. The new voters are the voters and candidates that are reachable now, or those given with
/// --voters. The reset is cancelled if a peer shows a later block than this peer has; an unreachable peer
/// with a later block will have to join again. The command waits for the new voters' first block, and fails
/// without it.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless reset plays --yes")]
pub(crate) struct ResetOptions {
    /// The session, and the confirmation.
    #[command(flatten)]
    pub end: EndOptions,
    /// The keys of the new voters, as `driftless identity` prints them. Use this if some peers are reachable
    /// but never vote.
    #[arg(long = "voters", alias = "seats", value_name = "KEY,...", value_delimiter = ',', value_parser = key)]
    pub seats: Vec<PeerKey>,
}

/// A request for the selected session.
pub(crate) fn about(verb: Verb, which: &SessionArgument) -> Question {
    Question::new(verb, which.session.clone())
}

/// Like [`ask`], but says how to start a node if none is running.
pub(super) async fn ask_running(
    folder: &Folder,
    question: Question,
) -> Result<Vec<Map<String, Value>>, CommandError> {
    match ask(folder, question).await {
        Err(AskError::NotRunning { .. }) => Err(not_running(folder)),
        result => Ok(result?),
    }
}

pub(super) fn show_warning(answer: &Map<String, Value>, output: Output) {
    if let Some(warning) = answer.get("warning").and_then(Value::as_str) {
        output.note(&format!("warning: {warning}"));
    }
}

/// Sends a request and prints a confirmation.
pub(crate) async fn send_request(dir: &Path, question: Question, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    let (verb, is_offline) = (question.command, question.offline);
    let objects = ask_running(&folder, question).await?;
    let done = match verb {
        Verb::Pause if is_offline => {
            "goes offline until `driftless resume`; this peer neither follows nor votes"
        }
        Verb::Pause => "pauses training; this peer still follows the session and votes",
        Verb::Resume => "resumes training",
        Verb::Vote => "takes part again from the next block on",
        Verb::Finish => "will finish the current round, then this peer leaves",
        Verb::Leave => "is being left; its folder is kept",
        Verb::Reset => "goes on with new voters",
        Verb::Stop => "is stopping",
        _ => "answered",
    };
    for object in &objects {
        let is_held = verb == Verb::Resume && object.get("note").is_some();
        let done = if is_held { "is not paused on this peer, but does not train yet" } else { done };
        output.result(object, || with_dir(&format!("session {} {done}", text_of(object, "session"))));
        show_warning(object, output);
        if let Some(note) = object.get("note").and_then(Value::as_str) {
            output.note(&format!("note: {note}"));
        }
    }
    Ok(())
}

/// Asks the owner's node to reset the committee.
pub(crate) async fn reset(dir: &Path, options: &ResetOptions, output: Output) -> Result<(), CommandError> {
    let ResetOptions { end, seats } = options;
    if !end.yes {
        return Err(CommandError::Usage(
            "a reset makes the peers that are reachable now, or those given with --voters, the new voters. \
             Unreachable peers that hold later blocks would have to join again. Wait for them, or confirm \
             with --yes"
                .into(),
        ));
    }
    let question = Question { yes: true, seats: seats.clone(), ..about(Verb::Reset, &end.which) };
    send_request(dir, question, output).await
}

/// Asks the node to finish or leave a session.
pub(crate) async fn end(
    dir: &Path,
    verb: Verb,
    options: &EndOptions,
    output: Output,
) -> Result<(), CommandError> {
    send_request(dir, Question { yes: options.yes, ..about(verb, &options.which) }, output).await
}

/// Leaves a session. Without a running node the other members are not notified, but `run` will not resume it.
pub(crate) async fn leave(dir: &Path, options: &EndOptions, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    match end(dir, Verb::Leave, options, output).await {
        Err(CommandError::Failed(_)) => {}
        result => return result,
    }
    let _lock: FolderLock = folder.lock()?;
    let session = offline::pick(&folder, options.which.session.as_deref())?;
    let manifest = session.manifest()?;
    if has_left(&session) {
        return Err(CommandError::Failed(format!("this peer has already left {}", manifest.manifest().name)));
    }
    if !options.yes
        && let Some(harm) = harm_of_leaving(&folder, &session)?
    {
        return Err(CommandError::Failed(needs_yes(&harm)));
    }
    mark_left(&folder, manifest.id(), true);
    let prefix = session.prefix().unwrap_or_default();
    let object = serde_json::json!({ "session": prefix, "command": "leave", "told": false });
    output.result(&object, || {
        format!(
            "left {}. No node is running, so the other members were not notified; they will notice once \
             this peer has missed 8 slots. `run` will not resume the session, but you can `join` it again. \
             Its folder is kept: {}",
            manifest.manifest().name,
            session.path().display()
        )
    });
    Ok(())
}

/// Why the session cannot continue without this peer, if the stored state shows that.
pub(super) fn harm_of_leaving(
    folder: &Folder,
    session: &SessionFolder,
) -> Result<Option<String>, CommandError> {
    let Some(key) = folder.identity()?.map(|signer| signer.key()) else { return Ok(None) };
    let failed = |error| {
        CommandError::Failed(format!(
            "cannot determine whether the session can continue without this peer ({error}); use --yes to \
             leave anyway"
        ))
    };
    let offline = Offline::load(session.clone()).map_err(failed)?;
    Ok(Standing::of(offline.charter, offline.state.control, key).harm_of_leaving())
}

/// The error for a folder with no running node, suggesting how to start one.
pub(in crate::cli) fn not_running(folder: &Folder) -> CommandError {
    let sessions = folder.sessions().map_or(0, |all| all.iter().filter(|session| !has_left(session)).count());
    let what = match sessions {
        0 => "`driftless new` or `driftless join` starts one".to_string(),
        1 => "`driftless run` resumes its session".to_string(),
        several => format!("`driftless run` resumes its {several} sessions"),
    };
    CommandError::Failed(format!("no node is running in {}: {what}", folder.path().display()))
}
