//! The verdict of `table --check`: which results of a table missed their bounds.

use std::fmt;

use crate::commands::CommandError;

/// The results that were compared with a bound.
#[derive(Debug, Default)]
pub(super) struct Bounds {
    compared: usize,
    missed: Vec<String>,
}

impl Bounds {
    /// Records whether a result meets its bound. `miss` names the result and describes its miss.
    pub(super) fn require(&mut self, holds: bool, miss: fmt::Arguments<'_>) {
        self.compared += 1;
        self.missed.extend((!holds).then(|| miss.to_string()));
    }

    /// Requires a value to be within `tolerance` of `expected`.
    pub(super) fn near(&mut self, name: &str, found: f64, expected: f64, tolerance: f64) {
        let holds = (found - expected).abs() <= tolerance;
        self.require(holds, format_args!("{name}: {found:.4} is not within {tolerance:.4} of {expected}"));
    }

    /// How many results were compared.
    pub(super) fn compared(&self) -> usize {
        self.compared
    }

    /// How many of them met their bounds.
    pub(super) fn met(&self) -> usize {
        self.compared - self.missed.len()
    }

    /// Fails if a result missed its bound, or if none had one.
    pub(super) fn check(self) -> Result<(), CommandError> {
        let error = match (self.compared, self.missed.len()) {
            (0, _) => "no result has a bound with these options: see the table's --help".into(),
            (_, 0) => return Ok(()),
            (compared, missed) => {
                format!("{missed} of {compared} results missed their bounds:\n  {}", self.missed.join("\n  "))
            }
        };
        Err(CommandError::Failed(error))
    }
}
