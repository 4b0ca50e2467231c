//! Runs a node in the foreground until its sessions end or the user stops them.
//!
//! Ctrl-C and SIGTERM shut down gracefully without leaving the session; a second signal stops immediately, which is also safe.
//!
//! | File | Job |
//! |---|---|
//! | `hosted`, `steering` | each session's state, and how pauses and limits change it |
//! | `engines` | whether PyTorch trains a session |
//! | `asked`, `changing`, `resetting`, `revoking`, `handover` | requests from other commands |
//! | `reaching` | port mappings, and who can reach the node |
//! | `opening`, `display`, `shown`, `forecast`, `trend` | the terminal |
//! | `overview`, `recording` | the status as JSON, and the stored summary |

mod asked;
mod awaiting;
mod changing;
mod display;
mod engines;
mod forecast;
mod handover;
mod hosted;
mod opening;
mod overview;
mod reaching;
mod recording;
mod resetting;
mod revoking;
mod shown;
mod steering;
mod trend;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_platform::Awake;
use driftless_protocol::Hash;
use driftless_protocol::session::event::{Ending, Event};
use serde_json::Value;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use crate::daemon::dashboard::Dashboard;
use crate::daemon::limits::{Guard, Limits, Readings, Sensors};
use crate::daemon::local_socket::{Request, Server};
use crate::daemon::saved::mark_left;
use crate::daemon::settings::Config;
use crate::error::CommandError;
use crate::terminal::log_file;
use crate::terminal::output::{Output, Progress, is_verbose};
use crate::terminal::report::{Line, Report, ending_word};
use crate::terminal::signals::Signals;
use display::Repeats;
use driftless_runtime::session::node::{Node, NodeError, SessionHandle, SessionStatus};
use hosted::Hosted;

pub(crate) use display::count;
pub(crate) use forecast::Forecast;
pub(crate) use opening::Opening;

/// Capacity of the output queue.
const LINES: usize = 256;
/// The interval at which the limits are checked and the status is drawn.
const TICK: Duration = Duration::from_millis(500);
/// Time allowed for a graceful shutdown.
const STOP: Duration = Duration::from_secs(60);

/// A message from a session's task.
enum News {
    /// An event to print; a quiet one is printed only with `--json`.
    Line {
        session: Hash,
        line: Box<Line>,
        quiet: bool,
    },
    Ended(Hash, Result<Ending, NodeError>),
}

/// A node with its sessions and its terminal output.
pub(crate) struct Foreground {
    node: Node,
    began: Instant,
    /// What the next session's times count from, if its download has printed events.
    download_began: Option<Instant>,
    config: Config,
    /// While the node's sockets are closed: when that happened, or when opening them last failed.
    offline_since: Option<Instant>,
    connect_problem: Option<String>,
    sessions: BTreeMap<Hash, Hosted>,
    /// The first error of a session that has been removed.
    failure: Option<CommandError>,
    /// The session that is starting.
    opening: Option<Opening>,
    /// The downloads for other commands. Each of their tasks holds a clone of `errands`.
    downloads: Vec<watch::Receiver<Opening>>,
    errands: Arc<()>,
    guard: Guard,
    limits: watch::Sender<Limits>,
    readings: watch::Receiver<Readings>,
    counted_traffic: u64,
    /// Present while the machine is kept from sleeping.
    awake: Option<Awake>,
    output: Output,
    progress: Progress,
    printed: Repeats,
    logged: Repeats,
    /// Whether the user already knows why this peer only follows.
    follows: bool,
    /// Printed once the first steps have been timed.
    forecast: Option<Forecast>,
    news: mpsc::Sender<News>,
    inbox: mpsc::Receiver<News>,
    requests: mpsc::Receiver<Request>,
    server: Server,
    dashboard: Option<Dashboard>,
    signals: Signals,
    stopping: bool,
    /// Whether to keep running without a session.
    pub waits: bool,
    pub reaching: reaching::Reaching,
}

/// Removes the node's port mappings from the router however the command ends.
impl Drop for Foreground {
    fn drop(&mut self) {
        self.progress.clear();
        self.guard.settle();
        let runtime = Handle::try_current().ok();
        if let Some(runtime) =
            runtime.filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
        {
            tokio::task::block_in_place(|| runtime.block_on(self.node.remove_port_mappings()));
        }
    }
}

