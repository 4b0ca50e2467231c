//! Adds up the strata of summaries, for all sites and for each.

use driftless_output::significant;
use driftless_protocol::agreed::manifest::{Kind, Schema, Target};

use super::{Count, Figures, Hidden, MISSING, PRESENT, Stratum};
use crate::cell::Cell;
use crate::disclosure::MIN_RECORDS;
use crate::marks::Mark;
use crate::spelling::key;
use crate::summary::Summary;

/// What a hidden small count adds to a total.
const FEW: f64 = 5.0;

/// The description of all sites and of each.
#[derive(Debug)]
pub struct Cohort {
    /// The table of all sites comes first.
    pub tables: Vec<CohortTable>,
    /// How to read them.
    pub notes: Vec<String>,
}

/// The description of some sites.
#[derive(Debug)]
pub struct CohortTable {
    /// Which sites.
    pub site: String,
    /// The heads of its columns: all rows, and then each outcome.
    pub outcomes: Vec<String>,
    lines: Vec<Line>,
}

#[derive(Debug)]
struct Line {
    column: String,
    /// The category, or nothing for a mean.
    value: String,
    is_date: bool,
    /// One for each outcome.
    entries: Vec<Entry>,
}

#[derive(Debug, Default, Clone, Copy)]
struct Entry {
    rows: f64,
    /// The rows of its outcome, if it is a share of them.
    of: Option<f64>,
    /// The mean and the standard deviation.
    moments: Option<(f64, f64)>,
    /// Whether a hidden figure belongs in it.
    is_approximate: bool,
}

fn is_same(one: &str, other: &str) -> bool {
    one == other || Mark::PLAIN.code(&Cell::Text(one)).0 == Mark::PLAIN.code(&Cell::Text(other)).0
}

impl Stratum {
    fn figures(&self, column: &str) -> Option<&Figures> {
        self.columns
            .get(column)
            .or_else(|| Some(self.columns.iter().find(|(name, _)| key(name) == key(column))?.1))
    }

    /// The rows with a value, and whether that number is only an estimate.
    fn count(&self, column: &str, value: &str) -> (f64, bool) {
        let Some(Figures { counts, .. }) = self.figures(column) else { return (0.0, true) };
        let known = |count: &Count| match count {
            Count::Exact(rows) => *rows as f64,
            Count::Hidden(Hidden::Few) => FEW,
            Count::Hidden(Hidden::Rest) => 0.0,
        };
        match counts.get(value).or_else(|| Some(counts.iter().find(|(name, _)| is_same(name, value))?.1)) {
            Some(Count::Hidden(Hidden::Rest)) => {
                ((self.rows as f64 - counts.values().map(known).sum::<f64>()).max(MIN_RECORDS as f64), true)
            }
            Some(count) => (known(count), matches!(count, Count::Hidden(_))),
            // A category that is rare at this site is among its other ones.
            None => (0.0, value != MISSING && counts.contains_key(Schema::OTHER)),
        }
    }

    /// The number of values, their mean and their sum of squared deviations, and whether any of these is an estimate.
    fn moments(&self, column: &str) -> ([f64; 3], bool) {
        let [(present, is_rough), (zeros, are_zeros_rough), (ones, are_ones_rough)] =
            [PRESENT, "0", "1"].map(|value| self.count(column, value));
        match self.figures(column).and_then(|figures| figures.mean.zip(figures.deviation)) {
            Some((mean, deviation)) => ([present, mean, (present - 1.0) * deviation * deviation], is_rough),
            None if zeros + ones > 0.0 => (
                [zeros + ones, ones / (zeros + ones), zeros * ones / (zeros + ones)],
                are_zeros_rough || are_ones_rough,
            ),
            None => ([0.0; 3], is_rough || present > 0.0),
        }
    }
}

impl Entry {
    fn of_count(strata: &[&Stratum], column: &str, value: &str) -> Entry {
        let counts = || strata.iter().map(|stratum| stratum.count(column, value));
        let of = Some(strata.iter().map(|stratum| stratum.rows as f64).sum());
        Entry {
            rows: counts().map(|(rows, _)| rows).sum(),
            of,
            moments: None,
            is_approximate: counts().any(|(_, is_rough)| is_rough),
        }
    }

