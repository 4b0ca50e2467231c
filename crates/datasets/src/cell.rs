//! The value of one table cell, and the detection of missing values.

use crate::number;
use crate::reading::Dialect;

/// One cell; texts are trimmed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Cell<'a> {
    /// An empty cell, or a missing-value marker such as NA.
    Empty,
    /// A number from a format with typed cells.
    Number(f64),
    /// Days since 1970.
    Date(f64),
    /// Any text.
    Text(&'a str),
}

/// The missing-value markers of statistics programs and spreadsheets.
pub(crate) const MISSING: [&str; 15] =
    ["NA", "N/A", "#N/A", "NaN", "nan", "n/a", "na", "null", "NULL", "Null", "None", "<NA>", "?", "-", "."];

/// The markers that rules 6 keeps as text. `None` and `-` may be categories, and `?` sets the default for missing values.
const PLACEHOLDERS: [&str; 3] = ["None", "-", "?"];

impl<'a> Cell<'a> {
    /// A cell of a text file.
    pub(crate) fn written(text: &'a str, dialect: Dialect) -> Cell<'a> {
        // Most cells are bare numbers.
        if let [b'0'..=b'9' | b'-', .., b'0'..=b'9'] | [b'0'..=b'9'] = text.as_bytes() {
            return Cell::Text(text);
        }
        let text = text.trim();
        let is_kept = || dialect != Dialect::Rules5 && PLACEHOLDERS.contains(&text);
        if text.is_empty() || (MISSING.contains(&text) && !is_kept()) {
            Cell::Empty
        } else {
            Cell::Text(text)
        }
    }

    /// Whether it is a missing value in a column of numbers or dates.
    pub(crate) fn is_blank(&self) -> bool {
        match self {
            Cell::Text(text) => matches!(text.as_bytes(), [b'-' | b'?'] | b"None"),
            other => *other == Cell::Empty,
        }
    }

    /// Whether it is a missing value in a column of categories too.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Cell::Empty | Cell::Text("?"))
    }

    /// Whether it is a value rather than a word that could name a column.
    pub(crate) fn is_value(&self) -> bool {
        match self {
            Cell::Empty => false,
            Cell::Number(_) | Cell::Date(_) => true,
            Cell::Text(text) => number::looks_like_one(text) || truth(text).is_some(),
        }
    }

    /// The cell as text for people.
    #[must_use]
    pub fn to_text(&self) -> String {
        match self {
            Cell::Empty => String::new(),
            Cell::Number(number) => number.to_string(),
            Cell::Date(days) => crate::date::written(*days),
            Cell::Text(text) => (*text).to_owned(),
        }
    }
}

/// A cell that outlives its row.
pub(crate) enum Kept {
    Text(String),
    Other(Cell<'static>),
}

impl Kept {
    pub(crate) fn new(cell: &Cell<'_>) -> Kept {
        match cell {
            Cell::Text(text) => Kept::Text((*text).to_owned()),
            Cell::Empty => Kept::Other(Cell::Empty),
            Cell::Number(number) => Kept::Other(Cell::Number(*number)),
            Cell::Date(days) => Kept::Other(Cell::Date(*days)),
        }
    }

    pub(crate) fn cell(&self) -> Cell<'_> {
        match self {
            Kept::Text(text) => Cell::Text(text),
            Kept::Other(cell) => *cell,
        }
    }
}

/// True or false, as programs write them.
pub(crate) fn truth(text: &str) -> Option<bool> {
    match text {
        "True" | "TRUE" | "true" => Some(true),
        "False" | "FALSE" | "false" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_is_written_in_many_ways() {
        for text in ["", "  ", "NA", "n/a", "#N/A", "NaN", "?", "\u{a0}"] {
            assert_eq!(Cell::written(text, Dialect::Rules5), Cell::Empty, "{text:?}");
        }
        assert_eq!(Cell::written(" none of them ", Dialect::Rules5), Cell::Text("none of them"));
        assert!(Cell::Text("TRUE").is_value() && Cell::Text("-6,9").is_value());
        assert!(!Cell::Text("age").is_value() && !Cell::Text("2nd visit").is_value());
    }
}
