//! The two steps of joining that need the network. They run in `join`, or in the node that it hands the session to.

use std::path::PathBuf;

use data_encoding::BASE64;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::agreed::manifest::{Manifest, SignedManifest};
use driftless_protocol::agreed::membership::ControlPage;
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::creation::hub::Hub;
use crate::daemon::foreground::Opening;
use crate::daemon::model_sources::ModelSources;
use crate::error::CommandError;
use driftless_network::bandwidth::Caps;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::session::node::{
    EarlyAnswer, JoinHooks, JoinProgress, Node, NodeError, Reading, outage_note,
};

/// The answer to an invitation.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Found {
    Session(Inspection),
    Early(EarlyAnswer),
}

impl Found {
    pub(crate) fn session(self) -> Result<Inspection, CommandError> {
        match self {
            Found::Session(inspection) => Ok(inspection),
            Found::Early(_) => Err(CommandError::Failed("the creator has sent an invalid invitation".into())),
        }
    }
}

/// What an invitation's peers say about their session.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Inspection {
    /// The signed manifest, in Base64.
    manifest: String,
    /// `None` before the session's first snapshot.
    pub activity: Option<Activity>,
}

/// The latest state of a session, as one peer claims.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Activity {
    pub members: u32,
    pub tokens: u64,
    /// The mean speed of the members that have been counted.
    pub steps_per_second: Option<f64>,
    /// The end that the owner or the sites' rows have set, in tokens.
    pub end: Option<u64>,
    /// The period that the owner has set.
    pub period: Option<u32>,
}

impl Activity {
    /// The manifest with the owner's changes that affect its cost. The claims are not verified, so impossible ones are ignored.
    pub(crate) fn apply_changes(&self, original: &Manifest) -> Manifest {
        let mut manifest = Manifest { stop_at: self.end.or(original.stop_at), ..original.clone() };
        if let Some(period) = self.period {
            manifest.timed_rounds = None;
            manifest.method.set_period(period);
        }
        if manifest.check().is_ok() { manifest } else { original.clone() }
    }
}

impl Inspection {
    pub(crate) fn manifest(&self, invitation: &Invitation) -> Result<SignedManifest, CommandError> {
        let bytes = BASE64.decode(self.manifest.as_bytes()).unwrap_or_default();
        Ok(SignedManifest::open(&bytes, invitation.session).map_err(NodeError::from)?)
    }
}

pub(crate) async fn inspect(node: &Node, invitation: &Invitation) -> Result<Found, CommandError> {
    if invitation.is_early() {
        return Ok(Found::Early(node.ask_early(invitation).await?));
    }
    let (manifest, peer) = node.fetch_manifest(invitation).await?;
    let page = node.fetch_control_page(invitation.session, peer).await;
    let activity = page.and_then(|bytes| ControlPage::from_bytes(&bytes).ok()).map(|page| {
        let speeds: Vec<f64> = page
            .members
            .iter()
            .map(|member| f64::from(member.speed) / 1000.0)
            .filter(|speed| *speed > 0.0)
            .collect();
        let steps_per_second = (!speeds.is_empty()).then(|| speeds.iter().sum::<f64>() / speeds.len() as f64);
        let end = Charter::new(manifest.manifest().clone()).ok().and_then(|charter| charter.moved_end(&page));
        let period = page.changed_periods().next();
        Activity {
            members: page.members.len() as u32,
            tokens: page.counted_tokens,
            steps_per_second,
            end,
            period,
        }
    });
    Ok(Found::Session(Inspection { manifest: BASE64.encode(&manifest.to_bytes()), activity }))
}

/// Downloads the session's files and creates its folder. Returns whether the user was told that this peer only follows.
pub(crate) async fn download(
    node: &Node,
    invitation: &Invitation,
    data: Vec<PathBuf>,
    reading: Reading<'_>,
    caps: Caps,
    (sources, hub): (&ModelSources, &Hub),
    updates: &watch::Sender<Opening>,
) -> Result<bool, CommandError> {
    let note = reading.note;
    let mut follows = false;
    let mut progress = |progress| match progress {
        JoinProgress::Manifest { name, parent } => {
            note(&match parent {
                None => format!("joining {name}"),
                Some((session, height)) => {
                    format!("joining {name}, which was created from height {height} of session {session}")
                }
            });
            updates.send_modify(|opening| opening.name = name);
        }
        JoinProgress::OnlyFollows { what, remedy } => {
            note(&format!("note: {what}\n  - {remedy}"));
            follows = true;
        }
        JoinProgress::FewRows { rows } => {
            note(&format!("note: this site has only {rows} rows, so its updates may have little weight"));
        }
        JoinProgress::Fetching { name, length } => {
            // Later files appear in the progress line.
            if updates.borrow().download.is_none() {
                note(&format!("fetching {name}, {}", bytes(length)));
            }
            updates.send_modify(|opening| opening.fetching(name));
        }
        JoinProgress::Arrived { bytes, length } => {
            updates.send_modify(|opening| opening.arrived(bytes, length))
        }
    };
    let outage = |has_begun| {
        note(outage_note(has_begun));
        updates.send_modify(|opening| opening.is_cut_off = has_begun);
    };
    let activity = |line: &str| {
        note(line);
        if !line.starts_with("note:") {
            updates.send_modify(|opening| (opening.what, opening.download) = (line.into(), None));
        }
    };
    let session = node.folder().session(invitation.session);
    let model =
        |charter, blobs, traffic| sources.fetch(hub, &session, charter, blobs, traffic, &activity).boxed();
    let hooks = JoinHooks { progress: &mut progress, outage: &outage, model: Some(&model) };
    node.join(invitation, data, reading, caps, hooks).await?;
    Ok(follows)
}
