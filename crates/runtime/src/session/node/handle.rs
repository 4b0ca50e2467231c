//! What the caller holds of a running session.

use std::sync::Arc;
use std::time::Duration;

use driftless_external_trainer::ScriptPort;
use driftless_protocol::session::event::{Command, Ending, Input};
use driftless_protocol::{Hash, PeerKey};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::{NodeError, SessionEvent, SessionStatus};
use crate::session::admissions::Admissions;
use crate::session::driver::{DriverError, OwnerRequest, Roster};

/// A running session.
pub struct SessionHandle {
    /// Its id.
    pub session: Hash,
    /// The session's events, which the caller must drain.
    pub events: mpsc::Receiver<SessionEvent>,
    /// The session's current status.
    pub status: watch::Receiver<SessionStatus>,
    /// Whether the session's folder held a pause when it started.
    pub starts_paused: bool,
    pub(super) control: SessionControl,
    pub(super) task: JoinHandle<Result<Ending, DriverError>>,
}

/// Sends commands to a running session; cheap to clone.
#[derive(Clone)]
pub struct SessionControl {
    pub(super) commands: mpsc::Sender<Input>,
    pub(super) owner: mpsc::Sender<OwnerRequest>,
    pub(super) admissions: Option<Arc<Admissions>>,
    pub(super) script: Option<Arc<ScriptPort>>,
    pub(super) roster: watch::Receiver<Roster>,
}

impl SessionControl {
    /// The admitted peers, if the session has revocations.
    pub fn admissions(&self) -> Option<Arc<Admissions>> {
        self.admissions.clone()
    }

    /// Where a training script attaches, if the session takes one.
    pub fn script(&self) -> Option<&Arc<ScriptPort>> {
        self.script.as_ref()
    }

    /// The members and their totals.
    pub fn roster(&self) -> watch::Ref<'_, Roster> {
        self.roster.borrow()
    }

    pub async fn request(&self, request: OwnerRequest) -> Result<(), &'static str> {
        self.owner.send(request).await.map_err(|_| "the session has stopped")
    }

    /// Whether a request still waits for the session, as it does while the disk is full.
    pub fn has_unread_requests(&self) -> bool {
        !self.owner.is_closed() && self.owner.capacity() < self.owner.max_capacity()
    }

    /// Waits until the roster meets a condition, the time is over or the session ends. Returns whether it does.
    pub async fn reaches(&self, within: Duration, condition: impl FnMut(&Roster) -> bool) -> bool {
        let mut roster = self.roster.clone();
        matches!(tokio::time::timeout(within, roster.wait_for(condition)).await, Ok(Ok(_)))
    }

    /// Sends a command to the session. Returns false if it has ended.
    pub async fn command(&self, command: Command) -> bool {
        self.commands.send(Input::Command(command)).await.is_ok()
    }

    /// Revokes a membership, or an invitation by its ticket's key. Returns false if the session has ended.
    pub async fn revoke(&self, key: PeerKey) -> bool {
        self.commands.send(Input::Revoke(key)).await.is_ok()
    }
}

impl SessionHandle {
    /// A handle for commands alone.
    pub fn control(&self) -> SessionControl {
        self.control.clone()
    }

    /// Sends a command to the session. Returns false if it has ended.
    pub async fn command(&self, command: Command) -> bool {
        self.control().command(command).await
    }

    /// Waits for the session to end, dropping unread events.
    pub async fn wait(self) -> Result<Ending, NodeError> {
        drop(self.events);
        Ok(self.task.await.map_err(|error| NodeError::Crashed(error.to_string()))??)
    }
}
