//! Serves a script between the steps of a command: it may borrow the certified parameters, and report how they do.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::state::State;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Notify, mpsc};

use super::drift::pieces;
use super::port::{LAST_WORD, MAX_LINE, Script, ScriptPort};
use crate::metrics::{Metrics, Reports};

/// The most reports that wait for the session. Each holds on to a state.
const MAX_REPORTS: usize = 16;

/// What a script has done besides training since the session last asked, and what the session has for it.
#[derive(Debug, Default)]
pub struct Validated {
    /// The time for which it had the certified parameters.
    pub time: Duration,
    /// Its metrics, oldest first, each with the state that they are about.
    pub reports: VecDeque<(State, Metrics)>,
    has_reported: Arc<Notify>,
    /// The height of the state that it borrowed last.
    pub lent: Height,
    /// A later state that other sites have measured. The script gets that instead of the latest.
    pub wanted: Option<State>,
    /// The latest pooled metrics, or null.
    pub(super) pooled: Value,
}

impl Validated {
    /// Gives the script the mean of these `reports`, unless there are none.
    pub fn set_pooled(&mut self, reports: &Reports, since_best: u32) {
        if let Some(mean) = Metrics::mean(reports.values()) {
            self.pooled = json!({
                "height": mean.height, "sites": reports.len(), "samples": mean.rows, "loss": mean.loss,
                "accuracy": mean.accuracy, "named": mean.named, "since_best": since_best,
            });
        }
    }
}

#[derive(Debug, Deserialize)]
struct Report {
    loss: f32,
    accuracy: Option<f32>,
    samples: u32,
    #[serde(default)]
    named: BTreeMap<String, f32>,
}

impl Report {
    fn metrics(self, height: Height) -> io::Result<Metrics> {
        let Report { loss, accuracy, samples, named } = self;
        let accuracy = accuracy.filter(|share| (0.0..=1.0).contains(share));
        let metrics = Metrics { height, rows: samples.max(1), loss, accuracy, named, ..Metrics::default() };
        Some(metrics)
            .filter(Metrics::is_possible)
            .ok_or_else(|| io::Error::other("its metrics are not valid"))
    }
}

#[derive(Debug, Deserialize)]
#[serde(tag = "request", rename_all = "lowercase")]
enum Request {
    Borrow,
    Report(Report),
    Return,
    /// The command's steps are done, and their losses follow.
    Losses,
}

fn next_request(requests: &mut impl BufRead) -> io::Result<Request> {
    let mut line = String::new();
    requests.by_ref().take(MAX_LINE).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

impl ScriptPort {
    /// Waits until a script has made a report.
    pub async fn reported(port: Option<&ScriptPort>) {
        let Some(port) = port else { return std::future::pending().await };
        let has_reported = port.validated().has_reported.clone();
        has_reported.notified().await;
    }

    /// Tells a script that the session is complete, if it can then still report. Returns whether it was told.
    pub fn end_and_listen(&self) -> bool {
        let script =
            self.script().filter(|script| script.ready.get().is_some_and(|ready| ready.validates_end));
        let metrics = self.validated().pooled.clone();
        let end =
            json!({ "command": "end", "complete": true, "error": null, "listens": true, "metrics": metrics });
        script.is_some_and(|script| {
            script.stream.set_write_timeout(Some(LAST_WORD)).and_then(|()| script.send(&end)).is_ok()
        })
    }

    /// Waits for a report on the final model, which has this height. There is none once the script disconnects.
    pub fn final_report(&self, height: Height) -> Option<Metrics> {
        let script = self.script()?;
        // A larger buffer might take a part of the next report.
        let request = next_request(&mut BufReader::with_capacity(1, &script.stream));
        if let Ok(Request::Report(report)) = request { report.metrics(height).ok() } else { None }
    }

    /// Ends the session for the script and takes its final reports, on a thread. The channel closes when no more can come.
    pub fn ask_for_final_reports(self: &Arc<ScriptPort>, height: Height) -> Option<mpsc::Receiver<Metrics>> {
        let (port, (sender, reports)) = (self.clone(), mpsc::channel(1));
        let listen = move || {
            if port.end_and_listen() {
                while port.final_report(height).is_some_and(|report| sender.blocking_send(report).is_ok()) {}
            }
        };
        std::thread::Builder::new().name("script".into()).spawn(listen).ok().map(|_| reports)
    }

    /// Sends the pooled metrics to the script, which waits for them unless it has gone.
    pub fn answer_final_report(&self) {
        let answer = json!({ "command": "metrics", "metrics": self.validated().pooled });
        if let Some(script) = self.script() {
            let _ = script.send(&answer);
        }
    }
}

/// Answers requests until the losses follow. `ranges` says where each fragment of `state` lies in the flat parameters.
pub(super) fn serve(
    port: &ScriptPort,
    script: &Script,
    requests: &mut impl BufRead,
    state: Option<&State>,
    ranges: &[Vec<Range<usize>>],
) -> io::Result<()> {
    let mut borrowed: Option<(Instant, State)> = None;
    loop {
        match (next_request(requests)?, state, &borrowed) {
            (Request::Losses, ..) => return Ok(()),
            (Request::Borrow, Some(latest), _) => {
                let state = port.validated().wanted.take().unwrap_or_else(|| latest.clone());
                port.validated().lent = state.control.height;
                let (_, state) = &*borrowed.insert((Instant::now(), state));
                lend(port, script, state, ranges)?;
            }
            (Request::Report(report), _, Some((_, state))) => {
                let Validated { reports, has_reported, .. } = &mut *port.validated();
                reports.push_back((state.clone(), report.metrics(state.control.height)?));
                has_reported.notify_one();
                if reports.len() > MAX_REPORTS {
                    reports.pop_front();
                    tracing::warn!(
                        "the script validates faster than its metrics can be recorded; validate less often"
                    );
                }
            }
            (Request::Return, ..) => {
                port.validated().time += borrowed.take().map_or(Duration::ZERO, |(at, _)| at.elapsed())
            }
            (request, ..) => return Err(io::Error::other(format!("{request:?} is out of place"))),
        }
    }
}

fn lend(port: &ScriptPort, script: &Script, state: &State, ranges: &[Vec<Range<usize>>]) -> io::Result<()> {
    for (outer, ranges) in state.arrays[0].iter().zip(ranges) {
        let (values, mut at) = (outer.to_vec(), 0);
        for range in ranges {
            for (Range { start, end }, part) in pieces(range, &port.description.added) {
                script.send(&json!({ "command": "write", "start": start, "end": end }))?;
                (&script.stream).write_all(bytemuck::cast_slice(&values[at..][part]))?;
            }
            at += range.len();
        }
    }
    script.send(&json!({ "command": "validate" }))
}
