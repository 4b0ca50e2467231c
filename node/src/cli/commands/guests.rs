//! `driftless invite` and `driftless revoke`: granting and withdrawing access to a session.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Role;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::basics::quantity;
use serde_json::Value;

use super::identity::key;
use super::sessions::{SessionArgument, about, tell, text_of};
use crate::cli::error::CommandError;
use crate::cli::local_socket::{Verb, ask};
use crate::cli::output::Output;
use crate::cli::report::short;
use crate::session::node::{Wish, private_addresses_note};
use crate::store::Folder;
use crate::store::offline::{self, Offline};

/// Print an invitation to a running session. Unless the session is open, only an invitation from its creator,
/// or from a member with the invite role, allows training.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless invite\n  driftless invite ward --once --until 7days\n  \
                  driftless invite ward --for 5b0e...")]
pub struct InviteArguments {
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
    /// Admit only this key, which `driftless identity` prints on the invited machine, so that a copy of the
    /// invitation is useless to others. Like --once, --role and --until, this needs a closed session: one
    /// with --private, a sole voter or named voters.
    #[arg(long = "for", value_name = "KEY", value_parser = key, conflicts_with = "once")]
    pub key: Option<PeerKey>,
    /// Admit only the first machine that uses the invitation.
    #[arg(long)]
    pub once: bool,
    /// What the invited peer may do.
    #[arg(long, value_enum, default_value_t)]
    pub role: RoleName,
    /// When the invitation expires: a duration such as 12h or 7days, or a date such as 2027-01-31 (end of
    /// that day, UTC). Peers that have already joined stay members.
    #[arg(long, value_name = "WHEN", value_parser = when)]
    pub until: Option<SystemTime>,
}

/// What an invited peer may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum RoleName {
    /// Receive the model and all updates, without training.
    Follow,
    /// Also train.
    #[default]
    Contribute,
    /// Also vote, if elected.
    Vote,
    /// Also invite others (at most 4 members can have this role).
    Invite,
}

/// Remove a member from a private session, or revoke an invitation to it.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless revoke 5b0e21aa ward\n  driftless revoke driftless1-...")]
pub struct RevokeArguments {
    /// A member's key (or a prefix of it, as `driftless members` prints), or an invitation.
    pub what: String,
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Parses a duration from now, or a date (meaning the end of that day).
fn when(text: &str) -> Result<SystemTime, String> {
    let text = text.trim();
    let date = || humantime::parse_rfc3339_weak(&format!("{text} 00:00:00")).ok().map(|at| at + DAY);
    // `humantime` also understands months and years.
    let lasts = humantime::parse_duration(text)
        .or_else(|_| quantity::span(text).map(|span| Duration::from_micros(span.0)));
    let at = match lasts {
        Ok(lasts) => SystemTime::now().checked_add(lasts),
        Err(_) => date().or_else(|| humantime::parse_rfc3339_weak(text).ok()),
    };
    let at = at.ok_or("expected a duration such as 12h or 7days, or a date such as 2027-01-31")?;
    let now = SystemTime::now();
    if at <= now {
        let now = humantime::format_rfc3339_seconds(now);
        return Err(format!("this time is in the past: this machine's clock shows {now}"));
    }
    Ok(at)
}

/// Prints an invitation.
pub(crate) async fn invite(
    dir: &Path,
    options: &InviteArguments,
    output: Output,
) -> Result<(), CommandError> {
    let InviteArguments { which, key, once, role, until } = options;
    let until = until.and_then(|at| Some(at.duration_since(UNIX_EPOCH).ok()?.as_secs()));
    let role = match role {
        RoleName::Follow => Role::Follow,
        RoleName::Contribute => Role::Contribute,
        RoleName::Vote => Role::Vote,
        RoleName::Invite => Role::Invite,
    };
    let wish = Wish { key: *key, once: *once, role, until };
    let guest = Some(wish).filter(|wish| *wish != Wish::default());
    let folder = Folder::open(dir)?;
    for object in &ask(&folder, about(Verb::Invite, which).letting_in(guest)).await? {
        output.result(object, || text_of(object, "invitation"));
        if let Some(note) = object.get("note").and_then(Value::as_str) {
            output.note(&format!("note: {note}"));
        }
        let invitation = Invitation::from_text(&text_of(object, "invitation")).ok();
        if let Some(note) = invitation.as_ref().and_then(private_addresses_note) {
            output.note(&format!("note: {note}"));
        }
    }
    Ok(())
}

/// Revokes a membership or an invitation.
pub(crate) async fn revoke(
    dir: &Path,
    options: &RevokeArguments,
    output: Output,
) -> Result<(), CommandError> {
    let RevokeArguments { what, which } = options;
    let usage = |reason: &str| CommandError::Usage(reason.into());
    let (key, session) = match Invitation::from_text(what) {
        Ok(Invitation { ticket: Some(ticket), session, .. }) => (ticket.key(), Some(short(session))),
        Ok(_) => {
            return Err(usage(
                "there is nothing to revoke: this invitation grants no right to train or to follow a closed \
                 session",
            ));
        }
        Err(_) => (member(dir, what, which)?, which.session.clone()),
    };
    tell(dir, about(Verb::Revoke, &SessionArgument { session }).revoking(key), output).await
}

/// Resolves a full key, or a prefix that matches exactly one member.
fn member(dir: &Path, typed: &str, which: &SessionArgument) -> Result<PeerKey, CommandError> {
    let typed = typed.trim().to_lowercase();
    if let Some(key) = PeerKey::from_hex(&typed) {
        return Ok(key);
    }
    let folder = Folder::open(dir)?;
    let session = offline::pick(&folder, which.session.as_deref())?;
    let control = Offline::load(session)?.state.control;
    let fits = control.members.iter().map(|member| member.key);
    let fits: Vec<PeerKey> =
        fits.filter(|key| typed.len() >= 4 && key.to_string().starts_with(&typed)).collect();
    match fits.as_slice() {
        [one] => Ok(*one),
        [] => Err(CommandError::Failed(format!(
            "no member's key begins with {typed:?}; `driftless members` lists the keys. For a former \
             member, give the full key"
        ))),
        _ => {
            Err(CommandError::Failed(format!("several members' keys begin with {typed:?}; give more digits")))
        }
    }
}
