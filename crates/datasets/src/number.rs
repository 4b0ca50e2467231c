//! Parses numbers with decimal points or commas and thousands separators.

use crate::spelling;

/// The decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decimal {
    Point,
    Comma,
}

/// What one number reveals about the decimal separator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// It is the same either way.
    None,
    /// Only this separator is possible.
    Only(Decimal),
    /// 1,234 or 1.234.
    Unsure,
}

/// Parses a number without thousands separators or decimal commas.
pub(crate) fn plain(text: &str) -> Option<f32> {
    // Exclude "inf" and "nan", which Rust would parse.
    let number = matches!(text.as_bytes().last(), Some(b'0'..=b'9' | b'.'));
    text.parse().ok().filter(|value: &f32| number && value.is_finite())
}

/// A number whose fraction is separated in this way, with separators between thousands.
pub(crate) fn number(text: &str, decimal: Decimal) -> Option<f32> {
    if decimal == Decimal::Point
        && let Some(value) = plain(text)
    {
        return Some(value);
    }
    let parts = Parts::of(&spelling::plain(text))?;
    let (point, group) = match decimal {
        Decimal::Point => ('.', ','),
        Decimal::Comma => (',', '.'),
    };
    let (whole, fraction) = parts.digits.split_once(point).unwrap_or((&parts.digits, ""));
    if fraction.contains([point, group]) || !is_grouped(whole, group) {
        return None;
    }
    let whole: String = whole.chars().filter(|one| *one != group).collect();
    plain(&format!("{}{whole}.{fraction}{}", parts.sign, parts.exponent).replace(".e", ".0e"))
}

/// The currency sign and the number of an amount such as -$12.50, ($12.50) or 12,50 €.
pub(crate) fn amount(text: &str) -> Option<(char, String)> {
    let currency = text.chars().find(|one| matches!(one, '$' | '£' | '¥' | '\u{20a0}'..='\u{20c0}'))?;
    let (before, after) = text.split_once(currency)?;
    if !matches!(before, "" | "-" | "\u{2212}" | "+" | "(") && !matches!(after, "" | ")") {
        return None;
    }
    let digits = [before.trim(), after.trim()].concat();
    let debt =
        digits.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).map(|inner| format!("-{inner}"));
    Some((currency, debt.unwrap_or(digits))).filter(|(_, digits)| looks_like_one(digits))
}

/// Whether it could be a number, whatever separates its parts.
pub(crate) fn looks_like_one(text: &str) -> bool {
    plain(text).is_some() || [Decimal::Point, Decimal::Comma].iter().any(|mark| number(text, *mark).is_some())
}

/// What a number reveals about its separators.
pub(crate) fn evidence(text: &str) -> Evidence {
    if !text.contains([',', '.']) {
        return Evidence::None;
    }
    let [point, comma] = [Decimal::Point, Decimal::Comma].map(|mark| number(text, mark));
    match (point, comma) {
        (Some(a), Some(b)) if a == b => Evidence::None,
        (Some(_), Some(_)) => Evidence::Unsure,
        (Some(_), None) => Evidence::Only(Decimal::Point),
        (None, Some(_)) => Evidence::Only(Decimal::Comma),
        (None, None) => Evidence::None,
    }
}

/// A number's text in pieces; blanks and apostrophes between thousands are gone.
struct Parts {
    sign: &'static str,
    digits: String,
    exponent: String,
}

impl Parts {
    fn of(text: &str) -> Option<Parts> {
        let text = text.strip_suffix('%').map_or(text, str::trim_end);
        let (sign, text) = match text.strip_prefix(['-', '\u{2212}', '\u{2013}']) {
            Some(rest) => ("-", rest),
            None => ("", text.strip_prefix('+').unwrap_or(text)),
        };
        let (digits, exponent) = match text.find(['e', 'E']) {
            Some(at) => (&text[..at], text[at..].to_lowercase()),
            None => (text, String::new()),
        };
        let begins = digits.starts_with(|one: char| one.is_ascii_digit() || matches!(one, '.' | ','));
        let ends = digits.ends_with(|one: char| one.is_ascii_digit() || matches!(one, '.' | ','));
        let thin = |one: char| matches!(one, ' ' | '\u{a0}' | '\u{202f}' | '\u{2009}' | '\'' | '\u{2019}');
        let known = digits.chars().all(|one| one.is_ascii_digit() || matches!(one, '.' | ',') || thin(one));
        if !(begins && ends && known && digits.contains(|one: char| one.is_ascii_digit())) {
            return None;
        }
        let whole = digits.split(['.', ',']).next().unwrap_or_default();
        let blanks = whole.split(thin).skip(1).all(|group| group.len() == 3);
        let rest = &digits[whole.len()..];
        (blanks && !rest.contains(thin)).then(|| Parts {
            sign,
            digits: digits.chars().filter(|one| !thin(*one)).collect(),
            exponent,
        })
    }
}

/// Whether separators stand between thousands, if there are any: 1,234,567.
fn is_grouped(whole: &str, group: char) -> bool {
    let mut groups = whole.split(group);
    let first = groups.next().unwrap_or_default();
    let mut others = groups.peekable();
    match others.peek() {
        None => true,
        Some(_) => {
            (1..=3).contains(&first.len()) && !first.starts_with('0') && others.all(|next| next.len() == 3)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_by_their_mark() {
        use Decimal::{Comma, Point};
        for (text, mark, expected) in [
            ("6.9", Point, Some(6.9)),
            ("6,9", Comma, Some(6.9)),
            ("-1,234.5", Point, Some(-1234.5)),
            ("1.234,5", Comma, Some(1234.5)),
            ("1 234,5", Comma, Some(1234.5)),
            ("1\u{202f}234\u{202f}567", Comma, Some(1_234_567.0)),
            ("1'234.5", Point, Some(1234.5)),
            ("\u{2212}4", Point, Some(-4.0)),
            ("+3", Point, Some(3.0)),
            ("1,5E+03", Comma, Some(1500.0)),
            (".5", Point, Some(0.5)),
            (",5", Comma, Some(0.5)),
            ("12 %", Point, Some(12.0)),
            ("6,9", Point, None),
            ("1.2.3", Point, None),
            ("12 34", Point, None),
            ("1,23,456", Point, None),
            ("inf", Point, None),
            ("nan", Point, None),
            ("1e", Point, None),
            ("12a", Point, None),
            ("-", Point, None),
        ] {
            assert_eq!(number(text, mark), expected, "{text:?} {mark:?}");
        }
    }

    #[test]
    fn some_numbers_say_what_separates_them() {
        use Decimal::{Comma, Point};
        for (text, expected) in [
            ("12", Evidence::None),
            ("6.9", Evidence::Only(Point)),
            ("6,9", Evidence::Only(Comma)),
            ("1.234", Evidence::Unsure),
            ("1,234", Evidence::Unsure),
            ("0,123", Evidence::Only(Comma)),
            ("0.123", Evidence::Only(Point)),
            ("1,234.5", Evidence::Only(Point)),
            ("1.234.567", Evidence::Only(Comma)),
            ("a,b", Evidence::None),
        ] {
            assert_eq!(evidence(text), expected, "{text:?}");
        }
    }
}
