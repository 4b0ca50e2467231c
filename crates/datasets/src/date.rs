//! Parses dates in common formats into days since 1970.

use time::{Date, Month};

/// 1 January 1970 as a Julian day.
const EPOCH: i32 = 2_440_588;

/// Whether the day or the month comes first in 01/02/2024.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Day,
    Month,
}

/// The possible readings of a date.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reading {
    /// The date is unambiguous.
    Sure(f64),
    /// The date is unambiguous, and shows whether the day or the month comes first.
    Ordered(f64, Order),
    /// With the day first, and with the month first.
    Either(f64, f64),
}

/// A date, with a time of day or without.
pub(crate) fn date(text: &str) -> Option<Reading> {
    let starts = text.as_bytes().first()?;
    if text.len() < 6 || !(starts.is_ascii_digit() || starts.is_ascii_alphabetic()) {
        return None;
    }
    let (day, time) = split(text);
    let time = time.map_or(Some(0.0), time_of_day)?;
    let parts: Vec<&str> = day.split(['-', '/', '.', ' ', ',']).filter(|part| !part.is_empty()).collect();
    let number = |at: usize| parts.get(at)?.parse::<i32>().ok();
    let days = |year: Option<i32>, month: Option<i32>, day: Option<i32>| days(year?, month?, day?);
    if let [_, _, _] = parts[..] {
        let named = parts.iter().position(|part| month(part).is_some());
        if let Some(at) = named {
            let (month, day) = (month(parts[at]), if at == 0 { number(1) } else { number(0) });
            // 2024-Feb-01.
            let (year, day) =
                if at == 1 && parts[0].len() == 4 { (number(0), number(2)) } else { (year(parts[2]), day) };
            return Some(Reading::Sure(days(year, month, day)? + time));
        }
        if parts[0].len() == 4 {
            return Some(Reading::Sure(days(number(0), number(1), number(2))? + time));
        }
        let year = year(parts[2]);
        let [day_first, month_first] =
            [(0, 1), (1, 0)].map(|(day, month)| days(year, number(month), number(day)));
        return match (day_first, month_first) {
            // With dots as separators, the day comes first.
            (Some(days), _) if day.contains('.') => Some(Reading::Sure(days + time)),
            (Some(a), Some(b)) if a == b => Some(Reading::Sure(a + time)),
            (Some(a), Some(b)) => Some(Reading::Either(a + time, b + time)),
            (Some(days), None) => Some(Reading::Ordered(days + time, Order::Day)),
            (None, Some(days)) if !day.contains('.') => Some(Reading::Ordered(days + time, Order::Month)),
            _ => None,
        };
    }
    compact(day).map(|days| Reading::Sure(days + time))
}

/// Splits a time zone such as -05:00, +0530, +01 or UTC off a date with a time. Returns its offset in days.
pub(crate) fn without_zone(text: &str) -> (&str, f64) {
    let Some(colon) = text.find(':') else { return (text, 0.0) };
    let offset = |at: usize| {
        let digits = text[at + 1..].replace(':', "");
        let number: u16 = digits.parse().ok()?;
        let (hours, minutes) = if digits.len() <= 2 { (number, 0) } else { (number / 100, number % 100) };
        let sign = if text[at..].starts_with('-') { -1.0 } else { 1.0 };
        (hours <= 14 && minutes < 60).then(|| (&text[..at], sign * f64::from(60 * hours + minutes) / 1440.0))
    };
    let (local, offset) =
        text.rfind(['+', '-']).filter(|at| *at > colon).and_then(offset).unwrap_or((text, 0.0));
    (local.trim_end().trim_end_matches("UTC").trim_end_matches("GMT").trim_end(), offset)
}

/// Date and time of day.
fn split(text: &str) -> (&str, Option<&str>) {
    let at = text.find('T').filter(|at| text[..*at].ends_with(|one: char| one.is_ascii_digit()));
    let at = at.or_else(|| text.find(':').and_then(|colon| text[..colon].rfind(' ')));
    match at {
        Some(at) => (text[..at].trim_end(), Some(text[at + 1..].trim())),
        None => (text, None),
    }
}

