//! Recognizes numbers such as 999 and -9 that stand for a missing value.

use std::collections::BTreeMap;

/// A code needs this many rows, and one in this many.
const MIN_ROWS: (u64, u64) = (5, 200);

/// The possible codes among a column's numbers, and the range of the others.
#[derive(Clone, Debug, Default)]
pub(crate) struct MissingCodes {
    rows: BTreeMap<i32, u64>,
    range: Option<(f32, f32)>,
}

fn is_usual(code: i32) -> bool {
    matches!(code.abs(), 9 | 77 | 88 | 97..=99 | 777 | 888 | 997..=999 | 7777 | 8888 | 9997..=9999 | 99_999 | 999_999)
        || matches!(code, -7 | -8)
}

impl MissingCodes {
    pub(crate) fn add(&mut self, value: f32) {
        let (least, most) = self.range.unwrap_or((f32::INFINITY, f32::NEG_INFINITY));
        if least <= value && value <= most {
            return;
        }
        match value as i32 {
            code if code as f32 == value && is_usual(code) => *self.rows.entry(code).or_default() += 1,
            _ => self.range = Some((least.min(value), most.max(value))),
        }
    }

    /// Why a column with this many `values` is refused, if one is plainly a code: a frequent number of that kind that is over twice
    /// the largest other value, or the only negative kind.
    pub(crate) fn refusal(&self, column: &str, values: u64) -> Option<String> {
        let (least, most) = self.range.filter(|(least, most)| least < most)?;
        let is_apart = |code: f32| {
            if code < 0.0 { least >= 0.0 || code < 4.0 * least } else { code > 2.0 * most.max(-least) }
        };
        let is_frequent = |rows: u64| rows >= MIN_ROWS.0.max(values / MIN_ROWS.1);
        let (code, rows) =
            self.rows.iter().find(|(code, rows)| is_apart(**code as f32) && is_frequent(**rows))?;
        let mapping = shlex::try_quote(&format!("{column}:{code}=")).unwrap_or_default().into_owned();
        Some(format!(
            "{column} is {code} in {rows} rows, and otherwise between {least} and {most}, so {code} looks like a code for a missing \
             value. --map {mapping} reads it as missing"
        ))
    }
}
