//! What a site tells the others about its table before they train, and the schema that all their summaries come to.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Label, Scale, Schema, Target};
use serde::{Deserialize, Serialize};

use crate::bins::add_bins;
use crate::categories::Categories;
use crate::cell::Cell;
use crate::cohort::Stratum;
use crate::describe::{Described, LeftOut, rounded};
use crate::error::some;
use crate::marks::Mark;
use crate::mismatch::is_multiple;
use crate::spelling::key;

/// A site's weight is nearly all if it is above this share of the rows that one other site does not have.
const DOMINANT: f64 = 0.9;
/// A noisy centre or scale is not used if it is this many times the typical site's scale away from that site's.
const IMPLAUSIBLE: f32 = 10.0;

/// The summary of one site's table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Summary {
    /// The number of rows.
    pub rows: u64,
    /// Whether the scales and the lists of categories have noise.
    pub noise: bool,
    /// The columns that this site could not describe, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub left_out: BTreeMap<String, String>,
    /// The quantiles of the numeric columns.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quantiles: BTreeMap<String, Vec<f32>>,
    /// The columns. Unlike a session's, one may have a single category or class, or a spread of zero.
    pub schema: Schema,
    /// The description of the rows, unless the summary has noise.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cohort: Vec<Stratum>,
}

impl Summary {
    /// The summary of a table. One with `noise` has no description.
    #[must_use]
    pub fn new(
        Described { schema, rows, left_out, quantiles, mut cohort }: Described,
        noise: bool,
    ) -> Summary {
        cohort.retain(|_| !noise);
        // The few rows without a label would be a small cell.
        let rows = cohort.iter().map(|stratum| stratum.rows).reduce(u64::saturating_add).unwrap_or(rows);
        let left_out = left_out.into_iter().map(|LeftOut { name, reason }| (name, reason)).collect();
        Summary { rows, noise, left_out, quantiles, schema, cohort }
    }
}

/// A summary with the name by which messages call its site.
type Site = (String, Summary);

/// What one site says about a column.
struct Part<'a, T> {
    site: &'a str,
    rows: u64,
    noise: bool,
    holds: T,
}

/// The schema of all sites, and a line for each way in which they differ.
///
/// # Errors
/// Fails if there is no summary, if the sites do not agree on the label or the group column, if no valid schema remains,
/// or if a column is plainly in two units, unless it `accepts_values`.
pub fn merge(sites: &[(String, Summary)], accepts_values: bool) -> Result<(Schema, Vec<String>), String> {
    let (_, first) = sites.first().ok_or("there is no summary")?;
    let (mut merger, mut names) =
        (Merger { sites, accepts_values, lines: Vec::new() }, Vec::<&String>::new());
    let label = merger.label(&first.schema.label.name)?;
    let described = sites.iter().flat_map(|(_, summary)| &summary.schema.columns).map(|column| &column.name);
    for new in described.chain(sites.iter().flat_map(|(_, summary)| summary.left_out.keys())) {
        names.extend(names.iter().all(|name| key(name) != key(new)).then_some(new));
    }
    let mut columns = Vec::new();
    for name in names {
        columns.extend(merger.column(name)?.map(|holds| Column { name: name.clone(), holds }));
    }
    let is_unanimous = sites.iter().all(|(_, summary)| summary.schema.gaps == first.schema.gaps);
    let gaps = if is_unanimous { first.schema.gaps } else { Gaps::Filled };
    let mut schema = Schema { label, gaps, columns, balanced: false };
    if schema.inputs() == 0 {
        return Err(format!("the sites have no column in common. {}", merger.lines.join(". ")));
    }
    // Every further input takes its share of the noise.
    if sites.iter().all(|(_, summary)| !summary.noise) {
        add_bins(&mut schema, merger.rows(), |name| merger.points(name));
    }
    merger.weigh();
    schema.check().map_err(|error| error.to_string())?;
    Ok((schema, merger.lines))
}

struct Merger<'a> {
    sites: &'a [Site],
    accepts_values: bool,
    lines: Vec<String>,
}

fn names_of<T>(parts: &[Part<'_, T>], keep: impl Fn(&T) -> bool) -> String {
    let kept = parts.iter().filter(|part| keep(&part.holds));
    some(&kept.map(|part| part.site.to_owned()).collect::<Vec<_>>())
}

/// The parts of which `read` makes something, or nothing unless it does so for all.
fn all<'a, T, U>(parts: &[Part<'a, T>], read: impl Fn(&T) -> Option<U>) -> Option<Vec<Part<'a, U>>> {
    parts
        .iter()
        .map(|part| {
            Some(Part { site: part.site, rows: part.rows, noise: part.noise, holds: read(&part.holds)? })
        })
        .collect()
}

