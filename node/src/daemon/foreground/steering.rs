//! Enforces pauses and limits: opens and closes sessions, and the network as a whole.
//!
//! A session gets new bandwidth caps, and gets or loses its engine, by stopping with a checkpoint and starting again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_platform::Awake;
use driftless_protocol::Hash;
use driftless_protocol::session::event::{Command, Ending};
use tokio::sync::watch;

use super::hosted::Hosted;
use super::{Foreground, Opening, forward};
use crate::daemon::limits::{Limits, Readings, Sensors};
use crate::daemon::saved;
use crate::daemon::saved::with_invitation;
use crate::daemon::settings::{Settings, session_options};
use crate::error::CommandError;
use crate::terminal::report::{Line, Report};
use crate::terminal::tensorboard::EventFile;
use driftless_runtime::engine::budget::{limit_memory, need_of};
use driftless_runtime::engine::throttle::limit_cores;
use driftless_runtime::offline::verify;
use driftless_runtime::session::node::{NodeError, SessionOptions, SessionStatus};
use driftless_runtime::store::{self, SessionFolder};

/// The interval between two readings of the machine's state.
const READ_EVERY: Duration = Duration::from_secs(2);
/// The interval between two attempts to go online.
const CONNECT_AGAIN: Duration = Duration::from_secs(2);

/// Reads the machine's state until nobody listens.
pub(super) async fn keep_reading(
    mut sensors: Sensors,
    limits: watch::Receiver<Limits>,
    readings: watch::Sender<Readings>,
) {
    loop {
        tokio::time::sleep(READ_EVERY).await;
        let limits = limits.borrow().clone();
        let read = tokio::task::spawn_blocking(move || (sensors.read(&limits), sensors)).await;
        match read.map(|(read, sensors)| (readings.send(read), sensors)) {
            Ok((Ok(()), returned)) => sensors = returned,
            _ => return,
        }
    }
}

impl Foreground {
    /// Adds a session of the data folder. `typed` overrides its stored options.
    pub(crate) fn add(
        &mut self,
        folder: &SessionFolder,
        typed: Settings,
        uses_script: bool,
    ) -> Result<Hash, CommandError> {
        let (options, writes_per_day) = self.options_of(folder, &typed)?;
        let (session, hosted) = self.add_with(folder, options)?;
        (hosted.typed, hosted.writes_per_day, hosted.uses_script) = (typed, writes_per_day, uses_script);
        Ok(session)
    }

    fn add_with(
        &mut self,
        folder: &SessionFolder,
        options: SessionOptions,
    ) -> Result<(Hash, &mut Hosted), CommandError> {
        let manifest = folder.manifest()?;
        let mut hosted = Hosted::new(manifest.manifest().clone(), options, folder);
        hosted.began = self.download_began.take();
        hosted.stays_online = folder.stays_online();
        hosted.tensorboard =
            saved::tensorboard(folder).map(|dir| EventFile::new(&dir, hosted.name(), self.node.key()));
        hosted.waits = super::shown::Waits::new(std::mem::take(&mut self.follows));
        Ok((manifest.id(), self.sessions.entry(manifest.id()).insert_entry(hosted).into_mut()))
    }

    /// Adds and opens a session that has no stored options.
    pub(crate) async fn open_with(
        &mut self,
        folder: &SessionFolder,
        options: SessionOptions,
    ) -> Result<SessionStatus, CommandError> {
        let (session, _) = self.add_with(folder, options)?;
        self.open(session).await
    }

    /// A session's options, and its limit on disk writes if the user has given one.
    fn options_of(
        &self,
        folder: &SessionFolder,
        typed: &Settings,
    ) -> Result<(SessionOptions, Option<u64>), CommandError> {
        let dir = self.node.folder().path();
        let settings = typed.clone().or(saved::settings(folder)?).or_those_of(dir)?;
        let mut options = session_options(&settings.resolve(dir.to_owned())?);
        if let Some(invitation) = saved::invitation(folder) {
            self.node.require_block_of(&invitation);
            options = with_invitation(options, &invitation);
        }
        Ok((options, settings.writes_per_day))
    }

    /// Stores new limits, and applies them to the sessions.
    pub(super) fn change_limits(&mut self, changes: &Limits) -> Result<(), CommandError> {
        let before = self.guard.memory();
        self.guard.change(self.node.folder(), changes)?;
        for (session, hosted) in self.sessions.iter_mut().filter(|_| before != self.guard.memory()) {
            hosted.must_restart |=
                need_of(*session).is_some_and(|need| need.changes_with(before, self.guard.memory()));
        }
        self.limits.send_replace(self.guard.limits().clone());
        if let Some(name) = &changes.name {
            self.node.set_display_name(&name.to_string());
        }
        if changes.up.is_none() && changes.down.is_none() && changes.writes_per_day.is_none() {
            return Ok(());
        }
        for session in self.live() {
            let Some(mut typed) = self.sessions.get(&session).map(|hosted| hosted.typed.clone()) else {
                continue;
            };
            changes.remove_from(&mut typed);
            let (SessionOptions { caps, writes_per_day, .. }, limit) =
                self.options_of(&self.node.folder().session(session), &typed)?;
            self.sessions.entry(session).and_modify(|hosted| {
                (hosted.options.caps, hosted.options.writes_per_day) = (caps, writes_per_day);
                (hosted.typed, hosted.writes_per_day) = (typed, limit);
            });
        }
        Ok(())
    }

