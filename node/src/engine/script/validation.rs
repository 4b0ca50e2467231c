//! Serves a script between the steps of a command: it may borrow the certified parameters, and report how they do.

use std::collections::VecDeque;
use std::io::{self, BufRead, Read, Write};
use std::ops::Range;
use std::time::{Duration, Instant};

use driftless_protocol::agreed::state::State;
use serde::Deserialize;
use serde_json::json;

use super::port::{MAX_LINE, Script, ScriptPort};
use crate::store::validation::Metrics;

/// The most reports that wait for the session. Each holds on to a state.
const MAX_REPORTS: usize = 16;

/// What a script has done besides training since the session last asked.
#[derive(Debug, Default)]
pub(crate) struct Validated {
    /// The time for which it had the certified parameters.
    pub time: Duration,
    /// Its metrics, oldest first, each with the state that they are about.
    pub reports: VecDeque<(State, Metrics)>,
}

#[derive(Debug, Deserialize)]
#[serde(tag = "request", rename_all = "lowercase")]
enum Request {
    Borrow,
    Report {
        loss: f32,
        accuracy: Option<f32>,
        samples: u32,
    },
    Return,
    /// The command's steps are done, and their losses follow.
    Losses,
}

/// Answers requests until the losses follow. `ranges` says where each fragment of `state` lies in the flat parameters.
pub(super) fn serve(
    port: &ScriptPort,
    script: &Script,
    requests: &mut impl BufRead,
    state: Option<&State>,
    ranges: &[Vec<Range<usize>>],
) -> io::Result<()> {
    let mut borrowed = None;
    loop {
        let mut line = String::new();
        requests.by_ref().take(MAX_LINE).read_line(&mut line)?;
        match (serde_json::from_str(&line)?, state) {
            (Request::Losses, _) => return Ok(()),
            (Request::Borrow, Some(state)) => {
                borrowed = Some(Instant::now());
                lend(script, state, ranges)?;
            }
            (Request::Report { loss, accuracy, samples }, Some(state))
                if borrowed.is_some() && loss.is_finite() =>
            {
                let (height, accuracy) =
                    (state.control.height, accuracy.filter(|share| (0.0..=1.0).contains(share)));
                let metrics = Metrics {
                    height,
                    rows: samples.max(1),
                    loss,
                    accuracy,
                    balanced_accuracy: None,
                    auc: None,
                };
                let reports = &mut port.validated().reports;
                reports.push_back((state.clone(), metrics));
                if reports.len() > MAX_REPORTS {
                    reports.pop_front();
                    tracing::warn!(
                        "the script validates faster than its metrics can be recorded; validate less often"
                    );
                }
            }
            (Request::Return, _) => {
                port.validated().time += borrowed.take().map_or(Duration::ZERO, |at| at.elapsed())
            }
            (request, _) => return Err(io::Error::other(format!("{request:?} is out of place"))),
        }
    }
}

fn lend(script: &Script, state: &State, ranges: &[Vec<Range<usize>>]) -> io::Result<()> {
    for (outer, ranges) in state.arrays[0].iter().zip(ranges) {
        let (values, mut at) = (outer.to_vec(), 0);
        for range in ranges {
            script.send(&json!({ "command": "write", "start": range.start, "end": range.end }))?;
            (&script.stream).write_all(bytemuck::cast_slice(&values[at..at + range.len()]))?;
            at += range.len();
        }
    }
    script.send(&json!({ "command": "validate" }))
}
