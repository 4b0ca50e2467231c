//! Traces of availability and bandwidth, which become power cuts and bandwidth changes.

use std::ops::Range;

use driftless_protocol::basics::quantity;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::{Span, Time};

use super::Table;
use crate::faults::Fault;
use crate::flows::Access;
use crate::scenario::peers::{PeersForm, SLOWEST_LINK};
use crate::scenario::{Duration, Scenario, ScenarioError, moment, wrong};
use crate::setup::{PeerSetup, Setup};

const COLUMNS: [&str; 5] = ["time", "peer", "online", "up", "down"];
/// Columns for people. Any other name may be a misspelling.
const REMARKS: [&str; 7] = ["note", "notes", "comment", "comments", "remark", "remarks", "description"];
/// The most changes that a trace may cause, over all peers and repetitions.
const MAX_CHANGES: u64 = 5_000_000;
const OUTAGE: Rate = Rate::bytes_per_second(SLOWEST_LINK);

/// A row of a trace. What is `None` does not change.
#[derive(Debug, Clone, Copy)]
struct Change {
    at: Span,
    /// Its index in the group, or `None` for all of the group.
    peer: Option<usize>,
    online: Option<bool>,
    up: Option<Rate>,
    down: Option<Rate>,
}

impl Scenario {
    /// Applies the groups' traces to their peers.
    pub(in crate::scenario) fn apply_traces(
        &self,
        setup: &mut Setup,
        warnings: &mut Vec<String>,
    ) -> Result<(), ScenarioError> {
        let mut first = 0;
        for (index, group) in self.peers.iter().enumerate() {
            self.apply_trace(index, group, first..first + group.count, setup, warnings)?;
            first += group.count;
        }
        Ok(())
    }

    fn apply_trace(
        &self,
        index: usize,
        group: &PeersForm,
        peers: Range<usize>,
        setup: &mut Setup,
        warnings: &mut Vec<String>,
    ) -> Result<(), ScenarioError> {
        let field = |name: &str| format!("peers[{index}].{name}");
        let repeat = group.trace_repeat.map(|Duration(period)| period);
        let Some(path) = &group.trace else {
            return repeat.map_or(Ok(()), |_| Err(wrong(&field("trace-repeat"), "needs a `trace`")));
        };
        let changes = read(&Table::read(&self.path(path))?, group.count)?;
        warnings.extend(
            warning(&changes, self.limit).map(|text| format!("{}: {text}", self.path(path).display())),
        );
        if group.fails_every.is_some() && changes.iter().any(|change| change.online.is_some()) {
            let reason = "cannot be combined with a trace that has `online`: put the failures into the trace";
            return Err(wrong(&field("fails-every"), reason));
        }
        if repeat.is_some_and(|period| changes.iter().any(|change| change.at >= period)) {
            return Err(wrong(&field("trace-repeat"), "must be longer than the last time in the trace"));
        }
        let rounds = repeat.map_or(1, |period| self.limit.0 / period.0 + 1);
        let per_round: usize = changes.iter().map(|change| change.peer.map_or(group.count, |_| 1)).sum();
        if rounds.saturating_mul(per_round as u64) > MAX_CHANGES {
            let reason = format!("makes more than {MAX_CHANGES} changes: use fewer rows or a shorter run");
            return Err(wrong(&field("trace"), reason));
        }
        for (number, peer) in peers.enumerate() {
            let own: Vec<&Change> =
                changes.iter().filter(|change| change.peer.is_none_or(|peer| peer == number)).collect();
            let offsets = (0..rounds).map(|round| repeat.unwrap_or_default().times(round));
            let all =
                offsets.flat_map(|offset| own.iter().map(move |row| Change { at: row.at + offset, ..**row }));
            let all: Vec<Change> = all.take_while(|change| change.at <= self.limit).collect();
            apply_bandwidth(&all, peer, &mut setup.peers[peer], &mut setup.faults);
            apply_availability(&all, peer, &mut setup.peers[peer], &mut setup.faults);
        }
        Ok(())
    }
}

