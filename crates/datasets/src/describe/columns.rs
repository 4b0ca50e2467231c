//! Decides what each column other than the label becomes: numbers, dates, categories, or nothing.

use std::cmp::Reverse;

use driftless_protocol::agreed::manifest::{Kind, Schema};

use super::codes::{Code, Codes};
use super::{Roles, Table, names};
use crate::disclosure::MIN_RECORDS;
use crate::error::{CellError, TableError, count};
use crate::marks::EXACT_INTEGERS;
use crate::survey::Column;

/// A shared table lists all values of a column that has at most this many.
const FEW: usize = 64;
/// Otherwise it lists those that have this many rows.
const FREQUENT: u64 = 5;
/// The most different numbers of a column that also holds words, such as 0, 1, 2 and 3+.
const GRADES: usize = 16;
/// A column that is named like an identifier and has at most this many values is a category, such as a ward.
pub(super) const KINDS: usize = 20;

/// What becomes of a column.
pub(super) struct Verdict {
    /// Its type, or the reason to leave it out.
    pub holds: Result<Kind, String>,
    pub advice: Option<String>,
}

impl Verdict {
    fn keep(kind: Kind) -> Verdict {
        Verdict { holds: Ok(kind), advice: None }
    }

    fn leave_out(reason: impl Into<String>) -> Verdict {
        Verdict { holds: Err(reason.into()), advice: None }
    }
}

/// Reads limits such as `> 89` as numbers, where a column has no other words and too many values to be grades. Returns notes.
pub(super) fn accept_limits(columns: &mut [Column], names: &[String], roles: &Roles) -> Vec<String> {
    let mut notes = Vec::new();
    for (at, column) in columns
        .iter_mut()
        .enumerate()
        .filter(|(_, column)| column.limits > 0 && column.limits == column.others)
    {
        let are_many = column.few.as_ref().is_none_or(|few| few.len() > GRADES);
        if column.dates.count == 0 && (are_many || roles.numeric.contains(&at)) {
            let (rows, first) = (count(column.limits, "row"), column.odd.take().unwrap_or_default().1);
            notes.push(format!(
                "note: {} is a limit such as {first:?} in {rows}, which counts as that number",
                names[at]
            ));
            column.accept_limits();
        }
    }
    notes
}

