//! `driftless remove`: deletes a session's folder.

use std::fs;
use std::path::Path;

use clap::Args;

use super::sessions::harm_of_leaving;
use crate::daemon::dashboard;
use crate::daemon::host::OtherNode;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::prompt;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::offline;
use driftless_runtime::privacy;
use driftless_runtime::store::size::folder_size;
use driftless_runtime::store::{Folder, SessionFolder};

/// Delete a session with its model from this machine.
///
/// The privacy budget and the audit log of a private session are kept, so that joining again cannot spend the budget twice.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless remove plays --yes")]
pub(crate) struct Options {
    /// The session's name or a prefix of its id.
    session: String,
    /// Do not ask. Scripts must pass this.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    let session = offline::pick(&folder, Some(&options.session))?;
    let (id, manifest) = (session.prefix().unwrap_or_default(), session.manifest().ok());
    let name = manifest.as_ref().map_or(id, |signed| &signed.manifest().name);
    let size = folder_size(session.path());
    if !options.yes {
        let warning =
            harm_of_leaving(&folder, &session).ok().flatten().map(|harm| format!(" Note that {harm}."));
        let question =
            format!("Delete {name} with its model ({})?{}", bytes(size), warning.unwrap_or_default());
        if !prompt::is_possible(output) {
            return Err(CommandError::Usage(format!("{question} Confirm with --yes")));
        }
        if !prompt::confirm(&question, output).await {
            return Err(CommandError::Failed("nothing was deleted".into()));
        }
    }
    let _lock = match OtherNode::find(dir).await {
        Some(node) if node.has(&session) => {
            return Err(CommandError::Failed(format!(
                "{name} is running; first use `driftless leave {id}` or `driftless stop {id}`"
            )));
        }
        Some(_) => None,
        None => Some(folder.lock()?),
    };
    // A damaged manifest may be that of a private session.
    let keeps_records = manifest.as_ref().is_none_or(|signed| signed.manifest().data.is_private());
    delete(
        &session,
        keeps_records || privacy::Ledger::open(&session).map_or(true, |ledger| ledger.is_some()),
    )
    .map_err(|source| CommandError::File { path: session.path().to_owned(), source })?;
    // The stored dashboard, if there is one, has a copy of the session's summary.
    let _ = fs::remove_file(folder.path().join(dashboard::PAGE));
    let (left, path) = (folder_size(session.path()), session.path().display());
    let object = serde_json::json!({ "event": "deleted", "session": id, "name": name, "bytes": size.saturating_sub(left) });
    output.result(&object, || match left {
        0 => format!("deleted {name}, which frees {}", bytes(size)),
        _ => format!("deleted {name}; its privacy budget and audit log are kept in {path}"),
    });
    Ok(())
}

fn delete(session: &SessionFolder, keeps_records: bool) -> std::io::Result<()> {
    // Without its manifest the session is no longer listed or run, even if the rest fails.
    fs::remove_file(session.manifest_path())?;
    if !keeps_records {
        return fs::remove_dir_all(session.path());
    }
    for entry in fs::read_dir(session.path())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else if !privacy::RECORDS.iter().any(|name| entry.file_name() == *name) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
