//! A session that does not run yet: its files are fetched, or read from the disk.

use std::time::{Duration, Instant};

use driftless_protocol::Hash;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::Foreground;
use crate::cli::error::CommandError;
use crate::cli::output::{Progress, bytes, duration};
use crate::cli::report::{Line, Report, short};

/// How far a session is that does not run yet.
#[derive(Debug, Clone)]
pub(in crate::cli) struct Opening {
    /// The session.
    pub session: Hash,
    /// Its name, once it is known.
    pub name: String,
    /// What is being done.
    pub what: String,
    /// The download, if there is one.
    pub download: Option<Download>,
}

/// How far a download is.
#[derive(Debug, Clone, Copy)]
pub(in crate::cli) struct Download {
    /// Bytes that are here.
    pub arrived: u64,
    /// How many there are.
    pub length: u64,
    /// What was here when it began: it may go on with an earlier one.
    first: u64,
    begun: Instant,
}

impl Download {
    /// Bytes in a second, so far.
    fn rate(&self) -> u64 {
        let seconds = self.begun.elapsed().as_secs_f64();
        if seconds < 0.5 { 0 } else { ((self.arrived - self.first) as f64 / seconds) as u64 }
    }

    fn left(&self) -> Option<Duration> {
        let rate = self.rate();
        (rate > 0).then(|| Duration::from_secs((self.length - self.arrived).div_ceil(rate)))
    }

    /// How far it is, without the time that is left.
    fn text(&self) -> String {
        format!("{} of {}, {}/s", bytes(self.arrived), bytes(self.length), bytes(self.rate()))
    }
}

impl Opening {
    /// A session of this name, with which this is done.
    pub fn new(session: Hash, name: &str, what: &str) -> Opening {
        Opening { session, name: name.into(), what: what.into(), download: None }
    }

    /// So much is here of what is fetched.
    pub fn arrived(&mut self, bytes: u64, length: u64) {
        let first = Download { arrived: bytes, length, first: bytes, begun: Instant::now() };
        self.download.get_or_insert(first).arrived = bytes;
    }

    /// What `status` shows of it.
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
        let Some(download) = self.download else { return self.what.clone() };
        let left = download.left().map_or(String::new(), |left| format!(", {} left", duration(left)));
        format!("{}: {}{left}", self.what, download.text())
    }
}

impl Foreground {
    /// Remembers that whoever runs this knows why it only follows.
    pub fn told_to_follow(&mut self, told: bool) {
        self.follows = told;
    }

    /// Waits for something before there is a session, unless the user stops it. `told` tells how far it is.
    pub async fn before<T>(
        &mut self,
        told: watch::Receiver<Opening>,
        what: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        self.meanwhile(told, true, what).await
    }

    /// Waits for something; until then the local socket is answered, and other sessions go on.
    pub(super) async fn meanwhile<T>(
        &mut self,
        mut told: watch::Receiver<Opening>,
        stops: bool,
        what: impl Future<Output = T>,
    ) -> Result<T, CommandError> {
        tokio::pin!(what);
        self.opening = Some(told.borrow_and_update().clone());
        let mut progress = None;
        let outcome = loop {
            tokio::select! {
                result = &mut what => break Ok(result),
                () = self.signals.next(), if stops => break Err(CommandError::Failed("stopped".into())),
                Some(request) = self.requests.recv() => self.serve(request).await,
                Some(news) = self.inbox.recv() => self.take(news),
                Ok(()) = told.changed() => {
                    let opening = told.borrow_and_update().clone();
                    self.show(&opening, &mut progress);
                    self.opening = Some(opening);
                }
            }
        };
        progress.iter_mut().for_each(Progress::clear);
        self.opening = None;
        outcome
    }

    /// Draws a download, or says how far it is.
    fn show(&self, opening: &Opening, progress: &mut Option<Progress>) {
        let Some(download) = opening.download else { return };
        let Download { arrived, length, .. } = download;
        let bar = progress.get_or_insert_with(|| Progress::new(self.output, Some(length)));
        bar.set(arrived, Some(length), format!("{}: {}", opening.what, download.text()));
        let report = Report::Fetching {
            name: opening.what.clone(),
            bytes: arrived,
            length,
            bytes_per_second: download.rate(),
            seconds_left: download.left().map(|left| left.as_secs()),
        };
        self.output.object(&Line { session: Some(short(opening.session)), ..Line::new(report) });
    }
}