impl Foreground {
    /// Starts the node: identity, sockets, local socket.
    pub(crate) async fn start(config: &Config, output: Output) -> Result<Foreground, CommandError> {
        crate::daemon::reach::stun_server(config)?;
        let signals = Signals::new()?;
        let node = Node::start(config.node.clone()).await?;
        let folder = node.folder().clone();
        if let Err(error) = log_file::start(folder.path()) {
            tracing::warn!(%error, "cannot write a log file");
        }
        let mut guard = Guard::open(&folder, chrono::Local::now().naive_local())?;
        let mut sensors = Sensors::new(folder.path());
        let first = sensors.read(guard.limits());
        guard.observe(Instant::now(), first);
        let ((limits, wanted), (read, readings)) =
            (watch::channel(guard.limits().clone()), watch::channel(first));
        tokio::spawn(steering::keep_reading(sensors, wanted, read));
        if let Some(name) = &guard.limits().name {
            node.set_display_name(&name.to_string());
        }
        let ((server, requests), (news, inbox)) = (Server::start(&folder)?, mpsc::channel(LINES));
        let foreground = Foreground {
            node,
            began: Instant::now(),
            download_began: None,
            config: config.clone(),
            offline_since: None,
            connect_problem: None,
            sessions: BTreeMap::new(),
            failure: None,
            opening: None,
            downloads: Vec::new(),
            errands: Arc::default(),
            guard,
            limits,
            readings,
            counted_traffic: 0,
            awake: None,
            output,
            progress: Progress::hidden(),
            printed: Repeats::default(),
            logged: Repeats::default(),
            follows: false,
            forecast: None,
            news,
            inbox,
            requests,
            dashboard: Dashboard::resume(&folder, server.requests()),
            server,
            signals,
            stopping: false,
            waits: false,
            reaching: Default::default(),
        };
        foreground.node.enter(config.bootstrap.clone()).await;
        Ok(foreground)
    }

    /// The node.
    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    /// Prints what follows from this peer's speed, once that is known.
    pub(crate) fn forecast(&mut self, forecast: Forecast) {
        self.forecast = Some(forecast);
    }

    /// Reports the node's listen addresses.
    pub(crate) fn say_started(&self) {
        let addresses = self.node.listen_addresses().iter().map(ToString::to_string).collect();
        let dir = self.node.folder().path().display().to_string();
        self.say(Line::new(Report::Started { key: self.node.key(), addresses, dir }));
    }

    /// Reports that a session is complete and runs only to serve its last blocks.
    fn say_if_complete(&self, status: &SessionStatus) {
        let stop_at = self.sessions.get(&status.session).and_then(Hosted::stop_at);
        if stop_at.is_some_and(|stop_at| status.status.tokens >= stop_at) {
            self.output.note(&stays_online(&status.name, status.status.height));
        }
    }

    /// The dashboard's addresses. It is started if it is not running.
    fn dashboard(&mut self) -> Result<Value, String> {
        let dashboard = match self.dashboard.take() {
            Some(dashboard) => dashboard,
            None => Dashboard::start(self.node.folder(), self.server.requests())
                .map_err(|error| error.to_string())?,
        };
        Ok(self.dashboard.insert(dashboard).addresses())
    }

    /// The sessions that have not ended.
    fn live(&self) -> Vec<Hash> {
        self.sessions.iter().filter(|(_, hosted)| hosted.is_live()).map(|(session, _)| *session).collect()
    }

    /// Runs until all sessions have ended, or until `stop` resolves and they have shut down.
    pub(crate) async fn run(mut self, stop: impl Future<Output = ()>) -> Result<(), CommandError> {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.progress = Progress::panel(self.output);
        let deadline = tokio::time::sleep(Duration::MAX / 4);
        tokio::pin!(deadline, stop);
        let mut asked = false;
        while self.waits || self.sessions.values().any(Hosted::is_live) {
            tokio::select! {
                Some(news) = self.inbox.recv() => self.take(news).await,
                Some(request) = self.requests.recv() => self.serve(request).await,
                _ = tick.tick() => {
                    self.supervise_trainers().await;
                    self.steer().await;
                    self.serve_deferred().await;
                    self.report_reach();
                    self.report_solitude();
                    self.report_awaited();
                    self.draw();
                }
                () = self.signals.next() => {
                    if self.stopping {
                        return Err(CommandError::Failed("stopped immediately".into()));
                    }
                    self.output.note("stopping; press Ctrl-C again to stop immediately");
                    deadline.as_mut().reset(tokio::time::Instant::now() + STOP);
                    self.stop().await;
                }
                () = &mut stop, if !asked => {
                    asked = true;
                    deadline.as_mut().reset(tokio::time::Instant::now() + STOP);
                    self.stop().await;
                }
                () = &mut deadline => {
                    return Err(CommandError::Failed("the graceful shutdown timed out".into()));
                }
            }
            self.follow_holds().await;
        }
        self.finish().await
    }

    async fn take(&mut self, news: News) {
        match news {
            News::Line { session, line, quiet } => self.report(session, *line, quiet),
            News::Ended(session, outcome) => {
                if let Some(trainer) =
                    self.sessions.get_mut(&session).and_then(|hosted| hosted.trainer.as_mut())
                {
                    trainer.close().await;
                }
                let pauses = |hosted: &Hosted| {
                    !hosted.is_ending && hosted.running.as_ref().is_some_and(|running| running.is_closing)
                };
                match outcome {
                    Ok(Ending::Stopped | Ending::Complete)
                        if self.sessions.get(&session).is_some_and(pauses) =>
                    {
                        self.closed(session).await
                    }
                    _ => self.conclude(session, outcome),
                }
            }
        }
    }

