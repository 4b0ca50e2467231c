//! Publishes a session's events and its current status.

use std::time::{Duration, Instant};

use driftless_protocol::agreed::block::Change;
use driftless_protocol::basics::time::Time;
use driftless_protocol::session::event::{Ending, Event, Waiting};
use driftless_protocol::session::{Obstacle, Status};
use driftless_protocol::{Hash, PeerKey};
use tokio::sync::{mpsc, watch};

use super::{Driver, Parts};
use crate::session::node::Traffic;
use crate::session::wait::{Matter, Scene, Wait};
use crate::store::held_out::{self, Figures};
use crate::store::validation;
use driftless_network::disk_use::DiskUse;

/// The status is computed at most this often.
const STATUS_EVERY: Duration = Duration::from_millis(250);

/// Something that happened in a session, with the traffic so far.
#[derive(Debug, Clone)]
pub struct SessionEvent {
    /// What happened.
    pub event: Event,
    /// Bytes sent on both planes since the process started.
    pub bytes_sent: u64,
    /// Bytes received on both planes since the process started.
    pub bytes_received: u64,
    /// Disk usage since the session was opened.
    pub disk_use: DiskUse,
    /// Time since the session was opened.
    pub at: Duration,
    /// Why this peer is not training, for a waiting event.
    pub wait: Option<Wait>,
}

/// A session as its user sees it.
#[derive(Debug, Clone)]
pub struct SessionStatus {
    /// The session.
    pub session: Hash,
    /// Its name.
    pub name: String,
    /// The protocol's status.
    pub status: Status,
    /// Mean training loss of the last steps, in nats per token.
    pub loss: Option<f32>,
    /// Inner steps per second.
    pub steps_per_second: f32,
    /// Training tokens per second.
    pub tokens_per_second: f32,
    /// Bytes sent on both planes since the process started.
    pub bytes_sent: u64,
    /// Bytes received on both planes since the process started.
    pub bytes_received: u64,
    /// Disk usage since the session was opened.
    pub disk_use: DiskUse,
    /// Peers of this session that are connected.
    pub connected: usize,
    /// Why this peer is not training.
    pub wait: Option<Wait>,
    /// The last warning, unless it is about a slow peer that has recovered or gone.
    pub warning: Option<String>,
    /// The current disk write error, if any. The peer sends nothing while it lasts.
    pub disk: Option<String>,
    /// How the session ended, if it did.
    pub ended: Option<Ending>,
}

/// Accumulates the status from events and forwards them.
pub(super) struct Reporter {
    events: mpsc::Sender<SessionEvent>,
    status: watch::Sender<SessionStatus>,
    origin: Instant,
    loss: Option<f32>,
    speed: u32,
    warning: Option<String>,
    /// The peer that this warning calls too slow, and whether the chain has shown that yet. A slow peer's own chain lags.
    slow_peer: Option<(PeerKey, bool)>,
    disk: Option<String>,
    /// When the disk last became unwritable or writable.
    disk_changed: Option<Instant>,
    scene: Scene,
    /// The current obstacle to training and its start time; `reported` is the last one reported.
    obstacle: Option<(Obstacle, Time)>,
    reported: Option<Matter>,
    last: Option<Instant>,
    stale: bool,
}

impl Reporter {
    pub(super) fn new(
        events: mpsc::Sender<SessionEvent>,
        status: watch::Sender<SessionStatus>,
        origin: Instant,
        scene: Scene,
    ) -> Reporter {
        Reporter {
            events,
            status,
            origin,
            loss: None,
            speed: 0,
            warning: None,
            slow_peer: None,
            disk: None,
            disk_changed: None,
            scene,
            obstacle: None,
            reported: None,
            last: None,
            stale: true,
        }
    }
}

impl Parts {
    pub(crate) fn first_status(&self, status: Status) -> SessionStatus {
        SessionStatus {
            session: self.charter.session,
            name: self.charter.manifest.name.clone(),
            status,
            loss: None,
            steps_per_second: 0.0,
            tokens_per_second: 0.0,
            bytes_sent: 0,
            bytes_received: 0,
            disk_use: Default::default(),
            connected: 0,
            wait: None,
            warning: None,
            disk: None,
            ended: None,
        }
    }
}

impl Driver {
    /// Bytes sent and received on both planes.
    fn traffic(&self) -> (u64, u64) {
        let Parts { control, plane, earlier_traffic, .. } = &self.parts;
        let all = *earlier_traffic + Traffic::of_control(control) + Traffic::of_data(plane.traffic());
        (all.sent, all.received)
    }

    /// Whether the owner's latest change that concerns this peer is a ban.
    fn was_revoked(&self) -> bool {
        let (me, changes) = (self.parts.control.key(), self.session.state().control.changes());
        let latest = changes
            .iter()
            .map(|(_, change)| *change)
            .rfind(|change| [Change::Ban(me), Change::Unban(me)].contains(change));
        latest == Some(Change::Ban(me))
    }

