//! One session of a foreground node, which limits and pauses may stop and start again.

use std::time::{Duration, Instant};

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::session::event::{Command, Ending};
use driftless_protocol::{PeerKey, planner};
use tokio::sync::watch;

use super::recording::Recording;
use super::shown::{Waits, state_label};
use super::trend::{TREND, Trend};
use crate::daemon::limits::{Demand, Hold};
use crate::daemon::local_socket::Request;
use crate::daemon::settings::Settings;
use crate::daemon::summary::{History, Summary};
use crate::error::CommandError;
use crate::pytorch::Trainer;
use crate::terminal::report::{Line, ending_word, short};
use crate::terminal::tensorboard::EventFile;
use driftless_network::bandwidth::Caps;
use driftless_runtime::engine::{budget, memory, preparation};
use driftless_runtime::session::node::{SessionControl, SessionHandle, SessionOptions, SessionStatus};
use driftless_runtime::session::wait::{Matter, Wait};
use driftless_runtime::store::{Pause, SessionFolder};

/// After this long, a paused session is restarted without its engine.
const LONG_PAUSE: Duration = Duration::from_secs(300);
/// How often such a session returns the memory that it has freed while it applied blocks.
const TRIM_EVERY: Duration = Duration::from_secs(10);
/// The interval between two attempts to start a session again on a full disk.
const ROOM_AGAIN: Duration = Duration::from_secs(10);
/// The least that a disk writes for one sync.
const DISK_BLOCK: u64 = 4096;

pub(super) struct Hosted {
    /// The first 16 digits of its id.
    pub id: String,
    pub manifest: Manifest,
    pub folder: SessionFolder,
    /// The flags of this run, which override the stored ones.
    pub typed: Settings,
    pub options: SessionOptions,
    /// The limit on disk writes, if the user has given one.
    pub writes_per_day: Option<u64>,
    pub uses_script: bool,
    pub has_chosen_engine: bool,
    /// Present if this node runs PyTorch for it.
    pub trainer: Option<Trainer>,
    /// The memory that it cannot train without: with the built-in engine, and with a script.
    least_memory: (u64, u64),
    /// Whether its engine has to start again, as under a new memory limit.
    pub must_restart: bool,
    /// When a full disk last kept it from starting again, unless it has started since.
    pub lacked_room: Option<Instant>,
    /// The user's own pause.
    pub pause: Option<Pause>,
    /// What keeps it from training, and since when.
    hold: Option<(Hold, Instant)>,
    /// `None` while it is offline or loading.
    pub running: Option<Running>,
    /// Whether it has been told to end for good.
    pub is_ending: bool,
    pub outcome: Option<Result<Ending, CommandError>>,
    /// Requests that wait until it runs.
    pub deferred: Vec<Request>,
    /// When it first started.
    pub began: Option<Instant>,
    pub waits: Waits,
    /// The samples since the last pause or stall, for the time that is left.
    pub pace: History,
    pub summary: Summary,
    pub recording: Recording,
    /// The latest `evaluated` or `validated` event.
    pub validation: Option<Line>,
    pub trend: Trend,
    pub tensorboard: Option<EventFile>,
    /// Whether it stays online after its end.
    pub stays_online: bool,
    /// Since when none of its other members is connected, and whether that has lasted long enough to say so.
    pub solitude: Option<(Instant, bool)>,
    pub awaiting: super::awaiting::Awaiting,
}

pub(super) struct Running {
    pub control: SessionControl,
    pub status: watch::Receiver<SessionStatus>,
    /// The options that only a restart can change.
    fixed: (Caps, u64),
    has_engine: bool,
    pub is_paused: bool,
    /// Whether it is stopping, in order to go offline or to restart.
    pub is_closing: bool,
    /// The disk writes that have been counted.
    written: u64,
    /// When freed memory was last returned to the system.
    trimmed: Instant,
}