    fn report(&mut self, session: Hash, mut line: Line, quiet: bool) {
        let mut warning = None;
        match (&mut line.report, self.sessions.get_mut(&session)) {
            (Report::Trained { steps_per_second, .. }, hosted) => {
                hosted
                    .and_then(|hosted| hosted.trainer.as_mut())
                    .into_iter()
                    .for_each(|trainer| trainer.has_trained = true);
                if let Some(forecast) = self.forecast.take_if(|_| *steps_per_second > 0.0) {
                    forecast.report(*steps_per_second, self.node.folder(), self.output);
                }
            }
            (Report::Paused { reason, wait }, Some(hosted)) => {
                if let Some(limit) = hosted.instead_of(wait.as_ref()) {
                    (*reason, *wait) = (limit.what.clone(), Some(limit));
                }
            }
            (Report::Evaluated { .. }, Some(hosted)) if !hosted.manifest.features().validation => {
                hosted.validated(&line);
            }
            (Report::Validated { .. }, Some(hosted)) => warning = hosted.validated(&line),
            (Report::Changed { .. }, Some(hosted)) => _ = hosted.update_trend(None),
            (Report::Block { last: true, height, .. }, Some(hosted)) if hosted.stays_online => {
                self.output.note(&stays_online(hosted.name(), *height));
            }
            _ => {}
        }
        let warning = warning.map(|text| Line { report: Report::Warning { text }, ..line.clone() });
        if quiet {
            self.output.object(&line)
        } else {
            self.say(line)
        }
        warning.into_iter().for_each(|line| self.say(line));
    }

    /// Reports that a session has ended for good.
    fn conclude(&mut self, session: Hash, outcome: Result<Ending, NodeError>) {
        self.sessions.entry(session).and_modify(|hosted| {
            hosted.record(&self.node);
            hosted.store_summary();
        });
        let Some(hosted) = self.sessions.get(&session) else { return };
        let report = match &outcome {
            Ok(ending) => Report::Ended { ending: ending_word(*ending).into() },
            Err(error) => Report::Error { text: error.to_string() },
        };
        let mut line = Line { session: Some(hosted.id.clone()), at: hosted.seconds(), ..Line::new(report) };
        if let Some(running) = &hosted.running {
            let status = running.status.borrow();
            (line.bytes_sent, line.bytes_received) = (status.bytes_sent, status.bytes_received);
            if self.waits || self.live().len() > 1 && !self.stopping {
                self.node.reconnect(&running.control.roster().connected);
            }
        }
        let conclusion = hosted.conclusion().filter(|_| outcome.is_ok());
        if let Some(line) = hosted.validation.as_ref().filter(|_| !is_verbose() && conclusion.is_none()) {
            self.say_as_text(line);
        }
        self.say(line);
        conclusion.iter().for_each(|text| self.tell(session, text));
        if matches!(outcome, Ok(Ending::Left)) {
            mark_left(self.node.folder(), session, true);
        }
        self.sessions.entry(session).and_modify(|hosted| {
            hosted.outcome = Some(outcome.map_err(Into::into));
            hosted.deferred.clear();
        });
    }

    async fn stop(&mut self) {
        (self.stopping, self.waits) = (true, false);
        for session in self.live() {
            if let Some(warning) = self.standing(session).and_then(|standing| standing.warning_at_stop()) {
                self.output.note(&format!("warning: {warning}"));
            }
            self.end(session).await;
        }
        self.steer().await;
        driftless_compute::give_up();
    }

    /// Shuts the network down and returns the first session error.
    async fn finish(mut self) -> Result<(), CommandError> {
        while let Ok(news) = self.inbox.try_recv() {
            self.take(news).await;
        }
        self.progress.clear();
        self.node.clone().shutdown().await;
        self.steer().await;
        self.requests.close();
        while self.requests.try_recv().is_ok() {}
        self.server.flush().await;
        if let Some(dashboard) = self.dashboard.take() {
            dashboard.close(self.session_objects()).await;
        }
        let failed =
            std::mem::take(&mut self.sessions).into_values().filter_map(|hosted| hosted.outcome?.err());
        self.failure.take().into_iter().chain(failed).next().map_or(Ok(()), Err)
    }
}

fn stays_online(name: &str, height: u64) -> String {
    format!(
        "{name} is complete at height {height}; it stays online so that other peers can fetch the last blocks, until `driftless stop`"
    )
}

/// Forwards a session's events and then its outcome. Their times go on from `earlier` seconds.
async fn forward(mut handle: SessionHandle, earlier: f64, news: mpsc::Sender<News>) {
    let session = handle.session;
    while let Some(event) = handle.events.recv().await {
        // In text mode, `Waits` decides which waits to report.
        let quiet = matches!(event.event, Event::Waiting(_));
        let mut line = Box::new(Line::of(session, event));
        line.at += earlier;
        if news.send(News::Line { session, line, quiet }).await.is_err() {
            return;
        }
    }
    let outcome = handle.wait().await;
    let _ = news.send(News::Ended(session, outcome)).await;
}