    /// Keeps the latest validation loss on a shared dataset for the model card.
    fn keep_loss(&self, height: u64, loss: f32) {
        let manifest = &self.parts.charter.manifest;
        if manifest.model.is_of_texts()
            && !manifest.data.is_private()
            && let Err(error) = validation::LOSS.write(&self.parts.folder, &Some((height, loss)))
        {
            tracing::warn!("cannot save the validation loss: {error}");
        }
    }

    /// Explains why this peer is not training.
    fn present_wait(&mut self) -> Option<Wait> {
        let now = self.now();
        let before = self.reporter.obstacle.take();
        let is_refused = self.refused_at == Some(self.session.state().control.height);
        let obstacle = is_refused.then_some(Obstacle::Convicted).or_else(|| self.session.obstacle(now))?;
        let before = before.filter(|(before, _)| is_same(before, &obstacle));
        let began = before.map_or(now, |(_, began)| began);
        let (connected, files) = (self.session.connected(), !self.parts.plane.connected().is_empty());
        self.reporter.scene.resetter = self.parts.charter.resetter(&self.session.state().control);
        let mut wait = self.reporter.scene.explain(&obstacle, began, now, connected, files);
        if matches!(obstacle, Obstacle::Convicted) && self.was_revoked() {
            wait.what = "this peer was removed from the session by its owner, with `driftless revoke`".into();
        }
        self.reporter.obstacle = Some((obstacle, began));
        if wait.matter == Matter::Stopped
            && let Some(what) = self.session.status().halted
        {
            return Some(Wait { what, advice: Vec::new(), ..wait });
        }
        if wait.matter == Matter::Paused && self.parts.script.is_some() && !self.session.has_trainer() {
            let advice = vec![
                "training starts when a script calls `driftless.create` or `driftless.join` in Python".into(),
            ];
            return Some(Wait { what: "no training script is attached".into(), advice, ..wait });
        }
        Some(self.explain_hold(wait))
    }

    /// Reports the cause of a wait; the session's event says only that there is one.
    pub(super) async fn report_wait(&mut self) {
        let matter = self.present_wait().map(|wait| wait.matter);
        // The wait's duration changes even without events.
        self.reporter.stale |= matter.is_some();
        if matter == self.reporter.reported {
            return;
        }
        // A wait can begin and end while the engine works.
        let waiting = match (matter, self.session.status().waiting) {
            (Some(_), Waiting::No) => Waiting::Turn,
            (Some(_), waiting) | (None, waiting @ Waiting::No) => waiting,
            (None, _) => return,
        };
        self.report(Event::Waiting(waiting)).await;
    }

    /// Whether the disk explains why this peer has been late. A voter notices that only some rounds later.
    pub(super) fn had_disk_trouble(&self) -> bool {
        self.reporter.disk_changed.is_some_and(|at| at.elapsed() < Duration::from_secs(300))
    }

    /// Warns that this peer is too slow, unless that is the last warning already.
    pub(super) fn warn_of_own_slowness(&mut self, text: &str) {
        self.reporter.slow_peer = Some((self.parts.control.key(), false));
        if self.reporter.warning.replace(text.into()).as_deref() != Some(text) {
            self.reporter.stale = true;
            self.warn_without_waiting(text.into());
        }
    }

    /// Removes the warning about a slow peer once that has recovered or gone.
    fn drop_outdated_warning(&mut self) {
        let Some((peer, was_slow)) = self.reporter.slow_peer else { return };
        let is_slow = self.session.is_still_too_slow(&peer);
        self.reporter.slow_peer = Some((peer, is_slow));
        if was_slow && !is_slow {
            (self.reporter.warning, self.reporter.slow_peer) = (None, None);
        }
    }

    /// A driver that is blocked on the disk must not also block on the reader of its events.
    fn warn_without_waiting(&self, text: String) {
        tracing::warn!("{text}");
        let (bytes_sent, bytes_received) = self.traffic();
        let (event, at) = (Event::Warning(text), self.reporter.origin.elapsed());
        let disk_use = self.parts.reader.disk_use();
        let event = SessionEvent { event, bytes_sent, bytes_received, disk_use, at, wait: None };
        let _ = self.reporter.events.try_send(event);
    }

    /// Reports that the store has become unwritable, or writable again.
    pub(super) fn store_trouble(&mut self) {
        let trouble = self.trouble.borrow_and_update().clone();
        let text = match &trouble {
            Some(error) => format!("not voting: {error}; trying again every second"),
            None => "the disk is writable again; resuming".to_owned(),
        };
        self.warn_without_waiting(text);
        (self.reporter.disk, self.reporter.disk_changed) = (trouble, Some(Instant::now()));
        // Publish now: the driver is blocked on the disk, so no later update may come.
        self.reporter.last = None;
        self.reporter.stale = true;
        self.report_status();
    }