    fn of_moments(strata: &[&Stratum], column: &str) -> Entry {
        let (parts, are_rough): (Vec<[f64; 3]>, Vec<bool>) =
            strata.iter().map(|stratum| stratum.moments(column)).unzip();
        let rows: f64 = parts.iter().map(|[rows, ..]| rows).sum();
        let mean = parts.iter().map(|[rows, mean, _]| rows * mean).sum::<f64>() / rows;
        let squares: f64 =
            parts.iter().map(|[rows, own, squares]| squares + rows * (own - mean).powi(2)).sum();
        let moments = (rows > 1.0).then(|| (mean, (squares / (rows - 1.0)).sqrt()));
        // One stratum's moments are exact even if its count is hidden.
        let is_approximate = are_rough.contains(&true) && (strata.len() > 1 || moments.is_none());
        Entry { rows, of: None, moments, is_approximate }
    }

    fn is_small(&self) -> bool {
        self.is_approximate && self.rows < MIN_RECORDS as f64
    }
}

impl Line {
    fn moments(&self, entry: &Entry) -> Option<[String; 2]> {
        let (mean, deviation) = entry.moments?;
        let decimals = (2.0 - deviation.log10().floor()).clamp(0.0, 9.0) as usize;
        Some(match self.is_date {
            true => [Cell::Date(mean.round()).to_text(), format!("{deviation:.0} days")],
            false if deviation == 0.0 => [significant(mean, 3), "0".into()],
            false => [mean, deviation].map(|value| format!("{value:.decimals$}")),
        })
    }

    fn text(&self, entry: &Entry) -> String {
        let about = if entry.is_approximate { "≈ " } else { "" };
        match (self.moments(entry), entry.of) {
            (Some([mean, deviation]), _) => format!("{about}{mean} ({deviation})"),
            _ if self.value.is_empty() && !self.column.is_empty() => {
                if entry.is_approximate { "withheld" } else { "" }.into()
            }
            _ if entry.is_small() => format!("<{MIN_RECORDS}"),
            (_, Some(all)) if all > 0.0 => {
                format!("{about}{} ({:.1}%)", entry.rows, 100.0 * entry.rows / all)
            }
            _ => entry.rows.to_string(),
        }
    }
}

impl CohortTable {
    fn new(site: String, schema: &Schema, strata: Vec<&Stratum>) -> CohortTable {
        let classes = if let Target::Classes(names) = &schema.label.holds { &names[..] } else { &[] };
        let (mut outcomes, mut parts) = (vec!["all rows".to_owned()], vec![strata.clone()]);
        for class in classes {
            let has_it = |stratum: &&Stratum| stratum.outcome.as_ref().is_some_and(|own| is_same(own, class));
            let part: Vec<&Stratum> = strata.iter().copied().filter(has_it).collect();
            if !part.is_empty() {
                outcomes.push(format!("{} = {class}", schema.label.name));
                parts.push(part);
            }
        }
        let line = |column: &str, value: &str, is_date, entry: &dyn Fn(&[&Stratum]) -> Entry| Line {
            column: column.into(),
            value: value.into(),
            is_date,
            entries: parts.iter().map(|part| entry(part)).collect(),
        };
        let rows = |part: &[&Stratum]| Entry {
            rows: part.iter().map(|stratum| stratum.rows as f64).sum(),
            ..Entry::default()
        };
        let mut lines = vec![line("", "", false, &rows)];
        let inputs =
            schema.columns.iter().filter(|column| !matches!(column.holds, Kind::Group | Kind::Ignored)).map(
                |column| {
                    let names = if let Kind::Category(names) = &column.holds { &names[..] } else { &[] };
                    (&column.name, names, column.holds.is_date())
                },
            );
        for (column, names, is_date) in [(&schema.label.name, classes, false)].into_iter().chain(inputs) {
            let mut values: Vec<&str> = names.iter().map(String::as_str).collect();
            let has_numbers = |stratum: &&Stratum| {
                stratum.figures(column).is_none_or(|figures| figures.counts.contains_key(PRESENT))
            };
            match values.is_empty() {
                true if strata.iter().any(has_numbers) => {
                    lines.push(line(column, "", is_date, &|part| Entry::of_moments(part, column)))
                }
                true => values = vec!["0", "1"],
                false => {}
            }
            for value in values.into_iter().chain([MISSING]) {
                let counted = line(column, value, false, &|part| Entry::of_count(part, column, value));
                lines.extend((value != MISSING || counted.entries[0].rows > 0.0).then_some(counted));
            }
        }
        CohortTable { site, outcomes, lines }
    }

