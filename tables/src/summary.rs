//! What a site tells the others about its table before they train, and the schema that all their summaries come to.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::{Column, Gaps, Kind, Label, Scale, Schema, Target};
use serde::{Deserialize, Serialize};

use crate::bins::add_bins;
use crate::categories::Categories;
use crate::cell::Cell;
use crate::describe::{LISTED, rounded};
use crate::error::some;
use crate::marks::Mark;
use crate::spelling::key;

/// A site's weight is nearly all if it is above this share of the rows that one other site does not have.
const DOMINANT: f64 = 0.9;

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
}

/// A summary with the name by which messages call its site.
type Site = (String, Summary);

/// What one site says about a column.
struct Part<'a, T> {
    site: &'a str,
    rows: u64,
    holds: T,
}

/// The schema of all sites, and a line for each way in which they differ.
///
/// # Errors
/// Fails if there is no summary, if the sites do not agree on the label or the group column, or if no valid schema remains.
pub fn merge(sites: &[(String, Summary)]) -> Result<(Schema, Vec<String>), String> {
    let (_, first) = sites.first().ok_or("there is no summary")?;
    let (mut merger, mut names) = (Merger { sites, lines: Vec::new() }, Vec::<&String>::new());
    let label = merger.label(&first.schema.label.name)?;
    for column in sites.iter().flat_map(|(_, summary)| &summary.schema.columns) {
        names.extend(names.iter().all(|name| key(name) != key(&column.name)).then_some(&column.name));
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
        .map(|part| Some(Part { site: part.site, rows: part.rows, holds: read(&part.holds)? }))
        .collect()
}

impl<'a> Merger<'a> {
    fn rows(&self) -> u64 {
        self.sites.iter().fold(0, |rows, (_, summary)| summary.rows.saturating_add(rows))
    }

    fn parts<T>(&self, read: impl Fn(&'a Summary) -> Option<T>) -> Vec<Part<'a, T>> {
        let part =
            |(site, summary): &'a Site| Some(Part { site, rows: summary.rows.max(1), holds: read(summary)? });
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
        let classes =
            all(&parts, |label| if let Target::Classes(names) = &label.holds { Some(names) } else { None });
        let scales =
            all(&parts, |label| if let Target::Value(scale) = label.holds { Some(scale) } else { None });
        let holds = match (classes, scales) {
            (Some(classes), _) => Target::Classes(self.words(name, &classes, Schema::MAX_WORDS)),
            (_, Some(scales)) => Target::Value(self.scale(name, &scales, false)),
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
        let is_date = parts[0].holds.is_date();
        let words = all(&parts, |kind| if let Kind::Category(words) = kind { Some(words) } else { None });
        Ok(match (words, all(&parts, |kind| kind.scale().filter(|_| kind.is_date() == is_date))) {
            (Some(words), _) => {
                let words = self.words(name, &words, LISTED);
                self.lines.extend(
                    (words.len() < 2).then(|| format!("{name} is left out, because it has one value")),
                );
                (words.len() >= 2).then_some(Kind::Category(words))
            }
            (_, Some(scales)) => {
                let scale = self.scale(name, &scales, is_date);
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

    /// The union of the sites' categories. Of more than `most`, those that most sites have are listed.
    fn words(&mut self, name: &str, parts: &[Part<'_, &Vec<String>>], most: usize) -> Vec<String> {
        let mut found: BTreeMap<String, (&String, Vec<&str>)> = BTreeMap::new();
        let listed = parts.iter().flat_map(|part| part.holds.iter().map(|word| (part.site, word)));
        for (site, word) in listed.filter(|(_, word)| *word != Schema::OTHER) {
            found.entry(Mark::PLAIN.code(&Cell::Text(word)).0).or_insert((word, Vec::new())).1.push(site);
        }
        let mut found: Vec<(&String, Vec<&str>)> = found.into_values().collect();
        for part in parts.iter().filter(|_| parts.len() > 1) {
            let own =
                found.iter().filter(|(_, sites)| *sites == [part.site]).map(|(word, _)| (*word).clone());
            let own: Vec<String> = own.collect();
            self.lines.extend(
                (!own.is_empty()).then(|| format!("{name}: only {} lists {}", part.site, some(&own))),
            );
        }
        let has_other =
            found.len() >= most || parts.iter().any(|part| Categories::new(part.holds).other.is_some());
        if found.len() >= most {
            found.sort_by_key(|(_, sites)| std::cmp::Reverse(sites.len()));
            found.truncate(most - 1);
        }
        found
            .into_iter()
            .map(|(word, _)| word.clone())
            .chain(has_other.then(|| Schema::OTHER.into()))
            .collect()
    }

    /// The mean and the standard deviation of the pooled rows.
    fn scale(&mut self, name: &str, parts: &[Part<'_, Scale>], is_date: bool) -> Scale {
        let rows: f64 = parts.iter().map(|part| part.rows as f64).sum();
        let mean = |of: &dyn Fn(f64, f64) -> f64| {
            let term = |part: &Part<'_, Scale>| {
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
        let mut pairs = varied().flat_map(|one| varied().map(move |other| (one, other)));
        if let Some((one, other)) = pairs.find(|(one, other)| is_unlike(one.holds, other.holds)) {
            let [one, other] = [one, other]
                .map(|part| format!("{} ± {} in {}", text(part.holds.middle), part.holds.spread, part.site));
            self.lines.push(format!("{name} is {one}, and {other}; check its unit"));
        }
        for part in parts.iter().filter(|part| part.holds.spread == 0.0 && spread > 0.0) {
            self.lines.push(format!("{name} is {} in every row of {}", text(part.holds.middle), part.site));
        }
        rounded(middle, spread)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn site(name: &str, rows: u64, columns: &[(&str, Kind)]) -> Site {
        let columns =
            columns.iter().map(|(name, holds)| Column { name: (*name).into(), holds: holds.clone() });
        let label =
            Label { name: "y".into(), holds: Target::Classes(vec!["ill".into(), format!("well at {name}")]) };
        let schema = Schema { label, gaps: Gaps::Filled, columns: columns.collect(), balanced: false };
        (
            name.into(),
            Summary { rows, noise: false, left_out: BTreeMap::new(), quantiles: BTreeMap::new(), schema },
        )
    }

    fn number(middle: f32, spread: f32) -> Kind {
        Kind::Number(Scale { middle, spread })
    }

    fn words(words: &[&str]) -> Kind {
        Kind::Category(words.iter().map(|word| (*word).into()).collect())
    }

    #[test]
    fn scales_are_pooled_categories_are_joined_and_differences_are_named() {
        let a = [
            ("age", number(40.0, 30.0)),
            ("ward", words(&["north"])),
            ("zip", number(1.0, 1.0)),
            ("bmi", number(25.0, 4.0)),
        ];
        let b =
            [("Age", number(120.0, 30.0)), ("ward", words(&["North", "south"])), ("zip", words(&["a", "b"]))];
        let (schema, lines) = merge(&[site("a", 100, &a), site("b", 100, &b)]).unwrap();
        // The variance is that within the sites plus that between them: 30^2 + 40^2.
        let columns: Vec<_> =
            schema.columns.iter().map(|column| (column.name.as_str(), column.holds.clone())).collect();
        assert_eq!(columns, [("age", number(80.0, 50.0)), ("ward", words(&["north", "south"]))]);
        assert_eq!(schema.outputs(), 3);
        for expected in [
            "ward: only b lists south",
            "zip is left out, because its type",
            "bmi is left out, because b has no",
        ] {
            assert!(lines.iter().any(|line| line.starts_with(expected)), "{expected}: {lines:?}");
        }
    }

    #[test]
    fn another_unit_a_dominant_site_and_a_missing_group_column_are_reported() {
        let weight =
            |name, rows, factor: f32| site(name, rows, &[("weight", number(75.0 * factor, 15.0 * factor))]);
        let (_, lines) =
            merge(&[weight("a", 1000, 1.0), weight("b", 10_000, 2.2), weight("c", 50, 1.0)]).unwrap();
        assert!(
            lines.contains(&"weight is 75 ± 15 in a, and 165 ± 33 in b; check its unit".into()),
            "{lines:?}"
        );
        assert!(
            lines.iter().any(|line| line.starts_with("b has 99.5% of the rows outside of a")),
            "{lines:?}"
        );
        let grouped = site("b", 10, &[("weight", number(1.0, 1.0)), ("patient", Kind::Group)]);
        assert!(
            merge(&[weight("a", 10, 1.0), grouped]).unwrap_err().contains("not in a; summarize with --group")
        );
    }
}
