//! Kaplan-Meier curves of all sites, on a time grid whose intervals have at least ten records with an event.
//!
//! In the first round each site votes for the windows of the grid in which it has ten. A site then sends its events in each agreed
//! interval, and the number at risk with which they give the fall of its own curve. The result is the pooled curve if no row is censored within an interval, and
//! is close to it otherwise.

use std::ops::Range;

use driftless_datasets::{Encoded, Records};
use serde::Serialize;

use crate::design::{Design, Family};
use crate::fit::NORMAL_QUANTILE;
use crate::selection::Row;

/// The steps of the finest grid. One more has all later times.
const STEPS: usize = 20;
/// The votes and the sums of one curve.
pub(crate) const WINDOWS: usize = (STEPS + 1) * (STEPS + 2) / 2;
pub(crate) const SUMS: usize = 2 * STEPS;
/// The first columns with at most this many categories get a curve for each, up to so many columns.
const MAX_CATEGORIES: usize = 5;
const MAX_COLUMNS: usize = 8;

/// The rows of a curve: all, or those with an input's category.
type Group = Option<(usize, usize)>;

/// The share of some rows that is still without the event.
#[derive(Clone, Debug, Serialize)]
pub struct Curve {
    /// The column whose `category` the rows have. It is `None` for all rows.
    pub column: Option<String>,
    /// Their category.
    pub category: Option<String>,
    /// The end of each interval.
    pub points: Vec<CurvePoint>,
}

/// A point of a [`Curve`].
#[derive(Clone, Copy, Debug, Serialize)]
pub struct CurvePoint {
    /// In the unit of the time column.
    pub time: f64,
    /// The events since the point before.
    pub events: u64,
    /// The share without the event.
    pub survival: f64,
    /// Its 95% interval, by Greenwood's formula on the log-log scale.
    pub interval: [f64; 2],
}

pub(crate) fn groups(design: &Design) -> Vec<Group> {
    let counts = design.inputs.iter().map(|input| input.categories().len()).enumerate();
    let columns = counts.filter(|(_, count)| (1..=MAX_CATEGORIES).contains(count)).take(MAX_COLUMNS);
    let categories =
        columns.flat_map(|(input, count)| (0..count).map(move |category| Some((input, category))));
    std::iter::once(None).chain(categories).filter(|_| design.family == Family::Cox).collect()
}

/// The length of a step, which is a round number. It takes only operations that every machine rounds alike.
fn step(design: &Design) -> f64 {
    let Some((_, scale)) = design.schema.time_column() else { return 1.0 };
    let least = (f64::from(scale.middle) + 2.5 * f64::from(scale.spread)) / STEPS as f64;
    let steps = (-9..40)
        .flat_map(|power| [10, 15, 20, 25, 30, 40, 50, 60, 80].map(|digits| format!("{digits}e{power}")));
    steps.flat_map(|text| text.parse()).find(|step| *step >= least).unwrap_or(least)
}

/// The place of a window of steps among a curve's votes.
fn window(steps: &Range<usize>) -> usize {
    steps.end * (steps.end - 1) / 2 + steps.start
}

/// A row of a curve.
struct Observed {
    time: f64,
    step: usize,
    /// Its record, if it has had the event.
    event: Option<u32>,
}

/// The rows of a group by their times. Among equal times, the events come first.
fn observed(design: &Design, table: &Encoded, rows: &[Row], group: Group) -> Vec<Observed> {
    let is_member =
        |row: &&Row| group.is_none_or(|(input, category)| table.row(row.index)[input] as usize == category);
    let length = step(design);
    let observe = |row: &Row| {
        let time = table.times[row.index];
        let step = ((time / length as f32).ceil() as usize).clamp(1, STEPS + 1) - 1;
        Observed { time: time.into(), step, event: (table.labels[row.index] == 1).then_some(row.record) }
    };
    let mut observed: Vec<Observed> = rows.iter().filter(is_member).map(observe).collect();
    observed.sort_by(|one, other| one.time.total_cmp(&other.time).then(other.event.cmp(&one.event)));
    observed
}

/// A site's votes on all windows of all curves. Without masks every site must agree, so one without events agrees to all.
pub(crate) fn votes(design: &Design, table: &Encoded, rows: &[Row]) -> Vec<bool> {
    let of_group = |group| {
        let mut events = observed(design, table, rows, group);
        events.retain(|row| row.event.is_some());
        let mut votes = vec![events.is_empty() && !design.is_masked; WINDOWS];
        for start in 0..=STEPS {
            let mut records = Records::default();
            let tenth = events.iter().filter(|row| row.step >= start).find(|row| {
                row.event.into_iter().for_each(|record| records.add(record));
                records.are_enough()
            });
            tenth
                .into_iter()
                .flat_map(|row| row.step..=STEPS)
                .for_each(|last| votes[window(&(start..last + 1))] = true);
        }
        votes
    };
    groups(design).into_iter().flat_map(of_group).collect()
}

