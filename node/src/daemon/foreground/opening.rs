//! Shows the progress of a session that is downloading or loading its files, or preparing its GPU.

use std::time::{Duration, Instant};

use driftless_protocol::Hash;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::Foreground;
use crate::error::CommandError;
use crate::terminal::output::{Progress, duration};
use crate::terminal::report::{Line, Report, short};
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::preparation;
use driftless_runtime::session::node::outage_note;

/// The progress of a session that is not running yet.
#[derive(Debug, Clone)]
pub(crate) struct Opening {
    /// The session.
    pub session: Hash,
    /// Its name, once it is known.
    pub name: String,
    /// The current activity.
    pub what: String,
    /// The file that is being fetched.
    file: String,
    /// The download, if there is one.
    pub download: Option<Download>,
    /// Whether the download waits for a connection.
    pub is_cut_off: bool,
}

/// The progress of a download.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Download {
    /// Bytes downloaded.
    pub arrived: u64,
    /// Total bytes.
    pub length: u64,
    /// Bytes present at the start, since a download may resume an earlier one.
    first: u64,
    begun: Instant,
}

impl Download {
    /// Average speed in bytes per second.
    fn rate(&self) -> u64 {
        let seconds = self.begun.elapsed().as_secs_f64();
        if seconds < 0.5 { 0 } else { ((self.arrived - self.first) as f64 / seconds) as u64 }
    }

    fn left(&self) -> Option<Duration> {
        let rate = self.rate();
        (rate > 0).then(|| Duration::from_secs((self.length - self.arrived).div_ceil(rate)))
    }

    /// The progress as text, without the remaining time.
    fn text(&self) -> String {
        format!("{} of {}, {}/s", bytes(self.arrived), bytes(self.length), bytes(self.rate()))
    }
}

impl Opening {
    /// A starting session with its name and current activity.
    pub(crate) fn new(session: Hash, name: &str, what: &str) -> Opening {
        Opening {
            session,
            name: name.into(),
            what: what.into(),
            file: String::new(),
            download: None,
            is_cut_off: false,
        }
    }

    pub(crate) fn fetching(&mut self, file: String) {
        (self.what, self.file) = (format!("fetching {file}"), file);
    }

    /// Updates the download progress.
    pub(crate) fn arrived(&mut self, bytes: u64, length: u64) {
        let first = Download { arrived: bytes, length, first: bytes, begun: Instant::now() };
        self.download.get_or_insert(first).arrived = bytes;
    }

    /// The JSON object for `status`.
    pub(super) fn object(&self) -> Value {
        let download = self.download.map(|download| {
            let seconds_left = download.left().map(|left| left.as_secs());
            json!({
                "bytes": download.arrived,
                "length": download.length,
                "bytes_per_second": download.rate(),
                "seconds_left": seconds_left,
            })
        });
        json!({
            "session": short(self.session),
            "name": self.name,
            "state": self.state(),
            "download": download,
        })
    }

    fn state(&self) -> String {
        if self.is_cut_off {
            return outage_note(true).into();
        }
        let Some(download) = self.download else { return self.what.clone() };
        let left = download.left().map_or(String::new(), |left| format!(", {} left", duration(left)));
        format!("{}: {}{left}", self.what, download.text())
    }
}

impl Foreground {
    /// Records whether the user already knows why this peer only follows.
    pub(crate) fn set_follow_reported(&mut self, reported: bool) {
        self.follows = reported;
    }

    /// The sessions that are being downloaded.
    pub(super) fn openings(&self) -> Vec<Opening> {
        let downloads = self.downloads.iter().filter(|download| download.has_changed().is_ok());
        let all = self.opening.iter().cloned().chain(downloads.map(|download| download.borrow().clone()));
        all.filter(|opening| !self.sessions.get(&opening.session).is_some_and(|hosted| hosted.is_live()))
            .collect()
    }

    /// Awaits a step that precedes the session, unless the user interrupts. `updates` carries its progress.
    pub(crate) async fn before<T>(
        &mut self,
        updates: watch::Receiver<Opening>,
        what: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        self.meanwhile(updates, true, what).await
    }

    /// Awaits a future while serving the local socket and the other sessions.
    pub(super) async fn meanwhile<T>(
        &mut self,
        mut updates: watch::Receiver<Opening>,
        stops: bool,
        what: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        tokio::pin!(what);
        self.opening = Some(updates.borrow_and_update().clone());
        let (mut progress, mut tick) = (None, tokio::time::interval(super::TICK));
        let mut gpu = preparation::subscribe();
        let outcome = loop {
            if stops && self.stopping {
                self.server.flush().await;
                break Err(CommandError::Failed("stopped".into()));
            }
            let is_preparing = !stops && gpu.borrow().is_some() && !self.stopping;
            // `driftless stop` should not wait minutes for kernels that nothing will use.
            if is_preparing
                && !self.waits
                && self.sessions.values().all(|hosted| hosted.is_ending || !hosted.is_live())
            {
                self.stop().await;
            }
            tokio::select! {
                result = &mut what => break Ok(result),
                () = self.signals.next(), if stops || is_preparing => match stops {
                    true => break Err(CommandError::Failed("stopped".into())),
                    false => self.stop().await,
                },
                Ok(()) = gpu.changed(), if !stops => {
                    let state = gpu.borrow_and_update().clone();
                    state.into_iter().for_each(|state| self.show_preparation(state, &mut progress));
                }
                Some(request) = self.requests.recv() => self.serve(request).await,
                Some(news) = self.inbox.recv() => self.take(news).await,
                _ = tick.tick() => self.steer().await,
                Ok(()) = updates.changed() => {
                    let opening = updates.borrow_and_update().clone();
                    self.show(&opening, &mut progress);
                    self.opening = Some(opening);
                }
            }
        };
        progress.iter_mut().for_each(Progress::clear);
        self.opening = None;
        outcome
    }

    /// Shows the progress of a GPU: in the panel of the sessions once there is one, and before that on a line of its own.
    fn show_preparation(&mut self, state: String, progress: &mut Option<Progress>) {
        if self.progress.is_hidden() {
            progress.get_or_insert_with(|| Progress::new(self.output, None)).set(0, None, state);
        } else {
            self.draw();
        }
    }

    /// Shows the download progress.
    fn show(&mut self, opening: &Opening, progress: &mut Option<Progress>) {
        if opening.is_cut_off {
            return self.print_download(opening, Report::Warning { text: opening.state() });
        }
        let Some(download) = opening.download else { return };
        let Download { arrived, length, .. } = download;
        let bar = progress.get_or_insert_with(|| Progress::new(self.output, Some(length)));
        bar.set(arrived, Some(length), format!("{}: {}", opening.what, download.text()));
        let report = Report::Fetching {
            name: opening.file.clone(),
            bytes: arrived,
            length,
            bytes_per_second: download.rate(),
            seconds_left: download.left().map(|left| left.as_secs()),
        };
        self.print_download(opening, report);
    }

    /// Prints an event of a download. The times of its session's events go on from there.
    fn print_download(&mut self, opening: &Opening, report: Report) {
        let began = *self.download_began.get_or_insert(self.began);
        let (at, traffic) = (began.elapsed().as_micros() as f64 / 1e6, self.node.traffic());
        let (session, bytes_sent, bytes_received) =
            (Some(short(opening.session)), traffic.sent, traffic.received);
        self.output.object(&Line { session, at, bytes_sent, bytes_received, ..Line::new(report) });
    }
}
