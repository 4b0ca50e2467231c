//! Counts a site's rows by outcome, for the description of its cohort.

use std::collections::{BTreeMap, HashMap};

use driftless_protocol::agreed::manifest::{Kind, Schema, Target};

use super::Table;
use crate::categories::Categories;
use crate::cell::Cell;
use crate::cohort::{Count, Figures, Hidden, MISSING, PRESENT, Stratum};
use crate::disclosure::{MIN_RECORDS, Records, without_outliers};
use crate::encode::{Value, category};
use crate::marks::Mark;
use crate::moments::Moments;
use crate::survey::Stored;

/// A label with more classes does not split the description.
const MAX_STRATA: usize = 10;
/// A mean and a deviation are withheld if a few outliers multiply the deviation by more than this, since they could be solved for.
const DOMINANT: f64 = 2.0;

/// The rows of one value in one stratum.
#[derive(Clone, Default)]
struct Tally {
    rows: u64,
    records: Records,
}

/// The counts that may be shown. A small one is hidden, and then the largest too, which the stratum's rows would otherwise complete.
fn shown(names: &[&str], tallies: &[Tally]) -> BTreeMap<String, Count> {
    let cells = || names.iter().zip(tallies).filter(|(_, tally)| tally.rows > 0);
    let has_small = cells().any(|(_, tally)| !tally.records.are_enough());
    let large = cells().filter(|(_, tally)| has_small && tally.records.are_enough());
    let largest = large.max_by_key(|(_, tally)| tally.rows).map(|(name, _)| name);
    let count = |(name, tally): (&&str, &Tally)| {
        let count = match tally.records.are_enough() {
            _ if largest == Some(name) => Count::Hidden(Hidden::Rest),
            true => Count::Exact(tally.rows),
            false => Count::Hidden(Hidden::Few),
        };
        ((*name).to_owned(), count)
    };
    cells().map(count).collect()
}

/// The mean and the standard deviation of values with their records, unless those would give a few of them away.
fn moments(values: &[(u32, f32)], has_groups: bool) -> Option<(f64, f64)> {
    let mut all = Moments::default();
    values.iter().for_each(|(_, value)| all.add(*value));
    let (count, deviation) = (all.count as f64, all.deviation());
    let farthest = (f64::from(all.most) - all.mean()).max(all.mean() - f64::from(all.least));
    if has_groups || 2.0 * MIN_RECORDS as f64 * farthest * farthest >= count * deviation * deviation {
        let mut usual = Moments::default();
        without_outliers(values).into_iter().for_each(|value| usual.add(value));
        if usual.count == 0 || deviation > DOMINANT * usual.deviation() {
            return None;
        }
    }
    // More digits would show the hidden counts.
    let unit = 10_f64.powf(if deviation > 0.0 { deviation.log10().floor() - 3.0 } else { -9.0 });
    let round = |value: f64| format!("{:.9e}", (value / unit).round() * unit).parse().ok();
    round(all.mean()).zip(round(deviation * (count / (count - 1.0)).sqrt()))
}