    /// Counts the usage, and tells the running sessions what follows from it.
    pub(super) async fn steer(&mut self) {
        let traffic = self.node.traffic();
        let before = std::mem::replace(&mut self.counted_traffic, traffic.sent + traffic.received);
        self.guard.advance(chrono::Local::now().naive_local(), self.counted_traffic.saturating_sub(before));
        if self.readings.has_changed().unwrap_or(false) {
            self.guard.observe(Instant::now(), *self.readings.borrow_and_update());
        }
        if self
            .sessions
            .values()
            .any(|hosted| hosted.must_restart && hosted.is_live() && !hosted.is_offline())
        {
            self.guard.forget_memory();
        }
        limit_memory(self.guard.memory());
        self.node.limit_disk(self.guard.disk());
        limit_cores(self.guard.cores().filter(|_| !self.stopping));
        for hosted in self.sessions.values_mut().filter(|hosted| hosted.is_live()) {
            let written = hosted.take_writes();
            self.guard.count_writes(hosted.demand(), written);
            hosted.set_hold(self.guard.hold(hosted.demand()));
            hosted.steer().await;
        }
        match self.guard.may_keep_awake() && self.sessions.values().any(Hosted::is_training) {
            true => _ = self.awake.get_or_insert_with(Awake::keep),
            false => self.awake = None,
        }
        if let Some(reason) = self.awake.as_ref().and_then(Awake::refusal) {
            static WARNED: std::sync::Once = std::sync::Once::new();
            WARNED.call_once(|| self.output.note(&format!(
                "warning: this machine may go to sleep while it trains ({reason}). Turn off automatic suspend in its power \
                 settings; `driftless set --keep-awake false` hides this warning"
            )));
        }
    }

    /// Starts a session that was added. If it cannot start, it is removed.
    pub(crate) async fn open(&mut self, session: Hash) -> Result<SessionStatus, CommandError> {
        self.steer().await;
        let started = self.start_session(session).await;
        self.settle_start(session, started).await
    }

    /// Answers the requests that have waited for a start, and removes the session if that has failed.
    async fn settle_start(
        &mut self,
        session: Hash,
        started: Result<SessionStatus, CommandError>,
    ) -> Result<SessionStatus, CommandError> {
        let deferred = self.sessions.get_mut(&session).map(|hosted| std::mem::take(&mut hosted.deferred));
        if started.is_err() {
            self.sessions.remove(&session);
        }
        for request in deferred.unwrap_or_default() {
            match &started {
                Ok(_) => self.serve(request).await,
                Err(error) => request.answer(Err(error.to_string())),
            }
        }
        started
    }

    /// Like [`Foreground::open`] for a session that was only interrupted. On a full disk, it waits offline.
    async fn reopen(&mut self, session: Hash) -> Result<(), CommandError> {
        self.steer().await;
        let started = self.start_session(session).await;
        match (&started, self.sessions.get_mut(&session)) {
            (Err(CommandError::Node(NodeError::Store(error))), Some(hosted))
                if error.is_full() && !hosted.is_ending =>
            {
                let is_news = hosted.lacked_room.replace(Instant::now()).is_none();
                let is_awaited = !hosted.deferred.is_empty();
                self.steer().await;
                if is_news || is_awaited {
                    self.closed(session).await;
                }
                Ok(())
            }
            _ => self.settle_start(session, started).await.map(drop),
        }
    }

    /// Like [`Foreground::open`], unless the session must stay offline.
    pub(crate) async fn resume(&mut self, session: Hash) -> Result<(), CommandError> {
        self.steer().await;
        if self.sessions.get(&session).is_some_and(Hosted::is_offline) {
            self.closed(session).await;
            return Ok(());
        }
        let status = self.open(session).await?;
        self.say_if_complete(&status);
        Ok(())
    }

