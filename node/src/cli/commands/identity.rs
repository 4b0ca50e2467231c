//! `driftless identity`: prints or replaces the node's key.

use std::io::{BufRead, IsTerminal, Write};
use std::path::Path;

use clap::Args;
use driftless_protocol::PeerKey;
use driftless_protocol::basics::identity::Signer;
use serde_json::json;

use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::store::Folder;

/// Print this node's public key, or replace its key pair.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless identity")]
pub(crate) struct Options {
    /// Generate a new key, replacing the current one.
    #[arg(long)]
    pub new: bool,
    /// Do not ask for confirmation.
    #[arg(long, requires = "new")]
    pub yes: bool,
    /// Replace the key even if sessions in this folder use it.
    #[arg(long, requires = "new")]
    pub force: bool,
}

/// Prints the key, or replaces it.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = Folder::create(dir)?;
    if options.new {
        return replace(&folder, options, output);
    }
    let key = own(&folder)?.key();
    output.result(&json!({ "event": "identity", "key": key }), || key.to_string());
    Ok(())
}

/// The folder's identity, generated on first use.
pub(crate) fn own(folder: &Folder) -> Result<Signer, CommandError> {
    if let Some(signer) = folder.identity()? {
        return Ok(signer);
    }
    let _lock = folder.lock()?;
    Ok(folder.identity_or_new()?)
}

fn replace(folder: &Folder, options: &Options, output: Output) -> Result<(), CommandError> {
    let _lock = folder.lock()?;
    let sessions = folder.sessions()?.len();
    if sessions > 0 && !options.force {
        return Err(CommandError::Failed(format!(
            "{} sessions in {} use the current key, and membership and voting rights do not carry over to a \
             new one. Leave those sessions first, or use --force",
            sessions,
            folder.path().display()
        )));
    }
    let path = folder.path().join("identity");
    let old = folder.identity()?;
    if old.is_some() && !options.yes && !confirmed(&path)? {
        return Err(CommandError::Failed("nothing was changed".into()));
    }
    if old.is_some() {
        std::fs::remove_file(&path).map_err(|source| CommandError::File { path: path.clone(), source })?;
    }
    let key = folder.identity_or_new()?.key();
    output.result(&json!({ "event": "identity", "key": key }), || key.to_string());
    Ok(())
}

fn confirmed(path: &Path) -> Result<bool, CommandError> {
    if !std::io::stdin().is_terminal() {
        return Err(CommandError::Usage(
            "cannot ask for confirmation because standard input is not a terminal; confirm with --yes".into(),
        ));
    }
    let failed = |source| CommandError::File { path: path.to_owned(), source };
    let question = "The current key will be deleted permanently. Replace it? [y/N] ";
    std::io::stderr().write_all(question.as_bytes()).map_err(failed)?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer).map_err(failed)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

pub(crate) fn key(text: &str) -> Result<PeerKey, String> {
    PeerKey::from_hex(text.trim()).ok_or_else(|| {
        "this is not a key; expected the 64 hex digits that `driftless identity` prints".into()
    })
}
