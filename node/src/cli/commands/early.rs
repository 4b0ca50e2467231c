//! An early invitation: `new` prints it before it downloads a model from the Hub, and `join` downloads the model meanwhile too.

use std::path::Path;
use std::time::Duration;

use driftless_protocol::Hash;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::session::node::{EarlyAnswer, EarlyInvitation, early_answer};
use driftless_runtime::store::{Folder, SessionFolder};
use serde_json::json;

use super::{identity, join, replying};
use crate::creation::config::random_seed;
use crate::creation::hub::{Hub, Name};
use crate::creation::scratch::Scratch;
use crate::daemon::download::Found;
use crate::daemon::host::Host;
use crate::daemon::limits::Limits;
use crate::daemon::model_sources::ModelSources;
use crate::daemon::reach;
use crate::daemon::settings::Config;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::prompt;

/// The interval at which a joiner asks whether the session exists.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// At a terminal, a joiner is asked before a download of this many bytes.
const LARGE_DOWNLOAD: u64 = 1 << 30;

/// The creator's invitation, which ends with this command unless it is fulfilled.
pub(super) struct Announced {
    early: EarlyInvitation,
    _folder: Scratch,
}

impl Announced {
    /// Prints an invitation to the session of this `name`, which will start from this `model` with this many `bytes`.
    pub(super) async fn print(
        host: &mut Host,
        name: &str,
        (model, bytes): (String, u64),
        output: Output,
    ) -> Result<Announced, CommandError> {
        let home = host.folder().clone();
        let asking = reach::ask(&home, None, reach::Changes::default());
        let verdict = host.while_creating(name, "finding this machine's addresses", asking).await??;
        let addresses = verdict.exposure.addresses.iter().map(ToString::to_string).collect();
        let invitation = Invitation::early(Hash(random_seed()?), identity::own(&home)?.key(), addresses);
        let (text, folder) = (invitation.to_text()?, Scratch::create(home.path())?);
        let early = EarlyInvitation::announce(
            invitation,
            (name, &text),
            folder.path(),
            EarlyAnswer::Preparing { model, bytes },
        )?;
        output.result(&json!({ "event": "early_invitation", "name": name, "invitation": text }), || {
            format!("Others can join {name} now, and download the model at the same time:\n\n  driftless join {text}\n")
        });
        verdict.say(output);
        Ok(Announced { early, _folder: folder })
    }

    /// Lets it stand for the `session`'s own `invitation`, and returns its text.
    pub(super) fn fulfil(self, session: &SessionFolder, invitation: &str) -> Result<String, CommandError> {
        let text = self.early.invitation.to_text()?;
        self.early.fulfil(session, invitation)?;
        Ok(text)
    }
}

/// The session's own invitation, if this is an early one whose session is in the data folder `dir`.
pub(super) fn known(dir: &Path, invitation: Invitation) -> Result<Invitation, CommandError> {
    let home = Folder::open(dir).ok().filter(|_| invitation.is_early());
    match home.map(|home| early_answer(&home, invitation.session)) {
        Some(EarlyAnswer::Ready(text)) => Ok(Invitation::from_text(&text)?),
        _ => Ok(invitation),
    }
}

/// What a joiner has when the session of its early invitation exists.
pub(super) struct Awaited {
    pub invitation: Invitation,
    pub has_replied: bool,
    /// Whether the user has agreed to join. The download may have taken long, so nobody is asked again.
    pub has_agreed: bool,
}

/// Downloads the model that the creator names, and waits for the session. The session's hashes then decide whether that copy is used.
pub(super) async fn await_session(
    host: &mut Host,
    early: &Invitation,
    (options, config): (&join::Options, &Config),
    (sources, hub): (&ModelSources, &Hub),
    output: Output,
) -> Result<Awaited, CommandError> {
    let (mut found, has_replied) = replying::inspect(host, early, options, output).await?;
    let (mut has_agreed, limits) = (false, Limits::read(&config.node.dir)?);
    // Only a session's costs show whether it fits a monthly limit, and only a session keeps to hours.
    let is_free = limits.monthly.is_none() && limits.hours.is_none() && !options.terms.show_terms;
    if let Found::Early(EarlyAnswer::Preparing { model, bytes: size }) = &found {
        output.note("the creator is still preparing the session");
        if let Some(name) =
            Name::of_pinned(model).filter(|_| is_free && sources.prefers_hub() && !options.follow)
        {
            if *size >= LARGE_DOWNLOAD && !options.yes && prompt::is_possible(output) {
                let question =
                    format!("Download {name} ({}) now, and join the session if it fits?", bytes(*size));
                has_agreed = host.wait_for(early, prompt::confirm(&question, output)).await?;
                if !has_agreed {
                    return Err(CommandError::Failed("not joined".into()));
                }
            }
            let downloading = hub.in_advance(name, *size, config.caps);
            if let Err(error) = host.while_creating(model, "downloading the model", downloading).await? {
                output.note(&format!("note: {error}"));
            }
            found = host.inspect(early, output).await?;
        }
    }
    while let Found::Early(EarlyAnswer::Preparing { model, .. }) = &found {
        let waiting = tokio::time::sleep(ASK_AGAIN);
        host.while_creating(model, "waiting for the creator to prepare the session", waiting).await?;
        found = host.inspect(early, output).await?;
    }
    Ok(Awaited { invitation: invitation_in(found)?, has_replied, has_agreed })
}

/// The session's own invitation, from the creator's answer to an early one.
pub(super) fn invitation_in(found: Found) -> Result<Invitation, CommandError> {
    let reason = match found {
        Found::Early(EarlyAnswer::Ready(text)) => return Ok(Invitation::from_text(&text)?),
        Found::Early(EarlyAnswer::Preparing { .. }) => {
            "the creator is still preparing this session; try again later"
        }
        _ => "the creator has stopped preparing this session, or has removed it; ask for a new invitation",
    };
    Err(CommandError::Failed(reason.into()))
}
