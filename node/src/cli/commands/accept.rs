//! `driftless accept`: stores a joiner's reply, so that the node dials the joiner.

use std::path::Path;

use clap::Args;
use serde_json::json;

use super::join::read_invitation;
use crate::daemon::reach::{self, Changes};
use crate::daemon::saved;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::report::short;
use driftless_runtime::session::node::{Reply, folder_for_early};
use driftless_runtime::store::{Folder, SessionFolder};

/// Connect to a joiner that cannot reach this node, with the reply that its `join` has printed.
///
/// Both nodes then dial each other, also after a restart. A reply grants no access: the joiner still needs its invitation.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless accept driftless-reply1-abc...\n  driftless accept reply.txt")]
pub(crate) struct Options {
    /// The reply, a file that contains it, or - to read it from standard input.
    #[arg(required = true)]
    reply: Vec<String>,
}

pub(crate) async fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    // A messenger may have broken the line.
    let reply = read(&options.reply.join(" "))?;
    let elsewhere = || {
        CommandError::Failed(format!(
            "this reply is for a session that is not in {}; use the machine and the --dir that made the invitation",
            dir.display()
        ))
    };
    let folder = if dir.exists() { Folder::open(dir)? } else { return Err(elsewhere()) };
    if folder.identity()?.is_some_and(|own| own.key() == reply.key) {
        return Err(CommandError::Failed(
            "this is your own reply; send it to the person who invited you".into(),
        ));
    }
    let id_of = |session: &SessionFolder| Some(session.manifest().ok()?.id());
    let mut sessions = folder.sessions()?.into_iter().filter(|session| !saved::has_left(session));
    let found = sessions.find(|session| id_of(session).is_some_and(|id| reply.is_for(id)));
    let found = found.or_else(|| folder_for_early(&folder, &reply)).ok_or_else(elsewhere)?;
    reply.store(&found)?;
    // A session that is being prepared has no ID yet.
    let session = id_of(&found).map(short);
    let object = json!({ "event": "accepted", "session": session, "key": reply.key });
    output.result(&object, || format!("accepted the reply of {}", reply.key.short()));
    output.note(&match reach::ask(&folder, session, Changes::default()).await {
        Ok(verdict) => format!(
            "this node now keeps dialling the joiner, whose `join` must be running. If they are not connected after two \
             minutes, they need {}",
            verdict.relay_step()
        ),
        Err(_) => "the joiner is dialled once the session is online again, as after `driftless run`".into(),
    });
    Ok(())
}

fn read(argument: &str) -> Result<Reply, CommandError> {
    let is_file = argument == "-" || Path::new(argument).exists();
    let text = if is_file { read_invitation(argument)? } else { argument.to_owned() };
    Reply::from_text(&text).ok_or_else(|| {
        CommandError::Failed(match text.contains(Reply::PREFIX) {
            true => "the reply is damaged: check that it was copied whole".into(),
            false if text.contains("driftless1-") => {
                "this is an invitation, not a reply; pass it to `driftless join`".into()
            }
            false => format!(
                "this is neither a reply, which starts with `{}`, nor a file that contains one",
                Reply::PREFIX
            ),
        })
    })
}
