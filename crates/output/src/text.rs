//! Text for terminals and spreadsheets: aligned tables, and what other people wrote, made harmless.

use std::borrow::Cow;
use std::fmt::Write;

use comfy_table::{CellAlignment, Row, Table, presets};

/// Aligns cells in columns, the first `labels` of them to the left and the others to the right.
pub fn table<R: Into<Row>>(labels: usize, head: impl Into<Row>, rows: impl IntoIterator<Item = R>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(head).add_rows(rows);
    for (at, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        column.set_cell_alignment(if at < labels { CellAlignment::Left } else { CellAlignment::Right });
    }
    table.trim_fmt()
}

/// Replaces control characters, which a terminal would execute, with escapes such as `\u001b`. Line feeds and tabs stay.
///
/// The escapes are those of JSON, so a line of JSON keeps its value.
#[must_use]
pub fn printable(text: &str) -> Cow<'_, str> {
    let is_unsafe = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.replace("\r\n", "\n").chars() {
        if is_unsafe(character) {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Puts an apostrophe before a CSV cell that a spreadsheet would evaluate as a formula
/// ([CSV injection](https://owasp.org/www-community/attacks/CSV_Injection)). Numbers stay as they are.
///
/// In many locales spreadsheets split at semicolons or tabs instead of commas, so the text after those is treated as a cell too.
#[must_use]
pub fn without_formula(cell: &str) -> Cow<'_, str> {
    const SEPARATORS: [char; 4] = [';', '\t', '\n', '\r'];
    let parts =
        || cell.split_inclusive(SEPARATORS).map(|part| (is_formula(part.trim_end_matches(SEPARATORS)), part));
    if !parts().any(|(is_formula, _)| is_formula) {
        return Cow::Borrowed(cell);
    }
    Cow::Owned(parts().flat_map(|(is_formula, part)| [if is_formula { "'" } else { "" }, part]).collect())
}

fn is_formula(text: &str) -> bool {
    let text = text.trim_start_matches(|character: char| character.is_whitespace() || character == '"');
    let digits = text.trim_start_matches(['+', '-']);
    let is_number = text.parse::<f64>().is_ok()
        || digits.chars().all(|character| character.is_ascii_digit() || ".,% ".contains(character));
    text.starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']) && !is_number
}

/// A number with this many significant digits, or with all digits of its integer part.
#[must_use]
pub fn significant(value: f64, digits: usize) -> String {
    match value.abs().log10().floor() {
        _ if value == 0.0 => "0".into(),
        exponent @ -4.0..=6.0 => format!("{value:.*}", (digits as f64 - 1.0 - exponent).max(0.0) as usize),
        _ => format!("{value:.*e}", digits - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(printable("Größe\t1\n"), "Größe\t1\n");
        assert_eq!(printable("\x1b[2J\x07\x7f\u{9b}a\rb\r\n"), "\\u001b[2J\\u0007\\u007f\\u009ba\\u000db\n");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let text = table(1, ["name", "rows"], [["Größe", "7"], ["a", "12345"]]);
        assert_eq!(text, "name    rows\nGröße      7\na      12345");
    }

    #[test]
    fn formulas_are_defused_and_numbers_stay() {
        for formula in ["=1+1", "+A1", "-1+1", "@SUM(A1)", " =1", "\"=1", "＝1", "-2+3+cmd|' /C calc'!A0"] {
            assert_eq!(without_formula(formula), format!("'{formula}"));
        }
        assert_eq!(without_formula("a;=1;-2\t=3\n=4"), "a;'=1;-2\t'=3\n'=4");
        for harmless in ["", "ill", "a=b", "-1", "+1", "-1.5e-3", "-1,5", "-5%", "-", "+++", "-inf"] {
            assert_eq!(without_formula(harmless), harmless);
        }
    }
}