impl Table<'_> {
    /// The verdict on each column but the label, with its index.
    pub(super) fn verdicts(&self, label: usize) -> Result<Vec<(usize, Verdict)>, TableError> {
        (0..self.columns.len()).filter(|at| *at != label).map(|at| Ok((at, self.verdict(at)?))).collect()
    }

    fn numbers(&self, at: usize) -> Verdict {
        Verdict::keep(Kind::Number(self.scale_by(self.options.scaling, &self.moments[at])))
    }

    fn verdict(&self, at: usize) -> Result<Verdict, TableError> {
        let (column, name) = (&self.columns[at], &self.sheet.names()[at]);
        let (numbers, dates) = (column.numbers.count, column.dates.count);
        let is_numeric = self.roles.numeric.contains(&at);
        let verdict = match numbers == column.filled {
            _ if self.roles.ignored.contains(&at) => Verdict::leave_out("it is named by --ignore"),
            _ if self.roles.group == Some(at) => Verdict::keep(Kind::Group),
            _ if self.roles.time == Some(at) => Verdict::keep(self.time(at)?),
            _ if self.roles.categorical.contains(&at) => self.categories(at, &self.codes(at)),
            _ if column.filled == 0 => Verdict::leave_out(self.sheet.why_empty()),
            true if is_numeric || column.has_fractions && !names::is_code(name) => self.numbers(at),
            true if self.sheet.has_header()
                && column.counts
                && numbers >= 10
                && column.first_missing.is_none() =>
            {
                Verdict::leave_out("it is a row counter")
            }
            true if self.options.keeps_all_numbers() => self.numbers(at),
            true if names::is_code(name) => self.categories(at, &self.codes(at)),
            true => {
                let is_varied = column.few.as_ref().is_none_or(|few| 10 * few.len() as u64 >= 9 * numbers);
                match is_varied
                    || column.numbers.most >= EXACT_INTEGERS
                    || names::is_personal(name)
                    || names::is_identifier(name)
                {
                    true => self.integers(at, &self.codes(at)),
                    false => self.numbers(at),
                }
            }
            false if dates == column.filled && !is_numeric => {
                Verdict::keep(Kind::Date(self.scale(&self.moments[at])))
            }
            false if !is_numeric && (numbers + dates == 0 || self.mixes_codes(at)) => {
                self.categories(at, &self.codes(at))
            }
            false => {
                let (line, text) = column.odd.clone().unwrap_or_default();
                let error = match dates > numbers {
                    true => CellError::Date { column: name.clone(), text },
                    false => CellError::Mixed { column: name.clone(), text },
                };
                return Err(self.cell(line, error));
            }
        };
        Ok(verdict)
    }

    /// Whether a column with both numbers and words holds codes, and not measurements with typos or remarks.
    fn mixes_codes(&self, at: usize) -> bool {
        let column = &self.columns[at];
        // A word that occurs only once is a typo.
        let words = column.words.as_ref().filter(|words| words.values().all(|rows| *rows > 1));
        let grades =
            column.few.as_ref().zip(words).is_some_and(|(few, words)| few.len() + words.len() <= GRADES);
        let codes = column.others >= 3
            && 50 * column.others >= column.filled
            && 2 * column.code_like >= column.others;
        let text = 10 * column.wordy >= 9 * column.filled;
        let name = &self.sheet.names()[at];
        text || names::is_code(name)
            || names::is_personal(name)
            || (column.dates.count == 0 && (grades || codes))
    }

    fn integers(&self, at: usize, codes: &Codes) -> Verdict {
        let (column, name) = (&self.columns[at], &self.sheet.names()[at]);
        if let Some(verdict) = self.identifier(at, codes, "--numeric") {
            return verdict;
        }
        let would_merge = column.few.as_ref().is_some_and(|few| few.len() < codes.distinct());
        if codes.repeat() && (would_merge || names::is_identifier(name)) {
            return self.categories(at, codes);
        }
        let is_unique = codes.rows >= 20 && codes.sorted().iter().all(|code| code.rows == 1);
        // Measurements are spread more thinly than serial numbers, and vary more than phone or account numbers.
        let (least, most) = (column.numbers.least, column.numbers.most);
        let is_serial = most - least < 1.5 * codes.rows as f32 && codes.rows >= 50;
        if is_unique && self.sheet.has_header() && (is_serial || (least >= 1e7 && most < 10.0 * least)) {
            return Verdict::leave_out(
                "every row has a different integer, as identifiers do; --numeric keeps it",
            );
        }
        let advice = (is_unique && codes.rows >= 50).then(|| {
            format!("warning: {name} has a different integer in every row. If it is an identifier, leave it out with --ignore")
        });
        Verdict { advice, ..self.numbers(at) }
    }

    /// Leaves a column out if it identifies people or rows. `flag` would keep it.
    fn identifier(&self, at: usize, codes: &Codes, flag: &str) -> Option<Verdict> {
        let (name, distinct) = (&self.sheet.names()[at], codes.distinct());
        let personal_values =
            || codes.sorted().iter().filter(|code| names::looks_personal(code.name())).count();
        let reason = if distinct > 2 && names::is_personal(name) {
            "its name says that it identifies people"
        } else if names::is_identifier(name)
            && !names::is_code(name)
            && (distinct > KINDS || (distinct > 2 && !codes.repeat()))
        {
            "its name says that it is an identifier"
        } else if self.options.private && distinct >= 8 && 10 * personal_values() >= 9 * distinct {
            "its values look like people's names"
        } else {
            return None;
        };
        Some(Verdict {
            advice: self.suggest_group(at, codes),
            ..Verdict::leave_out(format!("{reason}; {flag} keeps it"))
        })
    }

    fn suggest_group(&self, at: usize, codes: &Codes) -> Option<String> {
        let (name, distinct, rows) = (&self.sheet.names()[at], codes.distinct(), codes.rows);
        (self.roles.group.is_none() && self.options.group.is_none() && distinct >= 5 && codes.repeat() && 10 * rows >= 9 * self.rows).then(|| {
            format!(
                "warning: {name} has {distinct} values in {rows} rows. If rows with the same value belong to one subject, name it \
                 with --group, or validation will look better than the model is on new subjects"
            )
        })
    }

    fn categories(&self, at: usize, codes: &Codes) -> Verdict {
        let is_named = self.roles.categorical.contains(&at);
        let may_be_left_out = !is_named && (self.options.private || !self.options.keeps_all_numbers());
        if let Some(verdict) = self.identifier(at, codes, "--categorical").filter(|_| may_be_left_out) {
            return verdict;
        }
        let are_few = codes.distinct() <= FEW && (is_named || 2 * codes.distinct() as u64 <= codes.rows);
        let (fewest, is_listed): (u64, fn(&Code) -> bool) = match self.options.private {
            true => (MIN_RECORDS as u64, |code| !code.is_rare()),
            false if are_few => (1, |_| true),
            false => (FREQUENT, |code| code.rows >= FREQUENT),
        };
        let mut listed: Vec<(usize, &Code)> = codes
            .sorted()
            .into_iter()
            .filter(|code| is_listed(code) && code.name() != Schema::OTHER)
            .enumerate()
            .collect();
        listed.sort_by_key(|(_, code)| Reverse(code.rows));
        listed.truncate(Schema::MAX_CATEGORIES - 1);
        listed.sort_by_key(|(position, _)| *position);
        let covered: u64 = listed.iter().map(|(_, code)| code.rows).sum();
        let mut names: Vec<String> = listed.iter().map(|(_, code)| code.name().to_owned()).collect();
        names.extend((covered < codes.rows).then(|| Schema::OTHER.to_owned()));
        match names.len() {
            0 => Verdict::leave_out(self.sheet.why_empty()),
            1 if covered > 0 && self.options.is_summary => Verdict::keep(Kind::Category(names)),
            1 if covered > 0 => Verdict::leave_out("it is the same in all rows"),
            many if many > 1 && (is_named || 10 * covered >= codes.rows) => {
                Verdict::keep(Kind::Category(names))
            }
            _ if let Some(unit) = codes.sorted().first().and_then(|code| names::unit(code.name()))
                && codes.sorted().iter().all(|code| names::unit(code.name()).is_some()) =>
            {
                Verdict::leave_out(format!(
                    "its numbers are written with a unit, such as {unit:?}; remove that from the cells to use them"
                ))
            }
            _ => {
                let unit = self.unit();
                let why = if self.options.private {
                    " and could identify people; --schema can list them"
                } else {
                    ""
                };
                let reason = format!("nearly all of its values occur in fewer than {fewest} {unit}{why}");
                Verdict { advice: self.suggest_group(at, codes), ..Verdict::leave_out(reason) }
            }
        }
    }
}