impl<'a> Merger<'a> {
    fn rows(&self) -> u64 {
        self.sites.iter().fold(0, |rows, (_, summary)| summary.rows.saturating_add(rows))
    }

    fn parts<T>(&self, read: impl Fn(&'a Summary) -> Option<T>) -> Vec<Part<'a, T>> {
        let part = |(site, summary): &'a Site| {
            Some(Part { site, rows: summary.rows.max(1), noise: summary.noise, holds: read(summary)? })
        };
        self.sites.iter().filter_map(part).collect()
    }

    fn label(&mut self, name: &str) -> Result<Label, String> {
        let parts = self.parts(|summary| Some(&summary.schema.label));
        if let Some(other) = parts.iter().find(|part| key(&part.holds.name) != key(name)) {
            return Err(format!(
                "the label is {name} in {} and {} in {}; summarize with --label, and with --rename if only the names differ",
                parts[0].site, other.holds.name, other.site
            ));
        }
        if self.sites.iter().any(|(_, summary)| summary.schema.time_column().is_some()) {
            let outcome = |summary: &Summary| {
                (
                    summary.schema.time_column().map(|(time, _)| key(&time.name)),
                    summary.schema.label.holds.clone(),
                )
            };
            return match self.sites.iter().find(|(_, summary)| outcome(summary) != outcome(&self.sites[0].1))
            {
                None => Ok(parts[0].holds.clone()),
                Some((site, _)) => Err(format!(
                    "{} and {site} differ in their time or event. Summarize with the same --time and --event {name}=VALUE at every site, and \
                     with --rename or --map where a site has another name or code",
                    parts[0].site
                )),
            };
        }
        let classes =
            all(&parts, |label| if let Target::Classes(names) = &label.holds { Some(names) } else { None });
        let scales =
            all(&parts, |label| if let Target::Value(scale) = label.holds { Some(scale) } else { None });
        let holds = match (classes, scales) {
            (Some(classes), _) => Target::Classes(self.classes(name, &classes)?),
            (_, Some(scales)) => Target::Value(self.scale(name, &scales, false)?),
            _ => {
                let sites = names_of(&parts, |label| matches!(label.holds, Target::Classes(_)));
                return Err(format!(
                    "the label {name} holds classes in {sites}, and measurements elsewhere; check how it is coded, or summarize \
                     with --regression at every site"
                ));
            }
        };
        Ok(Label { name: name.into(), holds })
    }

    /// The classes of the label. A small site's `(other)` is no class if it stands for those that other sites name.
    fn classes(&mut self, name: &str, parts: &[Part<'_, &Vec<String>>]) -> Result<Vec<String>, String> {
        let named = |classes: &[String]| -> Vec<String> {
            classes.iter().filter(|class| *class != Schema::OTHER).cloned().collect()
        };
        let mut classes = self.words(name, parts, Schema::MAX_WORDS)?;
        let (all, lists) =
            (named(&classes).len(), parts.iter().map(|part| named(part.holds)).collect::<Vec<_>>());
        let longest = lists.iter().map(Vec::len).max().unwrap_or(0);
        let has_only = |numbers: bool| {
            lists.iter().any(|list| {
                !list.is_empty() && list.iter().all(|class| Cell::Text(class).is_value() == numbers)
            })
        };
        if all > longest && (longest == 2 || has_only(true) && has_only(false)) {
            let each: Vec<String> =
                parts.iter().map(|part| format!("{} in {}", some(part.holds), part.site)).collect();
            return Err(format!(
                "the label {name} seems to be coded in two ways: {}. Summarize and join with --map {name}:OWN=VALUE for each value that \
                 differs. If these are {all} classes, let one site name them all with `summarize --classes`",
                each.join("; ")
            ));
        }
        let has_more = parts.iter().any(|part| part.holds.len() > all);
        if !has_more && all >= 2 && (all == 2 || all == longest) {
            classes.truncate(all);
        } else if classes.len() > all {
            self.lines.push(format!(
                "{name}: classes that no site names are learned as {}; `summarize --classes` names them",
                Schema::OTHER
            ));
        }
        Ok(classes)
    }

    fn column(&mut self, name: &str) -> Result<Option<Kind>, String> {
        let is_it = |other: &String| key(other) == key(name);
        let kind = |summary: &'a Summary| {
            summary.schema.columns.iter().find(|column| is_it(&column.name)).map(|column| &column.holds)
        };
        let reason =
            |summary: &'a Summary| summary.left_out.iter().find(|(other, _)| is_it(other)).map(|out| out.1);
        let (parts, left_out) = (self.parts(kind), self.parts(reason));
        if parts.iter().any(|part| *part.holds == Kind::Group) {
            let others =
                names_of(&self.parts(|summary| Some(kind(summary))), |kind| *kind != Some(&Kind::Group));
            return match others.is_empty() {
                true => Ok(Some(Kind::Group)),
                false => Err(format!(
                    "{name} is the group column, but not in {others}; summarize with --group {name} at every site, and with \
                     --rename where it has another name"
                )),
            };
        }
        if let ([], [first, ..]) = (&parts[..], &left_out[..]) {
            self.lines.push(format!("{name} is left out, because no site describes it: {}", first.holds));
            return Ok(None);
        }
        let absent =
            self.parts(|summary| (kind(summary).is_none() && reason(summary).is_none()).then_some(()));
        if !absent.is_empty() {
            let sites = names_of(&absent, |()| true);
            self.lines.push(format!(
                "{name} is left out, because {sites} has no such column; --rename maps another name"
            ));
            return Ok(None);
        }
        for Part { site, holds: reason, .. } in left_out {
            self.lines.push(format!("{name} is not described in {site}: {reason}"));
        }
        if let Some(scales) =
            all(&parts, |kind| if let Kind::Time(scale) = kind { Some(*scale) } else { None })
        {
            return Ok(Some(Kind::Time(self.scale(name, &scales, false)?)));
        }
        let is_date = parts[0].holds.is_date();
        let words = all(&parts, |kind| if let Kind::Category(words) = kind { Some(words) } else { None });
        Ok(match (words, all(&parts, |kind| kind.scale().filter(|_| kind.is_date() == is_date))) {
            (Some(words), _) => {
                let listed: Vec<usize> = words.iter().map(|part| part.holds.len()).collect();
                let words = self.words(name, &words, Schema::MAX_CATEGORIES)?;
                if listed.iter().all(|own| *own > 1 && 2 * own <= words.len()) {
                    self.lines.push(format!(
                        "{name} may be coded in two ways; --map {name}:OWN=VALUE gives a value another name"
                    ));
                }
                self.lines.extend(
                    (words.len() < 2).then(|| format!("{name} is left out, because it has one value")),
                );
                (words.len() >= 2).then_some(Kind::Category(words))
            }
            (_, Some(scales)) => {
                let scale = self.scale(name, &scales, is_date)?;
                Some(if is_date { Kind::Date(scale) } else { Kind::Number(scale) })
            }
            _ if parts.iter().all(|part| *part.holds == Kind::Ignored) => Some(Kind::Ignored),
            _ => {
                let sites = names_of(&parts, |kind| kind.scale().is_some() && !kind.is_date());
                self.lines.push(format!(
                    "{name} is left out, because its type differs between the sites (numbers in: {sites}); summarize with \
                     --categorical or --numeric at every site"
                ));
                None
            }
        })
    }

    /// The union of the sites' categories.  It fails if they are more than `most`.
    fn words(
        &mut self,
        name: &str,
        parts: &[Part<'_, &Vec<String>>],
        most: usize,
    ) -> Result<Vec<String>, String> {
        let mut found: BTreeMap<String, (&String, Vec<&str>)> = BTreeMap::new();
        let listed = parts.iter().flat_map(|part| part.holds.iter().map(|word| (part.site, word)));
        for (site, word) in listed.filter(|(_, word)| *word != Schema::OTHER) {
            found.entry(Mark::PLAIN.code(&Cell::Text(word)).0).or_insert((word, Vec::new())).1.push(site);
        }
        let found: Vec<(&String, Vec<&str>)> = found.into_values().collect();
        for part in parts.iter().filter(|_| parts.len() > 1) {
            let own =
                found.iter().filter(|(_, sites)| *sites == [part.site]).map(|(word, _)| (*word).clone());
            let own: Vec<String> = own.collect();
            self.lines.extend(
                (!own.is_empty()).then(|| format!("{name}: only {} lists {}", part.site, some(&own))),
            );
        }
        if found.len() >= most {
            return Err(format!(
                "{name} has {} values at all sites, but the limit is {}; join similar ones, or summarize with --ignore",
                found.len(),
                most - 1
            ));
        }
        let has_other = parts.iter().any(|part| Categories::new(part.holds).other.is_some());
        Ok(found
            .into_iter()
            .map(|(word, _)| word.clone())
            .chain(has_other.then(|| Schema::OTHER.into()))
            .collect())
    }

    /// Leaves out noisy statistics that are far from those of the site with the median scale, by rows.
    fn plausible<'p>(&mut self, name: &str, parts: &'p [Part<'p, Scale>]) -> Vec<&'p Part<'p, Scale>> {
        let mut varied: Vec<_> = parts.iter().filter(|part| part.holds.spread > 0.0).collect();
        varied.sort_by(|a, b| a.holds.spread.total_cmp(&b.holds.spread));
        let mut rest = varied.iter().map(|part| part.rows as f64).sum::<f64>() / 2.0;
        let typical = varied.into_iter().find(|part| {
            rest -= part.rows as f64;
            rest <= 0.0
        });
        let Some(Part { site: typical_site, holds: typical, .. }) = typical else {
            return parts.iter().collect();
        };
        let (far, near): (Vec<_>, Vec<_>) = parts.iter().partition(|Part { noise, holds, .. }| {
            *noise && holds.spread.max((holds.middle - typical.middle).abs()) > IMPLAUSIBLE * typical.spread
        });
        self.lines.extend(far.iter().map(|Part { site, .. }| {
            format!("{name} in {site} is far from {name} in {typical_site}, so its scale is not used. Unless that site has few values, check its unit")
        }));
        near
    }

    /// The centre and the scale of the pooled rows.
    fn scale(&mut self, name: &str, parts: &[Part<'_, Scale>], is_date: bool) -> Result<Scale, String> {
        let parts = self.plausible(name, parts);
        let rows: f64 = parts.iter().map(|part| part.rows as f64).sum();
        let mean = |of: &dyn Fn(f64, f64) -> f64| {
            let term = |part: &&Part<'_, Scale>| {
                part.rows as f64 * of(part.holds.middle.into(), part.holds.spread.into())
            };
            parts.iter().map(term).sum::<f64>() / rows
        };
        let middle = mean(&|middle, _| middle);
        let spread = mean(&|own, spread| spread * spread + (own - middle) * (own - middle)).sqrt();
        let is_unlike = |a: Scale, b: Scale| {
            (a.middle - b.middle).abs() > 1.75 * (a.spread + b.spread) || a.spread > 10.0 * b.spread
        };
        let varied = || parts.iter().filter(|part| part.holds.spread > 0.0);
        let text = |value: f32| if is_date { Cell::Date(value.into()).to_text() } else { value.to_string() };
        let pairs = || varied().flat_map(|one| varied().map(move |other| (one, other)));
        let is_exact = |part: &Part<'_, Scale>| !part.noise && !is_date && !self.accepts_values;
        let plain = pairs()
            .find(|(one, other)| is_exact(one) && is_exact(other) && is_multiple(one.holds, other.holds));
        if let Some((one, other)) =
            plain.or_else(|| pairs().find(|(one, other)| is_unlike(one.holds, other.holds)))
        {
            let [one, other] = [one, other]
                .map(|part| format!("{} ± {} in {}", text(part.holds.middle), part.holds.spread, part.site));
            let line = format!("{name} is {one}, and {other}; check its unit");
            if plain.is_some() {
                return Err(format!("{line}. To use the values as they are, give --accept-values"));
            }
            self.lines.push(line);
        }
        for part in parts.iter().filter(|part| part.holds.spread == 0.0 && spread > 0.0) {
            self.lines.push(format!(
                "{name} is {} in all or nearly all rows of {}",
                text(part.holds.middle),
                part.site
            ));
        }
        // Sites at which a sparse column is constant must not lower its scale.
        let least = varied().map(|part| part.holds.spread).reduce(f32::min).unwrap_or(0.0);
        Ok(rounded(middle, spread.max(least.into())))
    }

    /// The quantiles of a column at all sites, each with the number of rows that it stands for.
    fn points(&self, name: &str) -> Vec<(f32, f64)> {
        let parts = self
            .parts(|summary| Some(summary.quantiles.iter().find(|(other, _)| key(other) == key(name))?.1));
        let weighted = |part: &Part<'_, &'a Vec<f32>>| {
            let weight = part.rows as f64 / part.holds.len() as f64;
            part.holds.iter().map(move |value| (*value, weight))
        };
        parts.iter().flat_map(weighted).collect()
    }

    /// Warns if the second largest site can subtract its own update from a sum, and is left with little but the largest site's.
    fn weigh(&mut self) {
        let mut sites = self.parts(|_| Some(()));
        sites.sort_by_key(|site| std::cmp::Reverse(site.rows));
        let [largest, second, ..] = &sites[..] else { return };
        let share = largest.rows as f64 / self.rows().saturating_sub(second.rows).max(largest.rows) as f64;
        if share > DOMINANT {
            self.lines.push(format!(
                "{} has {:.1}% of the rows outside of {}, so secure aggregation would hide little of its updates from that site{}",
                largest.site,
                100.0 * share,
                second.site,
                if sites.len() > 2 { "; `new --equal-weights` hides more" } else { "" }
            ));
        }
    }
}