impl Hosted {
    pub(super) fn new(manifest: Manifest, options: SessionOptions, folder: &SessionFolder) -> Hosted {
        Hosted {
            id: short(manifest.id()),
            typed: Settings::default(),
            options,
            writes_per_day: None,
            uses_script: false,
            has_chosen_engine: false,
            trainer: None,
            least_memory: (
                planner::memory(&manifest, 1, 1).held(),
                planner::memory_without_engine(&manifest, 1).held(),
            ),
            must_restart: false,
            lacked_room: None,
            manifest,
            folder: folder.clone(),
            pause: folder.pause(),
            hold: None,
            running: None,
            is_ending: false,
            outcome: None,
            deferred: Vec::new(),
            began: None,
            waits: Waits::default(),
            pace: History::default(),
            summary: Summary::read(folder),
            recording: Recording::default(),
            validation: None,
            trend: TREND.read(folder),
            tensorboard: None,
            stays_online: false,
            solitude: None,
            awaiting: Default::default(),
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.manifest.name
    }

    /// The tokens at which it ends, after the owner's changes and with the sites' rows.
    pub(super) fn stop_at(&self) -> Option<u64> {
        let moved = self.running.as_ref().and_then(|running| {
            running.control.roster().head.as_ref().and_then(|(charter, control)| charter.moved_end(control))
        });
        moved.or(self.manifest.stop_at)
    }

    pub(super) fn owner(&self) -> Option<PeerKey> {
        let roster = self.running.as_ref()?.control.roster();
        roster.head.as_ref().and_then(|(charter, control)| charter.owner(control))
    }

    /// Whether it trains, or waits no longer than it does in every round.
    pub(super) fn is_training(&self) -> bool {
        let is_brief =
            |wait: Wait| matches!(wait.matter, Matter::Round | Matter::Draw | Matter::Lease | Matter::Behind);
        let goes_on = |status: &SessionStatus| self.stop_at().is_none_or(|end| status.status.tokens < end);
        self.is_live()
            && self.hold.is_none()
            && self.status().filter(goes_on).is_some_and(|status| status.wait.is_none_or(is_brief))
    }

    /// Whether training is over, although the session may stay online.
    pub(super) fn is_finished(&self) -> bool {
        self.summary.finished.is_some()
    }

    /// Whether training has not begun, because too few members have joined.
    pub(super) fn awaits_members(&self, status: &SessionStatus) -> bool {
        let required = usize::from(self.manifest.required_members());
        required > 1
            && status.status.members < required
            && status.status.tokens <= self.manifest.origin.progress().tokens
    }

    pub(super) fn is_live(&self) -> bool {
        self.outcome.is_none()
    }

    /// Whether the user's script trains it, whose loop a restart would end.
    pub(super) fn has_script(&self) -> bool {
        self.uses_script || (self.manifest.model.is_external() && self.trainer.is_none())
    }

    pub(super) fn demand(&self) -> Demand<'_> {
        Demand {
            session: &self.id,
            memory: if self.uses_script || self.trainer.is_some() || !self.options.contribute {
                self.least_memory.1
            } else {
                self.least_memory.0
            },
            writes_per_day: self.writes_per_day,
            has_script: self.has_script() && !driftless_platform::machine::has_companions(),
        }
    }

    /// Combines what the limits say with the user's own pause. Going offline comes first.
    pub(super) fn set_hold(&mut self, limit: Option<Hold>) {
        let own = self.pause.map(|pause| {
            let flag = if pause == Pause::Offline { " --offline" } else { "" };
            Hold {
                pause,
                what: format!("paused with `driftless pause{flag}`"),
                advice: "`driftless resume` resumes training".into(),
            }
        });
        let full = self.lacked_room.filter(|at| at.elapsed() < ROOM_AGAIN).map(|_| Hold {
            pause: Pause::Offline,
            what: "the disk is full".into(),
            advice: "training resumes when there is free space".into(),
        });
        let since = self.hold.as_ref().map_or_else(Instant::now, |(_, since)| *since);
        let hold = own.into_iter().chain(limit).chain(full).min_by_key(|hold| hold.pause != Pause::Offline);
        self.hold = hold.map(|hold| (hold, since));
    }

    /// Whether it may not run.
    pub(super) fn is_offline(&self) -> bool {
        self.hold.as_ref().is_some_and(|(hold, _)| hold.pause == Pause::Offline)
    }

    /// Whether the next start needs an engine. A script's engine is in another process, and costs nothing here.
    pub(super) fn wants_engine(&self) -> bool {
        self.hold.is_none() || self.has_script()
    }

    /// Seconds since it first started.
    pub(super) fn seconds(&self) -> f64 {
        self.began.map_or(0.0, |began| (began.elapsed().as_secs_f64() * 1e6).round() / 1e6)
    }

    /// Records a start with these options. Returns the seconds since the first one.
    pub(super) fn started(
        &mut self,
        handle: &SessionHandle,
        options: &SessionOptions,
        has_engine: bool,
    ) -> f64 {
        // Reading a tokenizer leaves tens of megabytes in small blocks, and so does an engine that was released.
        memory::trim();
        // The resident size, which the limit is checked against, may leave out a GPU's buffers.
        if let Some(need) = budget::need_of(handle.session).filter(|need| need.has_shared_gpu) {
            self.least_memory.0 = need.least;
        }
        let earlier = self.seconds();
        self.began.get_or_insert_with(Instant::now);
        self.lacked_room = None;
        let (control, status, fixed) =
            (handle.control(), handle.status.clone(), (options.caps, options.writes_per_day));
        // The stored pause may have changed since the session read it, which `steer` corrects.
        let is_paused = handle.starts_paused;
        self.running = Some(Running {
            control,
            status,
            fixed,
            has_engine,
            is_paused,
            is_closing: false,
            written: 0,
            trimmed: Instant::now(),
        });
        earlier
    }