/// The intervals of each curve, as ranges of steps, by the `votes` of all sites. What follows the last one is not small either.
///
/// A column's curves share their intervals, which are unions of those of all rows. No difference between curves is then a small cell.
fn intervals(design: &Design, votes: &[f32]) -> Vec<Vec<Range<usize>>> {
    let (groups, needed) = (groups(design), if design.is_masked { 1.0 } else { design.sites as f32 });
    let (cells, windows) = votes.split_at(design.class_cells.end);
    let column = |group: Group| group.map(|(input, _)| input);
    let mut all: Vec<Vec<Range<usize>>> = Vec::new();
    for group in groups.iter().copied() {
        // With masks, the rows of a category without a vote have been left out.
        let has_rows = |(input, category): (usize, usize)| {
            !design.is_masked || cells[design.inputs[input].first_cell + category] > 0.0
        };
        let of_column = || {
            groups
                .iter()
                .zip(windows.chunks(WINDOWS))
                .filter(|(other, _)| column(**other) == column(group) && other.is_none_or(has_rows))
        };
        let is_agreed = |steps: Range<usize>| of_column().all(|(_, votes)| votes[window(&steps)] >= needed);
        let (mut own, mut start) = (Vec::new(), 0);
        for end in 1..=STEPS {
            let is_an_end = all.first().is_none_or(|finest| finest.iter().any(|steps| steps.end == end));
            if is_an_end && is_agreed(start..end) && is_agreed(end..STEPS + 1) {
                own.push(std::mem::replace(&mut start, end)..end);
            }
        }
        all.push(own);
    }
    all
}

/// Writes a site's sums of all curves.
pub(crate) fn write_sums(design: &Design, table: &Encoded, rows: &[Row], votes: &[f32], sums: &mut [f64]) {
    for ((group, intervals), sums) in
        groups(design).into_iter().zip(intervals(design, votes)).zip(sums.chunks_mut(SUMS))
    {
        let observed = observed(design, table, rows, group);
        for (steps, sums) in intervals.iter().zip(sums.chunks_mut(2)) {
            let at_risk = &observed[observed.partition_point(|row| row.step < steps.start)..];
            let (start, length) = (steps.start as f64 * step(design), steps.len() as f64 * step(design));
            let (mut events, mut surviving) = (0.0, 1.0);
            for (gone, _) in
                at_risk.iter().enumerate().filter(|(_, row)| row.step < steps.end && row.event.is_some())
            {
                (events, surviving) = (events + 1.0, surviving * (1.0 - 1.0 / (at_risk.len() - gone) as f64));
            }
            let mean_at_risk =
                || at_risk.iter().map(|row| ((row.time - start) / length).clamp(0.0, 1.0)).sum();
            sums.copy_from_slice(&[
                events,
                if events > 0.0 { events / (1.0 - surviving) } else { mean_at_risk() },
            ]);
        }
    }
}

/// The curves that have an interval, from the sums of all sites.
pub(crate) fn read(design: &Design, votes: &[f32], sums: &[f64]) -> Vec<Curve> {
    let curve = |((group, intervals), sums): ((Group, Vec<Range<usize>>), &[f64])| {
        let (mut survival, mut variance) = (1.0_f64, 0.0);
        let point = |(steps, sums): (&Range<usize>, &[f64])| {
            let (events, at_risk) = (sums[0], sums[1]);
            survival *= 1.0 - events / at_risk;
            variance += events / (at_risk * (at_risk - events));
            let spread =
                if events > 0.0 { (NORMAL_QUANTILE * variance.sqrt() / -survival.ln()).exp() } else { 1.0 };
            let interval = [survival.powf(spread), survival.powf(1.0 / spread)];
            CurvePoint { time: steps.end as f64 * step(design), events: events as u64, survival, interval }
        };
        let points =
            intervals.iter().zip(sums.chunks(2)).filter(|(_, sums)| sums[1] > sums[0]).map(point).collect();
        let names = |(input, category): (usize, usize)| {
            (design.name(input).clone(), design.inputs[input].categories()[category].clone())
        };
        let (column, category) = group.map(names).unzip();
        Curve { column, category, points }
    };
    let curves = groups(design).into_iter().zip(intervals(design, votes)).zip(sums.chunks(SUMS)).map(curve);
    curves.filter(|curve| !curve.points.is_empty()).collect()
}
