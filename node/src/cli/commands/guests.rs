//! `invite` and `revoke`: who may come in, and who may not any more.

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
use crate::session::node::Wish;
use crate::store::Folder;
use crate::store::offline::{self, Offline};

/// Print an invitation to a running session; unless it is open, only its founder's lets others train.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless invite\n  driftless invite ward --once --until 7days\n  \
                  driftless invite ward --for 5b0e...")]
pub struct InviteArguments {
    /// Which session.
    #[command(flatten)]
    pub which: SessionArgument,
    /// Let in this key alone, as `driftless identity` prints it there; a copy is of no use to others. Only where members alone hear anything, as --once, --role and --until: with --private, a steward or named voters.
    #[arg(long = "for", value_name = "KEY", value_parser = key, conflicts_with = "once")]
    pub key: Option<PeerKey>,
    /// Let in the first machine alone that uses it.
    #[arg(long)]
    pub once: bool,
    /// What the guest may do.
    #[arg(long, value_enum, default_value_t)]
    pub role: RoleName,
    /// Let nobody in after that: 12h, 7days, or a date like 2027-01-31 (its end, UTC). Who is in stays in.
    #[arg(long, value_name = "WHEN", value_parser = when)]
    pub until: Option<SystemTime>,
}

/// What a guest may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum RoleName {
    /// Hear and see everything.
    Follow,
    /// Train as well.
    #[default]
    Contribute,
    /// And vote, if elected.
    Vote,
    /// And let in others; 4 members at most.
    Invite,
}

/// Take back a member's place in a session of private data, or an invitation to it.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless revoke 5b0e21aa ward\n  driftless revoke driftless1-...")]
pub struct RevokeArguments {
    /// A member's key, or its beginning as `driftless members` prints it; or an invitation.
    pub what: String,
    /// Which session.
    #[command(flatten)]
    pub which: SessionArgument,
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A moment from now on, or the end of a day.
fn when(text: &str) -> Result<SystemTime, String> {
    let text = text.trim();
    let date = || humantime::parse_rfc3339_weak(&format!("{text} 00:00:00")).ok().map(|at| at + DAY);
    // Months and years are a calendar's.
    let lasts = humantime::parse_duration(text)
        .or_else(|_| quantity::span(text).map(|span| Duration::from_micros(span.0)));
    let at = match lasts {
        Ok(lasts) => SystemTime::now().checked_add(lasts),
        Err(_) => date().or_else(|| humantime::parse_rfc3339_weak(text).ok()),
    };
    let at = at.ok_or("neither a time from now on like 12h or 7days, nor a date like 2027-01-31")?;
    if at <= SystemTime::now() { Err("that is over".into()) } else { Ok(at) }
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
    }
    Ok(())
}

/// Takes back a place, or an invitation.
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
                "this invitation lets nobody train or hear a closed session: there is nothing to revoke",
            ));
        }
        Err(_) => (member(dir, what, which)?, which.session.clone()),
    };
    tell(dir, about(Verb::Revoke, &SessionArgument { session }).revoking(key), output).await
}

/// The key that was typed, or the one member whose key begins so.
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
            "no member's key begins with {typed:?}: `driftless members` lists them; whoever is none any more is named by the whole key"
        ))),
        _ => Err(CommandError::Failed(format!("several members' keys begin with {typed:?}"))),
    }
}