/// Parses 13:45, 13:45:10.5 or 1:45 PM as a fraction of a day. A time zone is ignored.
fn time_of_day(text: &str) -> Option<f64> {
    let text = text.split(['Z', '+']).next()?.trim();
    let lower = text.to_lowercase();
    let (clock, half) = match (lower.strip_suffix("am"), lower.strip_suffix("pm")) {
        (Some(rest), _) => (rest.trim(), Some(0.0)),
        (_, Some(rest)) => (rest.trim(), Some(12.0)),
        _ => (&lower[..], None),
    };
    let mut parts = clock.split(':').map(|part| part.parse::<f64>().ok());
    let (hour, minute, second) = (parts.next()??, parts.next()??, parts.next().unwrap_or(Some(0.0))?);
    let hour = half.map_or(hour, |half| hour % 12.0 + half);
    let sound = (0.0..24.0).contains(&hour) && (0.0..60.0).contains(&minute) && (0.0..61.0).contains(&second);
    (sound && parts.next().is_none()).then_some((hour + minute / 60.0 + second / 3600.0) / 24.0)
}

/// 01FEB2024, as SAS writes it.
fn compact(text: &str) -> Option<f64> {
    let at = text.find(|one: char| one.is_ascii_alphabetic())?;
    let end = text.rfind(|one: char| one.is_ascii_alphabetic())? + 1;
    days(year(&text[end..])?, month(&text[at..end])?, text[..at].parse().ok()?)
}

/// English names, whole or cut to three letters.
fn month(text: &str) -> Option<i32> {
    const NAMES: [&str; 12] = [
        "january",
        "february",
        "march",
        "april",
        "may",
        "june",
        "july",
        "august",
        "september",
        "october",
        "november",
        "december",
    ];
    let lower = text.to_lowercase();
    let known = |name: &&str| lower == **name || (lower.len() == 3 && name.starts_with(&lower));
    NAMES.iter().position(known).map(|at| at as i32 + 1)
}

/// Two-digit years 69 to 99 are in the 1900s, as in POSIX.
fn year(text: &str) -> Option<i32> {
    match (text.len(), text.parse().ok()?) {
        (4, year) => Some(year),
        (2, year @ 69..) => Some(1900 + year),
        (2, year) => Some(2000 + year),
        _ => None,
    }
}

/// The days from 1970 to a date of the calendar.
pub(crate) fn days(year: i32, month: i32, day: i32) -> Option<f64> {
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    let date = Date::from_calendar_date(year, month, u8::try_from(day).ok()?).ok()?;
    Some(f64::from(date.to_julian_day() - EPOCH))
}

/// A date as ISO 8601 writes it.
pub(crate) fn written(days: f64) -> String {
    match Date::from_julian_day((days.floor() as i32).saturating_add(EPOCH)) {
        Ok(date) => format!("{:04}-{:02}-{:02}", date.year(), u8::from(date.month()), date.day()),
        Err(_) => days.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `date -d 2024-02-01 +%s` / 86400 is 19754.
    #[test]
    fn dates_are_read_however_they_are_written() {
        let sure = |text: &str, expected: f64| {
            assert!(
                matches!(date(text), Some(Reading::Sure(days)) if (days - expected).abs() < 1e-9),
                "{text}"
            );
        };
        for text in [
            "2024-02-01",
            "2024/02/01",
            "01.02.2024",
            "1.2.24",
            "1 Feb 2024",
            "01-Feb-2024",
            "Feb 1, 2024",
            "February 1, 2024",
            "01FEB2024",
            "2024-02-01T00:00:00Z",
        ] {
            sure(text, 19754.0);
        }
        sure("2024-02-01 12:00", 19754.5);
        sure("2024-02-01 6:00 PM", 19754.75);
        sure("1970-01-01", 0.0);
        sure("02/02/2024", 19755.0);
        assert_eq!(date("13/02/2024"), Some(Reading::Ordered(19766.0, Order::Day)));
        assert_eq!(date("02/13/2024"), Some(Reading::Ordered(19766.0, Order::Month)));
        assert_eq!(date("01/02/2024"), Some(Reading::Either(19754.0, 19724.0)));
        for text in
            ["2024-13-01", "31.02.2024", "1.5", "100.5.2", "march", "yes, it is", "1 2 3 4", "12345678"]
        {
            assert_eq!(date(text), None, "{text}");
        }
        assert_eq!(written(19754.5), "2024-02-01");
    }
}
