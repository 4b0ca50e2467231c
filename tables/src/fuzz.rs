//! The bodies of this crate's fuzz targets (see `fuzz/`). Each panics if a parser breaks its contract on the given bytes.
//!
//! They live here so that every test run compiles and exercises them.

use crate::date::{self, Reading};
use crate::number::{self, Decimal};

/// A cell that is read as a number is finite.
pub fn numbers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let read = [Decimal::Point, Decimal::Comma].map(|decimal| number::number(&text, decimal));
    assert!(read.iter().flatten().all(|value| value.is_finite()));
    assert_eq!(number::looks_like_one(&text), read != [None, None]);
    number::evidence(&text);
}

/// A cell that is read as a date is finite, and any number of days, as Parquet may hold it, can be written.
pub fn dates(data: &[u8]) {
    let days = match date::date(&String::from_utf8_lossy(data)) {
        Some(Reading::Sure(days) | Reading::Ordered(days, _)) => vec![days],
        Some(Reading::Either(first, second)) => vec![first, second],
        None => Vec::new(),
    };
    assert!(days.iter().all(|days| days.is_finite()));
    for days in days.into_iter().chain(data.first_chunk().copied().map(f64::from_le_bytes)) {
        date::written(days);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_targets_accept_valid_cells_with_any_character_inserted() {
        for valid in ["-1,234.5e3 %", "1 234,5", "2024-02-01T13:45:10Z", "1 Feb 24 1:45 PM", "01FEB2024"] {
            for (at, character) in
                (0..valid.len()).flat_map(|at| "9.,:-TeÄİ\u{2212} ".chars().map(move |one| (at, one)))
            {
                let mut changed = valid.to_owned();
                changed.insert(at, character);
                numbers(changed.as_bytes());
                dates(changed.as_bytes());
            }
        }
    }

    #[test]
    fn a_date_beyond_the_calendar_is_written_as_a_number() {
        assert_eq!(date::written(f64::from(i32::MAX)), "2147483647");
    }
}
