//! Runs a node in the foreground until its sessions end or the user stops them.
//!
//! Ctrl-C and SIGTERM shut down gracefully without leaving the session; a second signal stops immediately,
//! which is also safe. `opening` shows a session that is starting, `asked` serves the local socket, and
//! `shown` formats a session's status.

mod asked;
mod forecast;
mod opening;
mod revoking;
mod shown;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use driftless_protocol::Hash;
use driftless_protocol::session::event::{Command, Ending, Event, Waiting};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::error::CommandError;
use super::kept::mark_left;
use super::local_socket::{Request, Server};
use super::output::{Output, Progress};
use super::report::{Line, Report, ending_word, short};
use super::settings::Config;
use super::signals::Signals;
use crate::control::Proxy;
use crate::session::node::{
    Node, NodeError, Reach, SessionControl, SessionHandle, SessionOptions, SessionStatus,
};
use shown::{Waits, summary_of};

pub(super) use forecast::Forecast;
pub(super) use opening::Opening;

/// Capacity of the output queue.
const LINES: usize = 256;
/// Refresh interval of the progress line.
const DRAW: Duration = Duration::from_millis(500);
/// Time allowed for a graceful shutdown.
const STOP: Duration = Duration::from_secs(60);

/// A message from a session's task.
enum News {
    /// An event to print; a quiet one is printed only with `--json`.
    Line {
        line: Box<Line>,
        quiet: bool,
    },
    Ended(Hash, Result<Ending, NodeError>),
}

/// A session that runs.
struct Running {
    control: SessionControl,
    status: watch::Receiver<SessionStatus>,
    stop_at: Option<u64>,
    opened: Instant,
    waits: Waits,
    outcome: Option<Result<Ending, NodeError>>,
}

/// A node with its sessions and its terminal output.
pub(super) struct Foreground {
    node: Node,
    has_proxy: bool,
    output: Output,
    progress: Progress,
    sessions: BTreeMap<Hash, Running>,
    /// The session that is starting.
    opening: Option<Opening>,
    /// Whether the user already knows why this peer only follows.
    follows: bool,
    /// Printed once the first steps have been timed.
    forecast: Option<Forecast>,
    news: mpsc::Sender<News>,
    inbox: mpsc::Receiver<News>,
    requests: mpsc::Receiver<Request>,
    _server: Server,
    _mappings: RemovesMappings,
    signals: Signals,
    stopping: bool,
    /// Whether a script trains sessions of built-in models too.
    pub uses_script: bool,
}

/// Removes the node's port mappings from the router however the command ends.
struct RemovesMappings(Node);

impl Drop for RemovesMappings {
    fn drop(&mut self) {
        let runtime = Handle::try_current().ok();
        if let Some(runtime) =
            runtime.filter(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
        {
            tokio::task::block_in_place(|| runtime.block_on(self.0.remove_port_mappings()));
        }
    }
}

impl Foreground {
    /// Starts the node: identity, sockets, local socket.
    pub async fn start(
        config: &Config,
        proxy: Option<Proxy>,
        output: Output,
    ) -> Result<Foreground, CommandError> {
        let signals = Signals::new()?;
        let has_proxy = proxy.is_some();
        let node = Node::start_behind(config.node.clone(), proxy).await?;
        let _mappings = RemovesMappings(node.clone());
        if config.upnp {
            node.ask_router();
        }
        node.enter(config.bootstrap.clone()).await;
        let (server, requests) = Server::start(node.folder())?;
        let (news, inbox) = mpsc::channel(LINES);
        let progress = Progress::hidden();
        let sessions = BTreeMap::new();
        let stopping = false;
        Ok(Foreground {
            signals,
            node,
            has_proxy,
            output,
            progress,
            sessions,
            opening: None,
            follows: false,
            forecast: None,
            news,
            inbox,
            requests,
            _server: server,
            _mappings,
            stopping,
            uses_script: false,
        })
    }

    /// The node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Writes a line.
    pub fn say(&self, line: Line) {
        self.output.line(&line, &self.progress);
    }

    /// Prints what follows from this peer's speed, once that is known.
    pub(super) fn forecast(&mut self, forecast: Forecast) {
        self.forecast = Some(forecast);
    }

    /// Reports the node's listen addresses.
    pub fn say_started(&self) {
        let addresses = self.node.listen_addresses().iter().map(ToString::to_string).collect();
        let dir = self.node.folder().path().display().to_string();
        self.say(Line::new(Report::Started { key: self.node.key(), addresses, dir }));
    }

    /// Warns if the node is not reachable from the internet.
    pub fn warn_if_alone(&self, config: &Config) {
        let all = config.node.advertise.iter().cloned().chain(self.node.listen_addresses());
        match all.map(|address| Reach::of(&address)).min() {
            Some(Reach::World) => {}
            Some(Reach::Network) => self.output.note(
                "note: the invitation has only private addresses, so it works only in this node's local network. To \
                 accept peers from the internet, pass --bootstrap HOST, or forward a port (TCP and UDP) and the next \
                 one (UDP) on your router and pass --listen PORT --advertise PUBLIC-IP:PORT",
            ),
            None if self.has_proxy => self.output.note(
                "warning: with --proxy this node accepts no connections, so the invitation has no address; pass \
                 --listen PORT or --bootstrap HOST",
            ),
            Some(Reach::Machine) | None => self.output.note(
                "warning: this node listens on loopback only, so the invitation works only on this machine; \
                 use --listen and --advertise to set other addresses",
            ),
        }
    }

    /// Reports that a session is complete and runs only to serve its last blocks.
    pub fn say_if_complete(&self, status: &SessionStatus) {
        let stop_at = self.sessions.get(&status.session).and_then(|running| running.stop_at);
        if stop_at.is_some_and(|stop_at| status.status.tokens >= stop_at) {
            self.output.note(&format!(
                "{} is complete at height {}; it stays online so that other peers can fetch the \
                 last blocks",
                status.name, status.status.height
            ));
        }
    }

