//! Tells one of the session's peers how far this download has come. That peer then stays online, and names the other joiners.

use std::sync::Arc;
use std::time::Duration;

use driftless_network::control::Control;
use driftless_protocol::session::message::DownloadState;
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// The interval between reports while pieces are shared, and otherwise.
const OFTEN: Duration = Duration::from_millis(500);
const SELDOM: Duration = Duration::from_secs(5);
/// The answers may cost the other peer this many bytes per second.
const ANSWER_RATE: f64 = 2000.0;

/// The other joiners. It is `None` until there is an answer, which a peer of an earlier release never gives.
pub(super) type Others = Option<Vec<(PeerKey, DownloadState)>>;

/// The reports go on until this is dropped.
pub(super) struct Reports {
    /// Whom to tell, and what.
    pub own: watch::Sender<(PeerKey, DownloadState)>,
    pub others: watch::Receiver<Others>,
    task: AbortHandle,
}

impl Reports {
    pub(super) fn start(
        control: Control,
        session: Hash,
        tracker: PeerKey,
        others: Arc<watch::Sender<Others>>,
    ) -> Reports {
        let (own, mut latest) = watch::channel((tracker, DownloadState::default()));
        let receiver = others.subscribe();
        let task = tokio::spawn(async move {
            loop {
                let (tracker, state) = latest.borrow_and_update().clone();
                let is_sharing = !state.held.is_empty();
                let reply = control.request(session, tracker, Message::Downloading(state).to_bytes()).await;
                let reply = reply.unwrap_or_default();
                if let Ok(Message::Downloaders(listed)) = Message::from_bytes(&reply) {
                    others.send_replace(Some(listed));
                }
                let pause = Duration::from_secs_f64(reply.len() as f64 / ANSWER_RATE);
                tokio::time::sleep(pause.clamp(OFTEN, SELDOM)).await;
                if !is_sharing {
                    let _ = tokio::time::timeout(SELDOM, latest.changed()).await;
                }
            }
        });
        Reports { own, others: receiver, task: task.abort_handle() }
    }
}

impl Drop for Reports {
    fn drop(&mut self) {
        self.task.abort();
    }
}