    /// Its rows as text: a column, a category or what else the row shows, and an entry for each outcome.
    pub fn rows(&self) -> impl Iterator<Item = Vec<String>> {
        self.lines.iter().map(|line| {
            let head = match (line.column.as_str(), line.value.as_str()) {
                ("", _) => ["Rows", ""],
                (column, "") => [column, "mean (SD)"],
                (column, value) => [column, value],
            };
            head.map(String::from)
                .into_iter()
                .chain(line.entries.iter().map(|entry| line.text(entry)))
                .collect()
        })
    }
}

impl Cohort {
    /// The head of [`Cohort::records`].
    pub const FIELDS: [&str; 9] =
        ["site", "outcome", "column", "value", "rows", "percent", "mean", "deviation", "exact"];

    /// Describes the columns of a schema, from the named summaries of `sites`.
    ///
    /// # Errors
    /// Fails if a summary is of another label, or if none has a description.
    pub fn new(schema: &Schema, sites: &[(String, Summary)]) -> Result<Cohort, String> {
        if let Some((site, other)) =
            sites.iter().find(|(_, summary)| key(&summary.schema.label.name) != key(&schema.label.name))
        {
            return Err(format!(
                "{site} is a summary of {}, and not of {}",
                other.schema.label.name, schema.label.name
            ));
        }
        let described = || sites.iter().filter(|(_, summary)| !summary.cohort.is_empty());
        let all: Vec<&Stratum> = described().flat_map(|(_, summary)| &summary.cohort).collect();
        if all.is_empty() {
            return Err("no summary describes its cohort, because they have noise, too few records, or are from an earlier release".into());
        }
        let each = described().map(|(site, summary)| {
            CohortTable::new(site.trim_end_matches(".toml").into(), schema, summary.cohort.iter().collect())
        });
        let tables = std::iter::once(CohortTable::new("all sites".into(), schema, all)).chain(each).collect();
        let mut notes = vec![format!(
            "The tables cover the rows with a value of {}. A site hides a count of fewer than {MIN_RECORDS} records, and a mean that \
             a few records dominate. A figure with ≈ depends on a hidden one, and takes such a count as {FEW}.",
            schema.label.name
        )];
        notes.extend(sites.iter().filter_map(|(site, summary)| match summary.cohort.first() {
            None => Some(format!("{site} is left out, because its summary has no description.")),
            Some(Stratum { outcome: None, .. }) if matches!(schema.label.holds, Target::Classes(_)) => {
                Some(format!(
                    "{site} counts only under all rows, because it has a rare outcome or over ten of them."
                ))
            }
            Some(_) => None,
        }));
        Ok(Cohort { tables, notes })
    }

    /// One record for each entry of the tables.
    #[must_use]
    pub fn records(&self) -> Vec<[String; 9]> {
        let mut records = Vec::new();
        for (table, line) in
            self.tables.iter().flat_map(|table| table.lines.iter().map(move |line| (table, line)))
        {
            for (outcome, entry) in table.outcomes.iter().zip(&line.entries) {
                let rows = if entry.is_small() { format!("<{MIN_RECORDS}") } else { entry.rows.to_string() };
                let percent = entry
                    .of
                    .filter(|_| !entry.is_small())
                    .map(|all| format!("{:.1}", 100.0 * entry.rows / all));
                let [mean, deviation] = line.moments(entry).unwrap_or_default();
                let [site, outcome, column, value] =
                    [&table.site, outcome, &line.column, &line.value].map(String::clone);
                let exact = if entry.is_approximate { "no" } else { "yes" }.into();
                records.push([
                    site,
                    outcome,
                    column,
                    value,
                    rows,
                    percent.unwrap_or_default(),
                    mean,
                    deviation,
                    exact,
                ]);
            }
        }
        records
    }
}