    /// Forwards an event. Frequent events are dropped if the queue is full; the others wait.
    pub(super) async fn report(&mut self, event: Event) {
        self.reporter.stale = true;
        let lasting = self.reporter.reported.is_some_and(Matter::outlasts_work);
        if event == Event::Waiting(Waiting::No) && lasting && self.present_wait().is_some() {
            return;
        }
        let frequent = matches!(event, Event::Trained { .. });
        if !frequent {
            tracing::debug!(?event);
        }
        match &event {
            Event::Trained { loss, speed, .. } => {
                (self.reporter.loss, self.reporter.speed) = (Some(*loss), *speed);
            }
            // Keep the last speed during the short wait between two slots.
            Event::Waiting(waiting) if !matches!(waiting, Waiting::No | Waiting::Certificate) => {
                self.reporter.speed = 0;
            }
            Event::HeldOut { member, height, loss, accuracy } => {
                let metrics = Figures { height: *height, loss: *loss, accuracy: *accuracy };
                if let Err(error) = held_out::keep(&self.parts.folder, *member, metrics) {
                    tracing::warn!("cannot save a site's validation metrics: {error}");
                }
            }
            Event::Evaluated { height, loss, .. } => self.keep_loss(*height, *loss as f32),
            Event::Validated { metrics, .. } => self.keep_loss(metrics.height, f32::from_bits(metrics.loss)),
            Event::Warning(text) => {
                tracing::warn!("{text}");
                (self.reporter.warning, self.reporter.slow_peer) = (Some(text.clone()), None);
            }
            Event::TooSlow { peer, warning } => {
                tracing::warn!("{warning}");
                (self.reporter.warning, self.reporter.slow_peer) =
                    (Some(warning.clone()), Some((*peer, false)));
            }
            _ => {}
        }
        let (bytes_sent, bytes_received) = self.traffic();
        let at = self.reporter.origin.elapsed();
        let disk_use = self.parts.reader.disk_use();
        let wait = match event {
            Event::Waiting(waiting) => self.present_wait().filter(|_| waiting != Waiting::No),
            _ => None,
        };
        if let Event::Waiting(_) = event {
            self.reporter.reported = wait.as_ref().map(|wait| wait.matter);
        }
        if let Event::Joined { .. } = event {
            // A short session may end before the next regular exchange, and its voters would lack this name.
            self.exchange.hurry();
            self.exchange_credit();
        }
        let has_other_members =
            self.parts.roster.borrow().members.len() != self.session.state().control.members.len();
        if has_other_members
            || matches!(event, Event::Joined { .. } | Event::Changed { .. } | Event::Revoked { .. })
        {
            // A reader of this event may immediately request something that depends on it.
            (self.reporter.last, self.reporter.stale) = (None, true);
            self.report_status();
        }
        let event = SessionEvent { event, bytes_sent, bytes_received, disk_use, at, wait };
        if frequent {
            let _ = self.reporter.events.try_send(event);
        } else {
            let _ = self.reporter.events.send(event).await;
        }
    }

    /// Updates the status if something changed and the last update is old enough.
    pub(super) fn report_status(&mut self) {
        if !self.parts.roster.borrow().is_restored {
            self.publish_roster();
        }
        let fresh = self.reporter.last.is_some_and(|last| last.elapsed() < STATUS_EVERY);
        if self.ended.is_none() && (fresh || !self.reporter.stale) {
            return;
        }
        let (bytes_sent, bytes_received) = self.traffic();
        let wait = self.present_wait();
        self.drop_outdated_warning();
        let manifest = &self.parts.charter.manifest;
        let steps_per_second = self.reporter.speed as f32 / 1000.0;
        let per_step = self.session.samples_per_step() * self.parts.charter.tokens_per_sample();
        let status = SessionStatus {
            session: self.session_id(),
            name: manifest.name.clone(),
            status: self.session.status(),
            loss: self.reporter.loss,
            steps_per_second,
            tokens_per_second: steps_per_second * per_step as f32,
            bytes_sent,
            bytes_received,
            disk_use: self.parts.reader.disk_use(),
            connected: self.session.connected(),
            wait,
            warning: self.reporter.warning.clone(),
            disk: self.reporter.disk.clone(),
            ended: self.ended,
        };
        self.publish_roster();
        self.reporter.status.send_replace(status);
        self.reporter.last = Some(Instant::now());
        self.reporter.stale = false;
    }
}

/// Whether two obstacles are of the same kind, ignoring their numbers.
fn is_same(one: &Obstacle, other: &Obstacle) -> bool {
    match (one, other) {
        (Obstacle::Plain(one), Obstacle::Plain(other)) => one == other,
        _ => std::mem::discriminant(one) == std::mem::discriminant(other),
    }
}
