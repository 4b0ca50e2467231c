//! Parses sizes, counts, bandwidths, durations and percentages, in the same way for flags and TOML
//! files.
//!
//! A number may have a fraction and a space before its unit, and except in a duration also an exponent and underscores. Ambiguous
//! input is rejected: a comma, or a bandwidth that does not say whether it is in bits or bytes.

use serde::de::{self, Deserializer, Visitor};

use super::time::Span;

/// Bytes: `500`, `0.5GB`, `16G` (powers of 1000), `64MiB` (of 1024).
pub fn size(text: &str) -> Result<u64, String> {
    let (number, unit) = split(text);
    let bytes = prefix(unit.strip_suffix(['B', 'b']).unwrap_or(unit)).and_then(|unit| scaled(number, unit));
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "expected a size with a unit, such as 64MiB, 0.5GB or 16G".into())
}

/// Formats a size with a decimal unit, such as `1.5 MB`.
pub fn bytes(count: u64) -> String {
    bytesize::ByteSize(count).display().si().to_string()
}

/// Tokens: `1500000`, `500k`, `1.5M`, `10G` or `10B`, `1e9`.
pub fn count(text: &str) -> Result<u64, String> {
    let (number, unit) = split(text);
    // 1.500 may be meant as 1500.
    let is_fraction = unit.is_empty() && number.contains('.') && !number.contains(['e', 'E']);
    let unit = prefix(if unit.eq_ignore_ascii_case("b") { "g" } else { unit }).filter(|_| !is_fraction);
    unit.and_then(|unit| scaled(number, unit))
        .ok_or_else(|| "expected a number of tokens, such as 1500000, 500k, 1.5M or 10G".into())
}

/// A [`count`] that a session can be planned for.
pub fn budget(text: &str) -> Result<u64, String> {
    match count(text)? {
        tokens if (1..=1 << 60).contains(&tokens) => Ok(tokens),
        _ => Err("the number of tokens must be 1 to 2^60, such as 1.5M".into()),
    }
}

/// Bytes per second: `5Mbit`, `5mbit/s`, `5Mbps` and `5Mb/s` are in bits, `2MB` and `2MiB/s` in bytes.
pub(super) fn speed(text: &str) -> Option<u64> {
    let (number, unit) = split(text);
    let bare = ["/s", "/sec", "ps"].iter().find_map(|second| unit.strip_suffix(second)).unwrap_or(unit);
    if let Some(bytes) = bare.strip_suffix('B') {
        return scaled(number, prefix(bytes)?);
    }
    let lower = bare.to_ascii_lowercase();
    let short = lower.strip_suffix('b').filter(|_| bare != lower || unit.ends_with("ps"));
    let bits = lower.strip_suffix("bit").or(lower.strip_suffix("bits")).or(short)?;
    Some(scaled(number, prefix(bits)?)? / 8)
}

/// A time: `500ms`, `1.5s`, `10 min`, `2h`, `1h30m`, `7days`.
pub(crate) fn span(text: &str) -> Result<Span, String> {
    let zero = if text.starts_with('.') { "0" } else { "" };
    // In upper case, `M` would mean months.
    let time = humantime::parse_duration(&format!("{zero}{text}").to_lowercase()).ok();
    time.and_then(|time| time.as_micros().try_into().ok())
        .map(Span)
        .ok_or_else(|| format!("expected a duration such as \"60s\", \"500ms\" or \"10min\", found {text:?}"))
}

/// A `span`, or a plain number of `unit`s.
pub fn span_in(unit: Span, text: &str) -> Result<Span, String> {
    scaled(text, unit.0).map_or_else(|| span(text), |micros| Ok(Span(micros)))
}

/// Percent: `50%`, `50`, or a fraction with its point, `.5`.
pub fn percent(text: &str) -> Result<u8, String> {
    let percent = match split(text) {
        (number, "") if number.contains('.') => scaled(number, 100),
        (number, "" | "%") => scaled(number, 1),
        _ => None,
    };
    match percent {
        Some(percent @ 1..=100) => Ok(percent as u8),
        _ => Err("expected a fraction from 1% to 100%, such as 50% or 0.5".into()),
    }
}

/// Splits off the last unit.
fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    text.split_at(text.trim_end_matches(|c: char| c.is_alphabetic() || matches!(c, '/' | '%')).len())
}

fn prefix(text: &str) -> Option<u64> {
    let power = |names: [&str; 5]| names.iter().position(|name| name.eq_ignore_ascii_case(text));
    let decimal = power(["", "k", "m", "g", "t"]).map(|power| 1000u64.pow(power as u32));
    decimal.or_else(|| power(["", "ki", "mi", "gi", "ti"]).map(|power| 1 << (10 * power)))
}

/// Whole numbers stay exact.
fn scaled(number: &str, unit: u64) -> Option<u64> {
    let number = number.trim().replace('_', "");
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(unit);
    }
    let value = number.parse::<f64>().ok()? * unit as f64;
    (0.0..u64::MAX as f64).contains(&value).then(|| value.round() as u64)
}

