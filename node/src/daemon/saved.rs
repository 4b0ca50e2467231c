//! Stores a session's options and invitation in its folder, so that `run` can resume it.

use std::path::{Path, PathBuf};

use driftless_protocol::Hash;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::agreed::manifest::Manifest;

use crate::daemon::settings::{ConfigError, Settings};
use crate::error::CommandError;
use crate::error::no_privacy;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::privacy::log::Logbook;
use driftless_runtime::privacy::{self, Budget, Unit};
use driftless_runtime::session::node::SessionOptions;
use driftless_runtime::session::readers::is_follower_ticket;
use driftless_runtime::store::{Folder, SessionFolder, StoreError};

/// The invitation that the session was joined with.
const INVITATION: &str = "invitation";
/// The options given when the session was created or joined.
const OPTIONS: &str = "options.toml";
/// The absolute path of the folder for TensorBoard.
const TENSORBOARD: &str = "tensorboard";
/// This peer left: `run` does not resume the session.
const LEFT: &str = "left";

/// Stores the options and invitation of a session.
pub(crate) fn keep(
    folder: &SessionFolder,
    typed: &Settings,
    invitation: Option<&str>,
) -> Result<(), CommandError> {
    if let Some(text) = invitation {
        folder.put(INVITATION, text.trim().as_bytes())?;
    }
    Ok(folder.put(OPTIONS, typed.to_toml()?.as_bytes())?)
}

/// Stores the privacy budget of a session before its folder can be run: the `typed` one, or the one of the `parent` session that
/// it continues. Returns the terms that apply.
pub(crate) fn promise(
    folder: &SessionFolder,
    manifest: &Manifest,
    typed: Option<Budget>,
    parent: Option<&SessionFolder>,
    output: Output,
) -> Result<Option<Budget>, CommandError> {
    // A folder without an audit log has sent nothing if it never got as far as storing its options.
    let has_run = || folder.path().join(OPTIONS).exists();
    let has_sent = match typed.map(|typed| typed.unit) {
        // DP-SGD adds no noise to the steps that are in a checkpoint already.
        Some(Unit::Record) => has_run(),
        Some(Unit::Site) => Logbook::read(folder)?.map_or_else(has_run, |log| log.has_sent()),
        None => false,
    };
    let ledger = privacy::promise(folder, manifest, typed, parent, has_sent).map_err(no_privacy)?;
    let Some(ledger) = ledger else { return Ok(None) };
    let scope = match ledger.inherited() {
        0 => "It covers this session only: the epsilons of other sessions on the same data add to it",
        _ => "It is carried over from the session that this one continues, which sends nothing more",
    };
    output.note(&format!("note: the privacy budget stands at {ledger}. {scope}"));
    if privacy::summaries::of(folder, manifest)
        .map_err(no_privacy)?
        .iter()
        .any(|summary| summary.cost.is_none())
    {
        output.note("warning: this folder has written a summary of the table without noise, which the epsilon does not cover");
    }
    if ledger.budget().unit == Unit::Site {
        output.note(&format!(
            "warning: this budget protects the site as a whole. Its {} updates come to an epsilon of {:.1} for one record, and \
             their noise is so large that a few sites will learn nothing",
            ledger.allowed(),
            ledger.budget().record_epsilon(ledger.allowed())
        ));
    }
    Ok(Some(ledger.budget()))
}

/// When a session is joined again, for example after its peers moved, reuses the stored options. It also
/// keeps the old ticket if the new invitation is only for following.
pub(crate) fn joined_before(
    dir: &Path,
    typed: Settings,
    invitation: Invitation,
) -> Result<(Settings, Invitation), CommandError> {
    let Ok(folder) = Folder::open(dir.to_owned()) else { return Ok((typed, invitation)) };
    let folder = folder.session(invitation.session);
    if !folder.exists() {
        return Ok((typed, invitation));
    }
    let mut before = Settings::of_session(dir, &folder)?;
    before.contribute = None;
    let ticket = || self::invitation(&folder).and_then(|before| before.ticket);
    let ticket = invitation
        .ticket
        .clone()
        .filter(|ticket| !ticket.is_for_followers() && !is_follower_ticket(&folder, ticket))
        .or_else(ticket);
    Ok((typed.or(before), Invitation { ticket, ..invitation }.shortened()))
}

/// The options given when the session was created or joined.
pub(crate) fn settings(folder: &SessionFolder) -> Result<Settings, ConfigError> {
    Settings::read(&folder.path().join(OPTIONS))
}

/// Creates a folder for TensorBoard, and stores its path.
pub(crate) fn keep_tensorboard(folder: &SessionFolder, dir: &Path) -> Result<(), CommandError> {
    let path =
        std::fs::create_dir_all(dir).and_then(|()| std::path::absolute(dir)).map_err(files::failed(dir))?;
    let text = path
        .to_str()
        .ok_or_else(|| CommandError::Usage("the path of --tensorboard must be Unicode".into()))?;
    Ok(folder.put(TENSORBOARD, text.as_bytes())?)
}

pub(crate) fn tensorboard(folder: &SessionFolder) -> Option<PathBuf> {
    std::fs::read_to_string(folder.path().join(TENSORBOARD)).ok().map(PathBuf::from)
}

/// The invitation that a session was joined with.
pub(crate) fn invitation(folder: &SessionFolder) -> Option<Invitation> {
    let text = std::fs::read_to_string(folder.path().join(INVITATION)).ok()?;
    match Invitation::from_text(&text) {
        Ok(invitation) => Some(invitation),
        Err(error) => {
            tracing::warn!(%error, "ignoring the stored invitation of this session, which cannot be parsed");
            None
        }
    }
}

/// Records or clears the fact that this peer left a session.
pub(crate) fn mark_left(folder: &Folder, session: Hash, left: bool) {
    let folder = folder.session(session);
    let path = folder.path().join(LEFT);
    let result = match left {
        true => folder.put(LEFT, b""),
        false => match std::fs::remove_file(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(StoreError::Io { path: path.clone(), source })
            }
            _ => Ok(()),
        },
    };
    if let Err(error) = result {
        tracing::warn!(path = %path.display(), %error, "cannot record whether this peer has left the session");
    }
}

/// Whether this peer left a session.
pub(crate) fn has_left(folder: &SessionFolder) -> bool {
    folder.path().join(LEFT).exists()
}

/// The options of a session that was joined with this invitation.
pub(crate) fn with_invitation(options: SessionOptions, invitation: &Invitation) -> SessionOptions {
    let addresses = invitation.addresses.iter().filter_map(|address| address.parse().ok());
    let peers = addresses.map(|address| (None, address)).collect();
    let invited = Some((invitation.height, invitation.seats.clone()));
    SessionOptions { peers, ticket: invitation.ticket.clone(), invited, ..options }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_comes_back_as_it_was_joined() {
        let dir = tempfile::tempdir().unwrap();
        let folder = SessionFolder::at(dir.path());
        assert_eq!(settings(&folder).unwrap(), Settings::default());
        let typed = Settings { contribute: Some(false), up: "5Mbit".parse().ok(), ..Settings::default() };
        keep(&folder, &typed, Some("driftless1-x\n")).unwrap();
        assert_eq!(settings(&folder).unwrap(), typed);
        std::fs::write(dir.path().join(OPTIONS), "follow = true").unwrap();
        let error = settings(&folder).unwrap_err().to_string();
        assert!(error.contains("options.toml: line 1") && error.contains("follow"), "{error}");
    }
}