impl Table<'_> {
    /// For each row, the index of its category among `names`. A missing one is one past them.
    fn levels(&self, at: usize, names: &[String]) -> Vec<usize> {
        let (column, known) = (&self.columns[at], Categories::new(names));
        let other = known.other.map_or(names.len(), |other| other as usize);
        let level = |text: &str, mark| match category(&known, &Cell::Text(text), mark) {
            Value::Listed(level) => level as usize,
            Value::Missing => names.len(),
            _ => other,
        };
        let of_texts: Vec<usize> = column.texts.iter().map(|text| level(&text.written, text.mark)).collect();
        let mut of_numbers = HashMap::new();
        let of_cell = |cell: &Stored| match cell.text {
            Stored::MISSING => names.len(),
            Stored::NUMBER => *of_numbers
                .entry(cell.value.to_bits())
                .or_insert_with(|| level(&cell.value.to_string(), Mark::PLAIN)),
            text => of_texts.get(text as usize).copied().unwrap_or(other),
        };
        column.cells.iter().map(of_cell).collect()
    }

    /// The tallies of so many `levels` in each of so many `strata`, given each row's stratum and level.
    fn tally(
        &self,
        (strata, levels): (usize, usize),
        rows: impl Iterator<Item = (usize, usize)>,
    ) -> Vec<Tally> {
        let mut tallies = vec![Tally::default(); strata * levels];
        for ((stratum, level), record) in rows.zip(self.records).filter(|((stratum, _), _)| *stratum < strata)
        {
            let tally = &mut tallies[stratum * levels + level];
            tally.rows += 1;
            tally.records.add(*record);
        }
        tallies
    }

    /// The figures of a column in each of so many `strata`. It has `categories`, or else numbers.
    fn figures(
        &self,
        at: usize,
        categories: Option<&Vec<String>>,
        strata: usize,
        of_rows: &[usize],
    ) -> Vec<Figures> {
        let cells = &self.columns[at].cells;
        let is_binary =
            cells.iter().all(|cell| cell.value.is_nan() || cell.value == 0.0 || cell.value == 1.0);
        let levels = |of_number: fn(f32) -> usize, missing| {
            cells
                .iter()
                .map(|cell| if cell.value.is_nan() { missing } else { of_number(cell.value) })
                .collect()
        };
        let (mut names, levels) = match categories {
            Some(names) => (names.iter().map(String::as_str).collect(), self.levels(at, names)),
            None if is_binary => (vec!["0", "1"], levels(|value| value as usize, 2)),
            None => (vec![PRESENT], levels(|_| 0, 1)),
        };
        names.push(MISSING);
        let tallies = self.tally((strata, names.len()), of_rows.iter().copied().zip(levels));
        let mut values = vec![Vec::new(); strata];
        if names[0] == PRESENT {
            let present = cells
                .iter()
                .zip(self.records)
                .zip(of_rows)
                .filter(|((cell, _), of)| !cell.value.is_nan() && **of < strata);
            present.for_each(|((cell, record), stratum)| values[*stratum].push((*record, cell.value)));
        }
        let figures = |(tallies, values): (&[Tally], Vec<(u32, f32)>)| {
            let (mean, deviation) = moments(&values, self.roles.group.is_some()).unzip();
            Figures { mean, deviation, counts: shown(&names, tallies) }
        };
        tallies.chunks(names.len()).zip(values).map(figures).collect()
    }

    /// The rows with a `label`, by its classes if each of those has ten records, and otherwise together.
    pub(super) fn strata(&self, schema: &Schema, label: usize) -> Vec<Stratum> {
        let classes = if let Target::Classes(names) = &schema.label.holds { Some(names) } else { None };
        let (mut outcomes, mut of_rows): (Vec<Option<String>>, Vec<usize>) = match classes {
            Some(names) => (names.iter().cloned().map(Some).collect(), self.levels(label, names)),
            None => (
                vec![None],
                self.columns[label].cells.iter().map(|cell| cell.value.is_nan().into()).collect(),
            ),
        };
        let sizes = |strata: usize, of_rows: &[usize]| {
            self.tally((strata, 1), of_rows.iter().map(|stratum| (*stratum, 0)))
        };
        let is_small = |tally: &Tally| tally.rows > 0 && !tally.records.are_enough();
        if outcomes.len() > MAX_STRATA || sizes(outcomes.len(), &of_rows).iter().any(is_small) {
            of_rows.iter_mut().for_each(|stratum| *stratum = usize::from(*stratum == outcomes.len()));
            outcomes = vec![None];
        }
        let sizes = sizes(outcomes.len(), &of_rows);
        let mut strata: Vec<Stratum> = outcomes
            .into_iter()
            .zip(&sizes)
            .map(|(outcome, tally)| Stratum { outcome, rows: tally.rows, columns: BTreeMap::new() })
            .collect();
        let inputs =
            schema.columns.iter().filter(|column| !matches!(column.holds, Kind::Group | Kind::Ignored));
        let inputs = inputs.map(|column| {
            (&column.name, if let Kind::Category(names) = &column.holds { Some(names) } else { None })
        });
        let positions: HashMap<&String, usize> = self.sheet.names().iter().zip(0..).collect();
        for (name, categories) in inputs.chain([(&schema.label.name, classes)]) {
            let figures = self.figures(positions[name], categories, sizes.len(), &of_rows);
            for (stratum, figures) in strata.iter_mut().zip(figures) {
                stratum.columns.insert(name.clone(), figures);
            }
        }
        strata
            .into_iter()
            .zip(sizes)
            .filter(|(_, tally)| tally.records.are_enough())
            .map(|(stratum, _)| stratum)
            .collect()
    }
}
