//! `invite` and `revoke`: who may come in, and who may not any more.

use std::path::Path;
use std::time::UNIX_EPOCH;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Role;
use driftless_protocol::agreed::invitation::Invitation;
use serde_json::Value;

use super::CommandError;
use super::sessions::{about, tell, text_of};
use crate::args::{InviteArguments, RevokeArguments, RoleName, SessionArgument};
use crate::local_socket::{Verb, ask};
use crate::node::Wish;
use crate::offline::{self, Offline};
use crate::output::Output;
use crate::report::short;
use crate::store::Folder;

/// Prints an invitation.
pub(super) async fn invite(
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
pub(super) async fn revoke(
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
