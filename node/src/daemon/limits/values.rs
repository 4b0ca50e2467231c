//! The values of limits. Each is stored as the user typed it.

use std::fmt;
use std::str::FromStr;

use chrono::NaiveTime;
use driftless_protocol::basics::quantity;
use driftless_protocol::session::credit::DisplayName;
use serde::{Deserialize, Serialize};

use driftless_network::bandwidth::{Rate, RateError};

/// A value with its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String", bound = "T: Parse")]
pub(crate) struct Typed<T> {
    text: String,
    value: T,
}

pub(crate) trait Parse: Clone {
    fn parse(text: &str) -> Result<Self, String>;
}

impl<T: Parse> FromStr for Typed<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Typed<T>, String> {
        Ok(Typed { text: text.trim().into(), value: T::parse(text.trim())? })
    }
}

impl<T: Parse> TryFrom<String> for Typed<T> {
    type Error = String;

    fn try_from(text: String) -> Result<Typed<T>, String> {
        text.parse()
    }
}

impl<T> From<Typed<T>> for String {
    fn from(typed: Typed<T>) -> String {
        typed.text
    }
}

impl<T> fmt::Display for Typed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl<T: Copy> Typed<T> {
    pub(super) fn value(&self) -> T {
        self.value
    }
}

impl Parse for Rate {
    fn parse(text: &str) -> Result<Rate, String> {
        text.parse().map_err(|error: RateError| error.to_string())
    }
}

/// A number of bytes, or `unlimited`.
pub(crate) type Size = Typed<Option<u64>>;

impl Parse for Option<u64> {
    fn parse(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("unlimited") {
            return Ok(None);
        }
        if text.parse::<f64>().is_ok() {
            return Err(format!("{text} needs a unit, as in {text}GB; `unlimited` removes the limit"));
        }
        quantity::size(text).map(Some).map_err(|error| format!("{error}, or unlimited"))
    }
}

/// The start and end of a daily period, or `always`.
pub(crate) type Hours = Typed<Option<[NaiveTime; 2]>>;

impl Parse for Option<[NaiveTime; 2]> {
    fn parse(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("always") {
            return Ok(None);
        }
        let time = |text: &str| {
            let (hour, minute) = text.trim().split_once(':').unwrap_or((text.trim(), "0"));
            match (hour.parse().ok()?, minute.parse().ok()?) {
                (24, 0) => Some(NaiveTime::MIN),
                (hour, minute) => NaiveTime::from_hms_opt(hour, minute, 0),
            }
        };
        match text.split_once(['-', '–']).and_then(|(from, to)| time(from).zip(time(to))) {
            Some((from, to)) if from != to => Ok(Some([from, to])),
            _ => {
                Err("expected two different times of a 24-hour clock, such as 22-7 or 18:30-23, or always"
                    .into())
            }
        }
    }
}

impl Hours {
    /// When the period starts next, if `now` is outside it.
    pub(super) fn next_start(&self, now: NaiveTime) -> Option<NaiveTime> {
        let [from, to] = self.value?;
        let is_inside = if from < to { (from..to).contains(&now) } else { !(to..from).contains(&now) };
        (!is_inside).then_some(from)
    }
}

/// A display name.
pub(crate) type Name = Typed<()>;

impl Parse for () {
    fn parse(text: &str) -> Result<(), String> {
        match DisplayName::is_valid(text) {
            true => Ok(()),
            false => Err(format!(
                "a name has at most {} characters, and no control characters",
                DisplayName::LONGEST
            )),
        }
    }
}