/// The same parsers for `deserialize_with`. An integer is taken as it is; anything else is parsed like a
/// flag's value.
pub mod field {
    use super::*;

    /// Tokens.
    pub fn count<'de, D: Deserializer<'de>, T: From<u64>>(from: D) -> Result<T, D::Error> {
        read(from, super::count).map(T::from)
    }

    /// Bytes.
    pub fn size<'de, D: Deserializer<'de>, T: From<u64>>(from: D) -> Result<T, D::Error> {
        read(from, super::size).map(T::from)
    }

    /// Bytes per second.
    pub fn speed<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        read(from, |text| {
            super::speed(text).ok_or_else(|| "expected a bandwidth such as \"1Mbit\" or \"2MB\"".into())
        })
    }

    /// Percent.
    pub fn percent<'de, D: Deserializer<'de>>(from: D) -> Result<u8, D::Error> {
        let percent = read(from, |text| super::percent(text).map(u64::from))?;
        super::percent(&percent.to_string()).map_err(de::Error::custom)
    }

    fn read<'de, D: Deserializer<'de>>(
        from: D,
        parse: fn(&str) -> Result<u64, String>,
    ) -> Result<u64, D::Error> {
        from.deserialize_any(Typed(parse))
    }

    struct Typed(fn(&str) -> Result<u64, String>);

    impl Visitor<'_> for Typed {
        type Value = u64;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a number, or a quoted number with a unit")
        }

        fn visit_u64<E: de::Error>(self, value: u64) -> Result<u64, E> {
            Ok(value)
        }

        fn visit_i64<E: de::Error>(self, value: i64) -> Result<u64, E> {
            u64::try_from(value).or_else(|_| self.visit_str(&value.to_string()))
        }

        fn visit_f64<E: de::Error>(self, value: f64) -> Result<u64, E> {
            // As a fraction 1.0 means 100%, and as a count 1e6 is an integer.
            self.0(&format!("{value:?}")).or_else(|_| self.visit_str(&value.to_string()))
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
            self.0(text).map_err(E::custom)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reads(read: impl Fn(&str) -> Option<u64>, right: &[(&str, u64)], wrong: &[&str]) {
        for (spellings, value) in right {
            spellings.split('|').for_each(|text| assert_eq!(read(text), Some(*value), "{text}"));
        }
        for text in wrong.iter().chain(&["", "-1", "NaN", "inf", "1e30", "1,5", "é", "5 apples"]) {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn the_usual_spellings_are_read_and_what_could_mean_two_things_is_not() {
        let sizes =
            [("0.5GB|.5G|500 mb| 500_000KB ", 500_000_000), ("1.5GiB|1536Mi", 3 << 29), ("12|12B", 12)];
        reads(|text| size(text).ok(), &sizes, &["0", "MiB", "99999999999GiB", "5Mbit"]);
        let counts = [
            ("1.5M|1500k|1.5e6|1_500_000", 1_500_000),
            ("10G|10B", 10_000_000_000),
            ("9007199254740993", (1 << 53) + 1),
        ];
        reads(|text| budget(text).ok(), &counts, &["0", "1.500", "1,500,000", "G"]);
        let speeds = [("5Mbit|5mbit|5Mbit/s|5 MBit/s|5Mbps|5mbps|5Mb/s|625kB|0.625MB/s", 625_000)];
        reads(speed, &speeds, &["5", "5M", "5mb", "5mb/s"]);
        let spans = [("1.5h|90min|90 Minutes|1h30m|1h 30min|5400s", 5_400_000_000), ("0.5s|500ms", 500_000)];
        reads(|text| Some(span(text).ok()?.0), &spans, &["60", "h", "1h30", "1h-5m"]);
        reads(
            |text| percent(text).ok().map(u64::from),
            &[("50%|50|.5|0.5|50 %", 50), ("1.0", 100), ("1", 1)],
            &["0", "1.5", "101%"],
        );
    }

    #[test]
    fn sizes_are_printed_with_decimal_units() {
        let texts = [0, 999, 1000, 12_345, 250_000_000, 3_400_000_000_000].map(bytes);
        assert_eq!(texts, ["0 B", "999 B", "1.0 kB", "12.3 kB", "250.0 MB", "3.4 TB"]);
    }

    #[test]
    fn files_take_numbers_and_texts() {
        let value = |text: &str| text.parse::<toml::Value>().unwrap();
        for text in ["1_500_000", "1.5e6", "'1.5M'"] {
            assert_eq!(field::count(value(text)), Ok(1_500_000u64), "{text}");
        }
        assert_eq!(
            ["0.5", "50", "'50%'", "1.0", "500"].map(|text| field::percent(value(text)).ok()),
            [Some(50), Some(50), Some(50), Some(100), None]
        );
        assert_eq!(field::speed(value("'1Mbit'")), Ok(125_000));
        assert!(field::size::<_, u64>(value("-1")).unwrap_err().to_string().contains("0.5GB"));
    }
}