    /// Pauses, resumes or stops the running session, as its hold and options require.
    pub(super) async fn steer(&mut self) {
        let (is_offline, has_script, wants_engine) =
            (self.is_offline(), self.has_script(), self.wants_engine());
        let Some(running) = self.running.as_mut().filter(|running| !running.is_closing) else { return };
        if !running.has_engine && running.trimmed.elapsed() >= TRIM_EVERY {
            memory::trim();
            running.trimmed = Instant::now();
        }
        let is_long = self.hold.as_ref().is_some_and(|(_, since)| since.elapsed() >= LONG_PAUSE);
        let engine_is_wrong = if running.has_engine { is_long || self.must_restart } else { wants_engine };
        let restarts = !has_script
            && (engine_is_wrong || running.fixed != (self.options.caps, self.options.writes_per_day));
        if (is_offline || restarts) && !self.is_ending {
            running.is_closing = running.control.command(Command::Stop).await;
        } else if running.is_paused != self.hold.is_some() {
            running.is_paused = self.hold.is_some();
            running.control.command(if running.is_paused { Command::Pause } else { Command::Resume }).await;
        }
    }

    /// The bytes that it has written since the previous call.
    pub(super) fn take_writes(&mut self) -> u64 {
        let Some(running) = &mut self.running else { return 0 };
        let disk = running.status.borrow().disk_use;
        let written = disk.bytes_written + disk.fsyncs * DISK_BLOCK;
        written.saturating_sub(std::mem::replace(&mut running.written, written))
    }

    /// The hold, as the explanation of a wait.
    pub(super) fn held(&self) -> Option<Wait> {
        let (hold, since) = self.hold.as_ref()?;
        Some(Wait {
            matter: Matter::Paused,
            what: if self.is_offline() { format!("offline: {}", hold.what) } else { hold.what.clone() },
            seconds: since.elapsed().as_secs(),
            mends_itself: self.pause.is_none() && !self.is_offline(),
            advice: vec![hold.advice.clone()],
            missing: Vec::new(),
        })
    }

    /// The explanation to show instead of the session's own, which takes every pause for the user's, and every trainer
    /// for a script.
    pub(super) fn instead_of(&self, wait: Option<&Wait>) -> Option<Wait> {
        let wait = wait.filter(|wait| wait.matter == Matter::Paused && self.pause.is_none())?;
        let loading = || Wait {
            what: "PyTorch is loading the model".into(),
            mends_itself: true,
            advice: Vec::new(),
            ..wait.clone()
        };
        self.held()
            .or_else(|| self.trainer.as_ref().filter(|trainer| !trainer.has_trained).map(|_| loading()))
    }

    /// Its status, unless it is offline or loading.
    pub(super) fn status(&self) -> Option<SessionStatus> {
        let running = self.running.as_ref().filter(|running| !running.is_closing || !self.is_live())?;
        let mut status = running.status.borrow().clone();
        // The driver updates its status at events, and an idle session has none.
        if self.is_finished() || !self.is_live() {
            (status.steps_per_second, status.tokens_per_second) = (0.0, 0.0);
            status.connected = if self.is_live() { running.control.roster().connected.len() } else { 0 };
        }
        Some(SessionStatus { wait: self.instead_of(status.wait.as_ref()).or(status.wait), ..status })
    }

    /// What it is doing, in a word or a few.
    pub(super) fn state(&self) -> String {
        match (self.status(), &self.outcome) {
            (Some(status), _) => match self.instead_of(status.wait.as_ref()).filter(|_| self.is_live()) {
                Some(wait) => format!("waiting: {}", wait.what),
                None => state_label(&status, self.stop_at()),
            },
            (None, Some(outcome)) => outcome.as_ref().map_or("failed", |ending| ending_word(*ending)).into(),
            (None, None) if self.running.is_some() => "saving a checkpoint".into(),
            (None, None) => {
                let offline = self.held().filter(|_| self.is_offline()).map(|wait| wait.what);
                offline
                    .or_else(|| preparation::subscribe().borrow().clone())
                    .unwrap_or_else(|| "reading its files".into())
            }
        }
    }
}