    async fn start_session(&mut self, session: Hash) -> Result<SessionStatus, CommandError> {
        self.update_port_mappings().await;
        let gone = || CommandError::Failed("the session has stopped".into());
        let hosted = self.sessions.get(&session).ok_or_else(gone)?;
        let (options, has_engine, uses_script) =
            (hosted.options.clone(), hosted.wants_engine(), hosted.uses_script);
        let (_sender, updates) = watch::channel(Opening::new(session, hosted.name(), "reading its files"));
        let (choosing, has_trainer) =
            (hosted.choose_engine(self.node.folder().path()), hosted.trainer.is_some());
        let (node, given) = (self.node.clone(), options.clone());
        let opening = async move {
            let folder = node.folder().session(session);
            let _ = tokio::task::spawn_blocking(move || count_earlier_credit(&folder)).await;
            let chosen = choosing.await?;
            let handle = match (has_engine, uses_script || has_trainer || chosen.is_some()) {
                (false, _) => node.open_without_engine(session, given).await,
                (true, true) => node.open_for_script(session, given).await,
                (true, false) => node.open(session, given).await,
            };
            Ok::<_, CommandError>((handle?, chosen))
        };
        let limit = self.guard.memory();
        let (handle, chosen) = self.meanwhile(updates, false, opening).await??;
        let status = handle.status.borrow().clone();
        let hosted = self.sessions.get_mut(&session).ok_or_else(gone)?;
        let earlier = hosted.started(&handle, &options, has_engine);
        (hosted.has_chosen_engine, hosted.trainer) = (true, hosted.trainer.take().or(chosen));
        if has_engine && !hosted.is_ending {
            hosted.start_trainer(self.node.folder().path(), self.output);
        }
        // The limit may have changed while it was loading.
        let now = self.guard.memory();
        hosted.must_restart =
            now != limit && need_of(session).is_some_and(|need| need.changes_with(limit, now));
        if hosted.is_ending {
            // It was stopped while it was loading.
            handle.command(Command::Stop).await;
        }
        tokio::spawn(forward(handle, earlier, self.news.clone()));
        self.steer().await;
        Ok(status)
    }

    /// Opens a session that should run, or shuts the network down if none may.
    pub(super) async fn follow_holds(&mut self) {
        let is_due = |hosted: &Hosted| hosted.is_live() && hosted.running.is_none() && !hosted.is_offline();
        if let Some(session) =
            self.sessions.iter().find(|(_, hosted)| is_due(hosted)).map(|(session, _)| *session)
        {
            if self.go_online().await.is_err() {
                return;
            }
            let name =
                self.sessions.get(&session).map(|hosted| (hosted.id.clone(), hosted.name().to_owned()));
            if let (Err(error), Some((id, name))) = (self.reopen(session).await, name) {
                self.say(Line {
                    session: Some(id),
                    ..Line::new(Report::Error { text: format!("{name}: {error}") })
                });
                self.failure.get_or_insert(error);
            }
            return;
        }
        let mut live = self.sessions.values().filter(|hosted| hosted.is_live()).peekable();
        let all_are_offline = live.peek().is_some() && live.all(|hosted| hosted.running.is_none());
        if all_are_offline && self.offline_since.is_none() && Arc::strong_count(&self.errands) == 1 {
            self.node.clone().shutdown().await;
            self.offline_since = Some(Instant::now());
            self.guard.settle();
        }
    }

    /// Opens the node's sockets again, if they are closed.
    pub(super) async fn go_online(&mut self) -> Result<(), String> {
        let Some(tried) = self.offline_since else { return Ok(()) };
        if let Some(problem) = self.connect_problem.as_ref().filter(|_| tried.elapsed() < CONNECT_AGAIN) {
            return Err(problem.clone());
        }
        match self.node.restarted(self.config.node.clone()).await {
            Ok(node) => {
                node.enter(self.config.bootstrap.clone()).await;
                (self.node, self.offline_since, self.connect_problem) = (node, None, None);
                Ok(())
            }
            Err(error) => {
                let problem = format!("cannot go online, and will keep trying: {error}");
                if self.connect_problem.replace(problem.clone()).is_none() {
                    self.say(Line::new(Report::Warning { text: problem.clone() }));
                }
                self.offline_since = Some(Instant::now());
                Err(problem)
            }
        }
    }

    /// Handles a session that has stopped in order to restart or to stay offline.
    pub(super) async fn closed(&mut self, session: Hash) {
        let Some(hosted) = self.sessions.get_mut(&session) else { return };
        if let Some(running) = hosted.running.take() {
            self.node.reconnect(&running.control.roster().connected);
        }
        let Some(wait) = hosted.held().filter(|_| hosted.is_offline()) else { return };
        let (id, at, deferred) = (hosted.id.clone(), hosted.seconds(), std::mem::take(&mut hosted.deferred));
        deferred.into_iter().for_each(|request| request.answer(Err(wait.text())));
        self.say(Line {
            at,
            session: Some(id),
            ..Line::new(Report::Paused { reason: wait.what.clone(), wait: Some(wait) })
        });
    }

    /// Ends a session without leaving it.
    pub(super) async fn end(&mut self, session: Hash) {
        let is_loading = self.opening.as_ref().is_some_and(|opening| opening.session == session);
        let Some(hosted) = self.sessions.get_mut(&session).filter(|hosted| hosted.is_live()) else { return };
        hosted.is_ending = true;
        match &hosted.running {
            Some(running) => drop(running.control.command(Command::Stop).await),
            None if is_loading => {}
            None => self.conclude(session, Ok(Ending::Stopped)),
        }
    }
}

/// Adds up the totals of a folder from an earlier release, whose whole chain is still there.
fn count_earlier_credit(folder: &SessionFolder) {
    if store::credit::read(folder).is_none()
        && let Ok(credit) = verify::charter_of(folder).and_then(|charter| verify::credit(folder, &charter))
    {
        // Opening the session reports a damaged or full folder.
        let _ = store::credit::write(folder, credit);
    }
}