    /// Starts a session.
    pub async fn open(
        &mut self,
        session: Hash,
        options: SessionOptions,
    ) -> Result<SessionStatus, CommandError> {
        let manifest = self.node.folder().session(session).manifest()?;
        let opening = Opening::new(session, &manifest.manifest().name, "reading its files");
        let (_sender, updates) = watch::channel(opening);
        let node = self.node.clone();
        let handle = match self.uses_script {
            true => self.meanwhile(updates, false, node.open_for_script(session, options)).await??,
            false => self.meanwhile(updates, false, node.open(session, options)).await??,
        };
        let status = handle.status.borrow().clone();
        let running = Running {
            control: handle.control(),
            status: handle.status.clone(),
            stop_at: manifest.manifest().stop_at,
            opened: Instant::now(),
            waits: Waits::new(std::mem::take(&mut self.follows)),
            outcome: None,
        };
        self.sessions.insert(session, running);
        tokio::spawn(forward(handle, self.news.clone()));
        Ok(status)
    }

    /// Runs until all sessions have ended, or until `stop` resolves and they have shut down.
    pub async fn run(mut self, stop: impl Future<Output = ()>) -> Result<(), CommandError> {
        let mut tick = tokio::time::interval(DRAW);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.progress = Progress::new(self.output, self.total());
        let deadline = tokio::time::sleep(Duration::MAX / 4);
        tokio::pin!(deadline, stop);
        let mut asked = false;
        while self.sessions.values().any(|running| running.outcome.is_none()) {
            tokio::select! {
                Some(news) = self.inbox.recv() => self.take(news),
                Some(request) = self.requests.recv() => self.serve(request).await,
                _ = tick.tick() => self.draw(),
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
        }
        self.finish().await
    }

    /// The token limit for the progress bar, if there is exactly one session and it has one.
    fn total(&self) -> Option<u64> {
        let mut all = self.sessions.values();
        all.next().and_then(|running| running.stop_at).filter(|_| all.next().is_none())
    }

    fn take(&mut self, news: News) {
        if let News::Line { line, .. } = &news
            && let Report::Trained { steps_per_second, .. } = line.report
            && let Some(forecast) = self.forecast.take_if(|_| steps_per_second > 0.0)
        {
            for note in forecast.notes(steps_per_second) {
                self.progress.suspended(|| self.output.note(&note));
            }
        }
        match news {
            News::Line { line, quiet: false } => self.say(*line),
            News::Line { line, quiet: true } => self.output.object(&line),
            News::Ended(session, outcome) => {
                let report = match &outcome {
                    Ok(ending) => Report::Ended { ending: ending_word(*ending).into() },
                    Err(error) => Report::Error { text: error.to_string() },
                };
                let mut line = Line { session: Some(short(session)), ..Line::new(report) };
                if let Some(running) = self.sessions.get(&session) {
                    let status = running.status.borrow();
                    line.at = running.opened.elapsed().as_secs_f64();
                    (line.bytes_sent, line.bytes_received) = (status.bytes_sent, status.bytes_received);
                }
                self.say(line);
                if matches!(outcome, Ok(Ending::Left)) {
                    mark_left(self.node.folder(), session, true);
                }
                if let Some(running) = self.sessions.get_mut(&session) {
                    running.outcome = Some(outcome);
                }
            }
        }
    }

    async fn stop(&mut self) {
        self.stopping = true;
        for running in self.sessions.values().filter(|running| running.outcome.is_none()) {
            running.control.command(Command::Stop).await;
        }
        driftless_compute::give_up();
    }

    /// Shuts the network down and returns the first session error.
    async fn finish(mut self) -> Result<(), CommandError> {
        while let Ok(news) = self.inbox.try_recv() {
            self.take(news);
        }
        self.progress.clear();
        self.node.shutdown().await;
        let failed = self.sessions.into_values().filter_map(|running| running.outcome?.err());
        failed.into_iter().next().map_or(Ok(()), |error| Err(error.into()))
    }

    fn draw(&mut self) {
        for running in self.sessions.values_mut().filter(|running| running.outcome.is_none()) {
            let status = running.status.borrow();
            if status.wait.is_none() && status.status.waiting != Waiting::No {
                continue;
            }
            let news = running.waits.news(status.wait.as_ref());
            // With `--json`, every wait is already reported when it begins.
            if let Some(news) = news.filter(|_| !self.output.is_json()) {
                self.progress.above(&news);
            }
        }
        let shown: Vec<SessionStatus> =
            self.sessions.values().map(|running| running.status.borrow().clone()).collect();
        let total = self.total();
        match shown.as_slice() {
            [] => {}
            [one] => self.progress.set(one.status.tokens, total, summary_of(one, total)),
            several => {
                let running = several.iter().filter(|status| status.ended.is_none()).count();
                let steps: f32 = several.iter().map(|status| status.steps_per_second).sum();
                self.progress.set(0, None, format!("{running} sessions, {steps:.1} steps/s"));
            }
        }
    }
}

/// Forwards a session's events and then its outcome.
async fn forward(mut handle: SessionHandle, news: mpsc::Sender<News>) {
    let session = handle.session;
    while let Some(event) = handle.events.recv().await {
        // In text mode, `Waits` decides which waits to report.
        let quiet = matches!(event.event, Event::Waiting(_));
        let line = Box::new(Line::of(session, event));
        if news.send(News::Line { line, quiet }).await.is_err() {
            return;
        }
    }
    let outcome = handle.wait().await;
    let _ = news.send(News::Ended(session, outcome)).await;
}
