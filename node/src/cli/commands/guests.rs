//! `driftless invite` and `driftless revoke`: granting and withdrawing access to a session.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, ValueEnum};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Role;
use driftless_protocol::agreed::invitation::Invitation;
use serde_json::{Map, Value};

use super::identity::key;
use super::join::read_invitation;
use super::sessions::{SessionArgument, about, ask_running, show_warning};
use crate::daemon::local_socket::{Question, Verb, ask, text_of};
use crate::daemon::reach::{self, Changes};
use crate::daemon::settings::stun_server;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::report::short;
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::session::admissions::InvitationBook;
use driftless_runtime::session::node::{InvitationOptions, announced_invitation};
use driftless_runtime::session::readers::is_follower_ticket;
use driftless_runtime::store::Folder;

/// Print an invitation to a running session. Unless the session is open, only an invitation from its creator,
/// or from a member with the invite role, allows training.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Examples:\n  driftless invite\n  driftless invite ward --once --until 7days\n  \
                  driftless invite ward --for 5b0e...")]
pub(crate) struct InviteOptions {
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
    /// Admit only this key, which `driftless identity` prints on the invited machine, so that a copy of the
    /// invitation is useless to others.
    #[arg(long = "for", value_name = "KEY", value_parser = key, conflicts_with = "once")]
    pub key: Option<PeerKey>,
    /// Admit only the first machine that uses the invitation.
    #[arg(long)]
    pub once: bool,
    /// What the invited peer may do.
    #[arg(long, value_enum, default_value_t)]
    pub role: RoleName,
    /// When the invitation expires: a duration such as 12h or 7days, or a date such as 2027-01-31 (end of
    /// that day, UTC). Peers that have already joined stay members [default: 30days in a private session, otherwise never].
    #[arg(long, value_name = "WHEN", value_parser = when)]
    pub until: Option<SystemTime>,
    /// Let the invited peer count for up to this many ranks under `torchrun`, rounded up to a power of two. This is for
    /// sessions that were created from Python.
    #[arg(long, value_name = "RANKS", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub group_size: Option<u16>,
    /// Make the running node ask this STUN server for its public address, now and in later runs.
    #[arg(help_heading = "Network", long, value_name = "HOST[:PORT]", value_parser = stun_server)]
    pub stun: Option<String>,
    /// Make the running node use this bootstrap node, now and in later runs.
    #[arg(help_heading = "Network", long, value_name = "ADDRESS")]
    pub bootstrap: Vec<String>,
    /// Let the router open a port although this data folder has sessions that anyone can read.
    #[arg(help_heading = "Network", long)]
    pub publish: bool,
}

/// What an invited peer may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleName {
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

