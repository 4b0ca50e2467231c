//! Passes the owner's requests to the session, and keeps its unfinished changes on disk.

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use driftless_protocol::session::event::{Command, Event, Input};
use tokio::sync::oneshot;

use super::Driver;
use crate::store::notes::PENDING_CHANGES;

pub enum OwnerRequest {
    /// Changes that apply together.
    Changes(Vec<Change>),
    /// A reset to these voters, or else to reachable ones. The answer is why it was refused.
    Reset(Option<Vec<PeerKey>>, oneshot::Sender<Option<String>>),
}

/// The wanted changes that are on disk.
pub(super) struct StoredChanges {
    pub commands: Vec<Vec<Change>>,
    /// Whether the session has them. It can judge them only after it has replayed its chain.
    pub are_submitted: bool,
}

impl Driver {
    pub(super) fn owner_request(&mut self, request: OwnerRequest) {
        match request {
            OwnerRequest::Changes(changes) => {
                self.keep_before(&changes);
                self.feed(Input::Changes(changes))
            }
            OwnerRequest::Reset(chosen, answer) => {
                let refusal = self.session.reset_refusal(self.now(), chosen.clone());
                if refusal.is_none() {
                    self.feed(chosen.map_or(Input::Command(Command::Reset), Input::Reseat));
                }
                let _ = answer.send(refusal);
            }
        }
    }

    /// The wanted changes that are not in effect.
    pub(super) fn pending_changes(&self) -> Vec<Change> {
        let wanted = self.changes.commands.iter().flatten().copied();
        wanted
            .filter(|change| !change.is_in_effect(&self.parts.charter, &self.session.state().control))
            .collect()
    }

    /// Call it before the session's outputs are acted on, so that no change is sent before all of its command are stored.
    pub(super) async fn store_changes(&mut self) {
        if !self.changes.are_submitted && self.session.chain_end() <= self.session.state().control.height {
            self.changes.are_submitted = true;
            self.owner_request(OwnerRequest::Changes(self.changes.commands.concat()));
        }
        if self.changes.are_submitted && self.session.pending_changes().ne(&self.changes.commands) {
            self.changes.commands = self.session.pending_changes().cloned().collect();
            if let Err(error) = PENDING_CHANGES.write(&self.parts.folder, &self.changes.commands) {
                self.report(Event::Warning(format!(
                    "cannot store the pending changes for a restart: {error}"
                )))
                .await;
            }
            self.publish_roster();
        }
    }
}
