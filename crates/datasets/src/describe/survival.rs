//! Survival data: the classes of an event, and the refusal of a table that has a follow-up time without saying so.

use driftless_protocol::agreed::manifest::{Kind, Schema, Target};

use super::Table;
use super::names::words;
use crate::error::{TableError, some};
use crate::spelling::key;

/// The usual values of a censored row and of an event.
const CODINGS: [[&str; 2]; 8] = [
    ["0", "1"],
    ["no", "yes"],
    ["false", "true"],
    ["alive", "dead"],
    ["living", "deceased"],
    ["censored", "event"],
    ["censored", "dead"],
    ["0:living", "1:deceased"],
];
const EVENTS: [&str; 13] = [
    "event", "death", "dead", "died", "deceased", "status", "fustat", "os", "pfs", "dfs", "rfs", "relapse",
    "recur",
];
/// The first words of a name say that it is a length of time, and the others that it is that of a follow-up.
const LENGTHS: [&str; 11] =
    ["time", "duration", "days", "weeks", "months", "years", "survival", "followup", "fu", "tte", "aval"];
const FOLLOW_UP: [&str; 10] =
    ["follow", "up", "to", "last", "overall", "surv", "of", "in", "until", "contact"];

fn is_censoring(name: &str) -> bool {
    words(name).last().is_some_and(|last| ["cens", "censor", "censored", "cnsr"].contains(&last.as_str()))
}

fn is_event(name: &str) -> bool {
    is_censoring(name) || words(name).last().is_some_and(|last| EVENTS.contains(&last.as_str()))
}

/// Whether the name is that of the time until `event`, as `dtime`, `fu_days` and `OS.time` are.
fn is_time(name: &str, event: &str) -> bool {
    let (own, event) = (words(name), words(event));
    // A prefix of up to four letters is an abbreviation.
    let is_length = |word: &String| {
        LENGTHS.contains(&word.as_str()) || word.strip_suffix("time").is_some_and(|rest| rest.len() <= 4)
    };
    let fits = |word: &String| {
        is_length(word) || FOLLOW_UP.contains(&word.as_str()) || is_event(word) || event.contains(word)
    };
    own.iter().any(is_length) && own.iter().all(fits)
}

impl Table<'_> {
    /// The type of the column that `--time` names.
    pub(super) fn time(&self, at: usize) -> Result<Kind, TableError> {
        let (column, name) = (&self.columns[at], &self.sheet.names()[at]);
        if column.numbers.count < column.filled || self.moments[at].count == 0 || column.numbers.least < 0.0 {
            let reason = format!(
                "the follow-up time {name} must be a number of 0 or more, such as the days from the start, in ten rows or more"
            );
            return Err(TableError::file(self.sheet.path(), reason));
        }
        Ok(Kind::Time(self.scale(&self.moments[at])))
    }

    /// The values of a censored row and of an event in the label's column, which is given by `value` or else by convention.
    pub(super) fn event(&self, at: usize, value: Option<&str>) -> Result<Target, TableError> {
        let (name, codes) = (&self.sheet.names()[at], self.codes(at));
        let found: Vec<String> = codes.sorted().iter().map(|code| code.name().to_owned()).collect();
        let is_among =
            |coding: &&[&str; 2]| found.iter().all(|own| coding.iter().any(|usual| key(usual) == key(own)));
        let reason = match (value, CODINGS.iter().find(is_among).filter(|_| !is_censoring(name))) {
            // A small site may have no event.
            (Some(value), _) if found.len() < 2 || found.iter().any(|own| key(own) == key(value)) => {
                return Ok(Target::Classes(vec![Schema::OTHER.into(), value.into()]));
            }
            (None, Some(coding)) => return Ok(Target::Classes(coding.map(String::from).into())),
            (Some(value), _) => format!("{name} is never {value:?}; it has {}", some(&found)),
            (None, None) => format!(
                "cannot tell which value of {name} is the event, among {}. Give --event {name}=VALUE",
                some(&found)
            ),
        };
        Err(TableError::file(self.sheet.path(), reason))
    }

    /// Fails if the `label` is an event or its time, and a column that is used is the other half of that pair.
    pub(super) fn check_no_survival(&self, label: usize) -> Result<(), TableError> {
        let names = self.sheet.names();
        let has_events = |at: usize| {
            let column = &self.columns[at];
            let is_usual = |word: &String| CODINGS.as_flattened().iter().any(|usual| key(usual) == key(word));
            column.few.as_ref().is_some_and(|few| few.len() <= 3)
                && column.words.as_ref().is_some_and(|words| words.keys().all(is_usual))
        };
        let is_pair = |(event, time): &(usize, usize)| {
            let is_named =
                is_event(&names[*event]) || words(&names[*time]).starts_with(&words(&names[*event]));
            let has_times = self.columns[*time].few.as_ref().is_none_or(|few| few.len() > 3);
            is_named && is_time(&names[*time], &names[*event]) && has_times && has_events(*event)
        };
        let others = (0..names.len()).filter(|at| *at != label && !self.roles.ignored.contains(at));
        let Some((event, time)) = others.flat_map(|other| [(label, other), (other, label)]).find(is_pair)
        else {
            return Ok(());
        };
        let (event, time) = (&names[event], &names[time]);
        let reason = format!(
            "{time} and {event} look like survival data, in which either column gives the other away. For a Cox model of a private table, \
             give --time {time} --event {event} in place of --label. If they are not, give --time none"
        );
        Err(TableError::file(self.sheet.path(), reason))
    }
}