/// Remove a member from a session, or revoke an invitation to it.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless revoke 5b0e21aa ward\n  driftless revoke invitation.txt")]
pub(crate) struct RevokeOptions {
    /// A member's key or an invitation's id, or a prefix of it as `driftless members` and `driftless invitations` print it.
    /// Or an invitation: a file that contains it, - for standard input, or its text.
    pub what: String,
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Parses a duration from now, or a date (meaning the end of that day).
pub(in crate::cli) fn when(text: &str) -> Result<SystemTime, String> {
    let text = text.trim();
    let date = || humantime::parse_rfc3339_weak(&format!("{text} 00:00:00")).ok().map(|at| at + DAY);
    let at = match humantime::parse_duration(text) {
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
pub(crate) async fn invite(dir: &Path, options: &InviteOptions, output: Output) -> Result<(), CommandError> {
    let InviteOptions { which, key, once, role, until, group_size, stun, bootstrap, publish } = options;
    let until = until.and_then(|at| Some(at.duration_since(UNIX_EPOCH).ok()?.as_secs()));
    let role = match role {
        RoleName::Follow => Role::Follow,
        RoleName::Contribute => Role::Contribute,
        RoleName::Vote => Role::Vote,
        RoleName::Invite => Role::Invite,
    };
    let restrictions = InvitationOptions { key: *key, once: *once, role, until };
    let restrictions =
        Some(restrictions).filter(|restrictions| *restrictions != InvitationOptions::default());
    let folder = Folder::open(dir)?;
    let changes = Changes { stun: stun.clone(), bootstrap: bootstrap.clone(), publish: *publish };
    let verdict = match reach::ask(&folder, which.session.clone(), changes.clone()).await {
        // A node that is offline gives no verdict. The next request then says what is wrong.
        Err(_) if changes == Changes::default() => None,
        verdict => Some(verdict?),
    };
    let question = Question { guest: restrictions, group: *group_size, ..about(Verb::Invite, which) };
    let is_plain = restrictions.is_none() && group_size.is_none();
    let early = announced_invitation(&folder, which.session.as_deref()).filter(|_| is_plain);
    let mut answer = match (ask(&folder, question).await, early) {
        (Err(_), Some(text)) => vec![Map::from_iter([("invitation".into(), text.into())])],
        (answer, _) => answer?,
    };
    for object in &mut answer {
        object.extend(verdict.as_ref().map(|verdict| ("reach".into(), verdict.with_reason().into())));
        output.result(object, || text_of(object, "invitation"));
        if let Some(note) = object.get("note").and_then(Value::as_str) {
            output.note(&format!("note: {note}"));
        }
        if key.is_some() || *once || until.is_some() {
            note_lasting_access(&folder, object, "the restriction", output);
        }
    }
    verdict.iter().for_each(|verdict| output.note(&format!("reach: {}", verdict.with_reason())));
    Ok(())
}

/// Revokes a membership or an invitation.
pub(crate) async fn revoke(dir: &Path, options: &RevokeOptions, output: Output) -> Result<(), CommandError> {
    let RevokeOptions { what, which } = options;
    let folder = Folder::open(dir)?;
    let typed = what.trim().to_lowercase();
    let is_key = typed.bytes().all(|byte| byte.is_ascii_hexdigit());
    let question = if is_key {
        Question { key: Some(resolve(&folder, &typed, which)?), ..about(Verb::Revoke, which) }
    } else {
        let invitation = super::early::known(dir, Invitation::from_text(&read_invitation(what)?)?)?;
        if invitation.is_early() {
            let reason =
                "this invitation's session does not exist; stopping its `new` ends the invitation too";
            return Err(CommandError::Failed(reason.into()));
        }
        let Invitation { ticket, session, .. } = invitation;
        let nothing = "there is nothing to revoke: this invitation grants no right to train or to follow a closed session";
        let ticket = ticket.filter(|ticket| !is_follower_ticket(&folder.session(session), ticket));
        let ticket = ticket.ok_or_else(|| CommandError::Usage(nothing.into()))?;
        let is_own = folder
            .identity()?
            .map(|signer| signer.key())
            .is_some_and(|me| ticket.admit(session, me).grant(session, me, me).is_some());
        Question {
            key: Some(ticket.key()),
            yes: is_own,
            ..about(Verb::Revoke, &SessionArgument { session: Some(short(session)) })
        }
    };
    let objects = ask_running(&folder, question).await?;
    for object in &objects {
        report(object, is_key, output);
        note_lasting_access(&folder, object, "a revocation", output);
    }
    Ok(())
}

/// Says so if `what` cannot keep anyone from reading the session of an answer.
fn note_lasting_access(folder: &Folder, answer: &Map<String, Value>, what: &str, output: Output) {
    let session = offline::pick(folder, Some(&text_of(answer, "session"))).ok();
    let features = session.and_then(|session| Some(session.manifest().ok()?.manifest().features()));
    let Some(features) = features.filter(|features| !features.revokes_reading()) else { return };
    let who = match features.is_public() {
        true => "Anyone who connects can still get its model, and its dataset unless that is private",
        false => {
            "Anyone who was ever invited can still get its model and its dataset, and can invite other readers"
        }
    };
    output.note(&format!(
        "note: in this session {what} limits only who trains. {who}. A new session without --open prevents that"
    ));
}

/// Says what came of a revocation.
fn report(object: &Map<String, Value>, is_key: bool, output: Output) {
    let id = |key: &str| key.chars().take(8).collect::<String>();
    let (session, key) = (text_of(object, "session"), id(&text_of(object, "key")));
    let flag = |name: &str| object.get(name).and_then(Value::as_bool);
    output.result(object, || match flag("in_effect") {
        Some(true) => format!("{key} is revoked in session {session}"),
        _ => format!(
            "the revocation of {key} is not in effect yet: it needs a block of session {session}. This peer keeps \
             submitting it, also after a restart"
        ),
    });
    show_warning(object, output);
    if is_key && flag("known") == Some(false) {
        output.note(&format!(
            "note: this peer knows no current member, follower or invitation with the key {key}"
        ));
    }
    let tickets = |name: &str| {
        object.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
    };
    for ticket in tickets("closed_invitations") {
        output.note(&format!("note: invitation {} is revoked too, and its other members stay. `driftless invite {session}` prints a new one", id(ticket)));
    }
    for ticket in tickets("open_invitations") {
        output.note(&format!(
            "warning: invitation {} still admits anyone who has it. If this peer may have it too, \
             run `driftless revoke {ticket} {session}`",
            id(ticket)
        ));
    }
}

/// Resolves a full key, or a prefix that matches exactly one member, banned key or invitation.
pub(super) fn resolve(
    folder: &Folder,
    typed: &str,
    which: &SessionArgument,
) -> Result<PeerKey, CommandError> {
    if let Some(key) = PeerKey::from_hex(typed) {
        return Ok(key);
    }
    let session = offline::pick(folder, which.session.as_deref())?;
    let tickets = InvitationBook::read(&session)?.issued.into_iter().map(|issued| issued.ticket);
    let control = Offline::load(session)?.state.control;
    let keys = control
        .members
        .iter()
        .map(|member| member.key)
        .chain(control.convicted.iter().copied())
        .chain(tickets);
    let fits: BTreeSet<PeerKey> =
        keys.filter(|key| typed.len() >= 4 && key.to_string().starts_with(typed)).collect();
    match Vec::from_iter(fits).as_slice() {
        [one] => Ok(*one),
        [] => Err(CommandError::Failed(format!(
            "no member's key and no invitation's id begins with {typed:.64}; `driftless members` and `driftless \
             invitations` list them. For a former member, give the full key"
        ))),
        _ => Err(CommandError::Failed(format!("several keys begin with {typed}; give more digits"))),
    }
}