/// The rows of a trace for a group of `count` peers, in order of time.
fn read(table: &Table, count: usize) -> Result<Vec<Change>, ScenarioError> {
    // pandas writes its index as an unnamed first column, and spreadsheets add empty ones.
    let is_unused = |at: usize| at == 0 || table.rows.iter().all(|row| row[at].is_empty());
    let is_known = |at: usize, name: &str| {
        COLUMNS.iter().chain(&REMARKS).any(|known| table.column(known) == Some(at))
            || (name.is_empty() && is_unused(at))
    };
    if let Some((_, unknown)) = table.header.iter().enumerate().find(|&(at, name)| !is_known(at, name)) {
        return Err(table.wrong(format!("unknown column {unknown:?}: use {}, or notes", COLUMNS.join(", "))));
    }
    let peer = |text: &str| {
        let reason = || format!("expected a number below the group's `count` of {count}, found {text:?}");
        // pandas writes a column with empty cells as floats.
        let number = text.strip_suffix(".0").unwrap_or(text);
        number.parse::<usize>().ok().filter(|peer| *peer < count).ok_or_else(reason)
    };
    let change = |row: usize| {
        let at = table.cell(row, "time", |text| quantity::span_in(Span::seconds(1), text))?;
        Ok(Change {
            at: at
                .ok_or_else(|| table.wrong_cell(row, "time", "every row needs a time, such as 90 or 8h"))?,
            peer: table.cell(row, "peer", peer)?,
            online: table.cell(row, "online", switch)?,
            up: table.cell(row, "up", bandwidth)?,
            down: table.cell(row, "down", bandwidth)?,
        })
    };
    let mut changes = (0..table.rows.len()).map(change).collect::<Result<Vec<_>, ScenarioError>>()?;
    changes.sort_by_key(|change| change.at);
    Ok(changes)
}

fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "1.0" | "true" => Ok(true),
        "0" | "0.0" | "false" => Ok(false),
        _ => Err(format!("expected 1, 0, true or false, found {text:?}")),
    }
}

/// Parses a bandwidth. An outage becomes the slowest link that the simulator has.
fn bandwidth(text: &str) -> Result<Rate, String> {
    let bytes = quantity::field::speed(toml::Value::from(text));
    match text.parse::<f64>() == Ok(0.0) || bytes.is_ok_and(|bytes| bytes < SLOWEST_LINK) {
        true => Ok(OUTAGE),
        false => text.parse::<Rate>().map_err(|error| error.to_string()),
    }
}

/// What may surprise the author of a trace, in a run that ends at `limit`.
fn warning(changes: &[Change], limit: Span) -> Option<String> {
    if changes.first()?.at > limit {
        return Some("all rows are after the end of the run; give `time` in seconds since its start".into());
    }
    let outages = changes.iter().filter(|change| [change.up, change.down].contains(&Some(OUTAGE))).count();
    (outages > 0).then(|| {
        format!(
            "{outages} of {} rows have no usable bandwidth, and are simulated as {OUTAGE}; use `online` to disconnect a peer",
            changes.len()
        )
    })
}

fn apply_bandwidth(changes: &[Change], peer: usize, setup: &mut PeerSetup, faults: &mut Vec<(Time, Fault)>) {
    let mut before = setup.access;
    for Change { at, up, down, .. } in changes {
        let access =
            Access { up: up.map_or(before.up, Rate::limit), down: down.map_or(before.down, Rate::limit) };
        if *at == Span::ZERO {
            setup.access = access;
        } else if access != before {
            faults.push((moment(*at), Fault::Bandwidth { peer, access }));
        }
        before = access;
    }
}

/// An outage is a power cut, or a later start if the peer would start during it.
fn apply_availability(
    changes: &[Change],
    peer: usize,
    setup: &mut PeerSetup,
    faults: &mut Vec<(Time, Fault)>,
) {
    for (from, until) in outages(changes) {
        if moment(from) > setup.start {
            let down = until.map(|until| until - from);
            faults.push((moment(from), Fault::Crash { peer, outputs: 0, down }));
        } else {
            setup.start = setup.start.max(until.map_or(Time(u64::MAX), moment));
        }
    }
}

/// The start of each outage, and its end if it has one. Of several rows for one time, the last one counts.
fn outages(changes: &[Change]) -> Vec<(Span, Option<Span>)> {
    let mut outages: Vec<(Span, Option<Span>)> = Vec::new();
    for simultaneous in changes.chunk_by(|a, b| a.at == b.at) {
        let (at, online) = (simultaneous[0].at, simultaneous.iter().rev().find_map(|change| change.online));
        match (online, outages.last_mut().filter(|(_, until)| until.is_none())) {
            (Some(true), Some((_, until))) => *until = Some(at),
            (Some(false), None) => outages.push((at, None)),
            _ => {}
        }
    }
    outages
}
