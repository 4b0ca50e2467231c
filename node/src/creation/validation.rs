//! Decides what a new session holds out of a language model's dataset.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use driftless_datasets::preparation::Dataset;
use driftless_protocol::agreed::manifest::HeldOut;

use crate::error::CommandError;

/// The value of `--validation`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Validation {
    Size(HeldOut),
    LastTenth,
    Files(PathBuf),
}

impl FromStr for Validation {
    type Err = String;

    fn from_str(text: &str) -> Result<Validation, String> {
        let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
        match (text, text.parse(), percent.map(|percent| percent / 100.0).or(text.parse().ok())) {
            ("last", ..) => Ok(Validation::LastTenth),
            ("none", ..) | (_, _, Some(0.0)) => Ok(Validation::Size(HeldOut::Records(0))),
            (_, Ok(count), _) => Ok(Validation::Size(HeldOut::Records(count))),
            (_, _, Some(share)) if share > 0.0 && share < 1.0 => {
                Ok(Validation::Size(HeldOut::Share(share as f32)))
            }
            _ if Path::new(text).exists() => Ok(Validation::Files(text.into())),
            _ => {
                Err("expected a share below 100%, a number of records, none, last, or a file that exists"
                    .into())
            }
        }
    }
}

impl fmt::Display for Validation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Validation::Size(HeldOut::Share(share)) => share.fmt(f),
            Validation::Size(HeldOut::Records(count)) => count.fmt(f),
            Validation::Files(path) => path.display().fmt(f),
            _ => f.write_str("last"),
        }
    }
}

impl Validation {
    /// The manifest's extension. The other sites of a session that `is_private` do not have the creator's files.
    pub(crate) fn extension(&self, is_private: bool) -> Option<HeldOut> {
        match self {
            Validation::Size(size) => Some(*size),
            Validation::LastTenth => None,
            Validation::Files(_) => Some(if is_private { HeldOut::TENTH } else { HeldOut::Records(0) }),
        }
    }
}

/// Applies what was `given`, or the default, to the dataset. Also returns the manifest's extension.
pub(crate) fn apply<'a>(
    dataset: Dataset<'a>,
    given: Option<&'a Validation>,
    is_private: bool,
) -> Result<(Dataset<'a>, Option<HeldOut>), CommandError> {
    let is_split = dataset.is_split()?;
    let size = match given {
        Some(Validation::Size(_) | Validation::Files(_)) if is_split => {
            let reason = "--validation cannot be used, because the dataset has a validation split; give its training files to --data";
            return Err(CommandError::Usage(reason.into()));
        }
        Some(given) => given.extension(is_private),
        // The other sites may have far fewer records.
        None if !is_private
            && !is_split
            && let Some(less) = dataset.less_than_a_tenth()? =>
        {
            Some(less)
        }
        None => ((is_private || !is_split) && dataset.has_prompts()?).then_some(HeldOut::TENTH),
    };
    let files = if let Some(Validation::Files(path)) = given { Some(path.as_path()) } else { None };
    Ok((dataset.holding_out(size).validated_on(files), size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_or_refused() {
        let sizes =
            [("5%", HeldOut::Share(0.05)), ("0.25", HeldOut::Share(0.25)), ("1", HeldOut::Records(1))];
        let none = ["0", "0%", "none"].map(|text| (text, HeldOut::Records(0)));
        for (text, size) in sizes.into_iter().chain(none) {
            assert_eq!(text.parse(), Ok(Validation::Size(size)));
        }
        for text in ["100%", "1.5", "-1", "nan", "missing.jsonl"] {
            assert!(text.parse::<Validation>().is_err(), "{text}");
        }
    }
}
