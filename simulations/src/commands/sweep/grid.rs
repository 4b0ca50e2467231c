//! The fields that a sweep varies, their combinations, and the shards that divide them.

use std::str::FromStr;

use crate::scenario::{Scenario, ScenarioError};

/// The most runs of one sweep.
const MAX_RUNS: usize = 100_000;

/// A field and its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Axis {
    pub(super) field: String,
    pub(super) values: Vec<String>,
}

impl FromStr for Axis {
    type Err = String;

    fn from_str(text: &str) -> Result<Axis, String> {
        let wrong = || format!("{text:?} must have the form FIELD=VALUE,VALUE...");
        let (field, values) = text.split_once('=').ok_or_else(wrong)?;
        // A comma inside a list or a table belongs to that value.
        let mut depth = 0;
        let values = values.split(|character| {
            depth += i32::from(matches!(character, '[' | '{')) - i32::from(matches!(character, ']' | '}'));
            character == ',' && depth <= 0
        });
        let values: Vec<String> = values.map(|value| value.trim().to_owned()).collect();
        if field.is_empty() || values.iter().any(String::is_empty) {
            return Err(wrong());
        }
        Ok(Axis { field: field.trim().to_owned(), values })
    }
}

impl Axis {
    pub(super) fn is_method(&self) -> bool {
        matches!(self.field.as_str(), "method" | "session.method")
    }

    fn has_field_of(&self, other: &Axis) -> bool {
        self.field == other.field || (self.is_method() && other.is_method())
    }

    pub(super) fn is_seed(&self) -> bool {
        self.field == "seed"
    }
}

/// Describes a combination, as in `method = muloco, period = 5`.
pub(super) fn label<'a>(pairs: impl Iterator<Item = (&'a Axis, &'a String)>) -> String {
    pairs.map(|(axis, value)| format!("{} = {value}", axis.field)).collect::<Vec<_>>().join(", ")
}

/// One of several parts of a sweep, which takes every N-th run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shard {
    number: usize,
    count: usize,
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Shard, String> {
        let parse = |(number, count): (&str, &str)| Some((number.parse().ok()?, count.parse().ok()?));
        match text.split_once('/').and_then(parse) {
            Some((number, count)) if (1..=count).contains(&number) => Ok(Shard { number, count }),
            _ => Err("a shard must have the form I/N with I from 1 to N, such as 1/4".into()),
        }
    }
}

impl Shard {
    pub(super) fn contains(self, run: usize) -> bool {
        run % self.count + 1 == self.number
    }
}

/// All combinations of a sweep. They are numbered so that the last axis changes fastest.
pub(crate) struct Grid {
    pub axes: Vec<Axis>,
    pub runs: usize,
    /// The scenario without its `[sweep]` table.
    text: String,
}

impl Grid {
    /// The grid of a scenario's `[sweep]` table and the axes from the command line.
    pub(crate) fn new(text: &str, typed: &[Axis]) -> Result<Grid, ScenarioError> {
        let (mut table, mut axes) = (Scenario::table(text)?, Vec::new());
        let text = match table.remove("sweep") {
            Some(sweep) => {
                read_axes("sweep", &sweep, &mut axes)?;
                toml::to_string(&table).map_err(|error| ScenarioError::Toml(error.to_string()))?
            }
            None => text.to_owned(),
        };
        axes.sort_by_key(|axis| (axis.is_seed(), axis.field.clone()));
        for (at, axis) in typed.iter().enumerate() {
            if typed[..at].iter().any(|other| other.has_field_of(axis)) {
                let reason = "is varied twice; put all of its values into one --vary".into();
                return Err(ScenarioError::Value { field: axis.field.clone(), reason });
            }
            match axes.iter_mut().find(|other| other.has_field_of(axis)) {
                Some(replaced) => *replaced = axis.clone(),
                None => axes.push(axis.clone()),
            }
        }
        match axes.iter().fold(1, |runs: usize, axis| runs.saturating_mul(axis.values.len())) {
            runs @ ..=MAX_RUNS => Ok(Grid { axes, runs, text }),
            _ => Err(ScenarioError::Value {
                field: "sweep".into(),
                reason: format!("has more than {MAX_RUNS} combinations; use fewer values"),
            }),
        }
    }

    /// A run's value on each axis.
    pub(crate) fn values(&self, run: usize) -> Vec<String> {
        let mut stride = self.runs;
        let value = |axis: &Axis| {
            stride /= axis.values.len();
            axis.values[run / stride % axis.values.len()].clone()
        };
        self.axes.iter().map(value).collect()
    }

    /// The scenario's text with these values.
    pub(crate) fn text(&self, values: &[String]) -> Result<String, ScenarioError> {
        self.apply(&self.text, values)
    }

    /// Any scenario's text with these values.
    pub(super) fn apply(&self, text: &str, values: &[String]) -> Result<String, ScenarioError> {
        let vary = |text: String, (axis, value): (&Axis, &String)| Scenario::vary(&text, &axis.field, value);
        self.axes.iter().zip(values).try_fold(text.to_owned(), vary)
    }
}

/// Adds an axis for each list below `path`, which is in the `[sweep]` table.
fn read_axes(path: &str, value: &toml::Value, axes: &mut Vec<Axis>) -> Result<(), ScenarioError> {
    match (value, path.strip_prefix("sweep.")) {
        (toml::Value::Table(table), _) => {
            table.iter().try_for_each(|(key, value)| read_axes(&format!("{path}.{key}"), value, axes))
        }
        (toml::Value::Array(values), Some(field)) if !values.is_empty() => {
            let text = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            axes.push(Axis { field: field.into(), values: values.iter().map(text).collect() });
            Ok(())
        }
        _ => Err(ScenarioError::Value {
            field: path.into(),
            reason: "each field in [sweep] needs a list of values, such as seed = [1, 2, 3]".into(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_replaces_and_extends_the_axes_of_the_file() {
        let text = "[sweep]\nseed = [1, 2]\nsplit = [\"iid\", { classes = 2 }]\nsession.max_lag = [4]\n";
        let typed = ["seed=7,8,9", "faults.0.peers=[0,1],[2]"].map(|axis| axis.parse().unwrap());
        let grid = Grid::new(text, &typed).unwrap();
        let fields: Vec<&str> = grid.axes.iter().map(|axis| axis.field.as_str()).collect();
        assert_eq!((grid.runs, fields), (12, vec!["session.max_lag", "split", "seed", "faults.0.peers"]));
        assert_eq!(grid.values(1), ["4", "iid", "7", "[2]"]);
        assert_eq!(grid.values(10), ["4", "{ classes = 2 }", "9", "[0,1]"]);
    }

    #[test]
    fn a_field_cannot_be_varied_twice() {
        let typed = ["method=co2", "session.method=muloco"].map(|axis| axis.parse::<Axis>().unwrap());
        assert!(Grid::new("", &typed).is_err_and(|error| error.to_string().contains("varied twice")));
    }
}
