//! Takes over sessions from `join`, `new` and `run NAME` while this node is running.

use std::sync::{Mutex, PoisonError};

use driftless_protocol::agreed::invitation::Invitation;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{Foreground, Opening};
use crate::daemon::download::{download, inspect};
use crate::daemon::local_socket::{Handover, Request, Verb};
use crate::daemon::settings::Settings;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::report::short;
use driftless_runtime::offline;
use driftless_runtime::session::node::{Node, Reading};

impl Foreground {
    /// Starts an `inspect` or `fetch`, which answers when it is done.
    pub(super) async fn start_errand(&mut self, mut request: Request) {
        let handover = request.question.handover.clone().unwrap_or_default();
        let invitation = Invitation::from_text(&handover.invitation).map_err(|error| error.to_string());
        let invitation = match self.go_online().await.and(invitation) {
            Ok(invitation) => invitation,
            Err(reason) => return request.answer(Err(reason)),
        };
        let session = invitation.session;
        self.downloads.retain(|download| download.has_changed().is_ok());
        if self.sessions.get(&session).is_some_and(|hosted| hosted.is_live())
            && request.question.command == Verb::Fetch
        {
            return request
                .answer(Err("this session is running already; `driftless status` shows it".into()));
        }
        if self.openings().iter().any(|opening| opening.session == session) {
            return request
                .answer(Err("this session is being downloaded already; `driftless status` shows it".into()));
        }
        let (node, errand, output) = (self.node.clone(), self.errands.clone(), self.output);
        let (progress, updates) =
            watch::channel(Opening::new(session, &short(session), "asking the invitation's peers for it"));
        self.downloads.push(updates);
        tokio::spawn(async move {
            let answer = match request.question.command {
                Verb::Inspect => inspect(&node, &invitation).await.map(|inspection| json!(inspection)),
                _ => tokio::select! {
                    answer = fetch(&node, &invitation, &handover, &progress, output) => answer,
                    () = request.abandoned() => return,
                },
            };
            drop((progress, errand));
            request.answer(answer.map(|object| vec![object]).map_err(|error| error.to_string()));
        });
    }

    /// Adds the session of an `open`. The request is served again once it runs.
    pub(super) fn take_over(&mut self, request: Request) {
        let folder = offline::pick(self.node.folder(), request.question.session.as_deref());
        let added = folder.map_err(CommandError::from).and_then(|folder| {
            let (session, handover) =
                (folder.manifest()?.id(), request.question.handover.clone().unwrap_or_default());
            match self.sessions.get(&session).filter(|hosted| hosted.is_live()) {
                Some(_) => Ok(session),
                None => self.add(&folder, settings_of(&handover)?, handover.uses_script),
            }
        });
        match added.map(|session| self.sessions.get_mut(&session)) {
            Ok(Some(hosted)) if hosted.running.is_none() && !hosted.is_offline() => {
                hosted.deferred.push(request)
            }
            Ok(hosted) => {
                request.answer(Ok(hosted.iter().map(|hosted| json!({ "session": hosted.id })).collect()))
            }
            Err(error) => request.answer(Err(error.to_string())),
        }
    }
}

fn settings_of(handover: &Handover) -> Result<Settings, CommandError> {
    toml::from_str(&handover.settings).map_err(|error| CommandError::Failed(error.to_string()))
}

/// Downloads a session, and returns the notes for the user.
async fn fetch(
    node: &Node,
    invitation: &Invitation,
    handover: &Handover,
    progress: &watch::Sender<Opening>,
    output: Output,
) -> Result<Value, CommandError> {
    let config = settings_of(handover)?.resolve(node.folder().path().to_owned())?;
    let notes = Mutex::new(Vec::new());
    let note = |line: &str| notes.lock().unwrap_or_else(PoisonError::into_inner).push(line.to_owned());
    let reading = Reading { columns: &handover.columns, note: &note };
    let hub = settings_of(handover)?.hub(Some(node.folder().path().to_owned()), output);
    download(
        node,
        invitation,
        handover.data.clone(),
        reading,
        config.caps,
        (&handover.model, &hub),
        progress,
    )
    .await?;
    Ok(json!({ "notes": *notes.lock().unwrap_or_else(PoisonError::into_inner) }))
}
