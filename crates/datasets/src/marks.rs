//! Detects each column's number and date conventions: 6.9 or 6,9, and whether the day or the month comes first.
//!
//! A single cell can be ambiguous, so the rest of its column or file decides.

use crate::cell::{Cell, truth};
use crate::date::{self, Order, Reading};
use crate::error::{CellError, TableError};
use crate::number::{self, Decimal, Evidence};
use crate::reading::Dialect;
use crate::sheet::{Sheet, Stop};
use crate::spelling;

/// From here on, different integers may be the same f32.
pub(crate) const EXACT_INTEGERS: f32 = 16_777_216.0;
/// The number of rows that are inspected for dates.
const SAMPLE: usize = 200;

/// One column's conventions, as far as they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    decimal: Option<Decimal>,
    order: Option<Order>,
    currency: Currency,
    dialect: Dialect,
}

/// The signs of a column's amounts. Amounts in different currencies cannot be compared, so they are not numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Currency {
    #[default]
    Unknown,
    One(char),
    /// The column has several currencies, or many other texts such as "$10 to $20".
    Mixed,
}

impl Currency {
    fn allows(self, sign: char) -> bool {
        self == Currency::Unknown || self == Currency::One(sign)
    }
}

/// The evidence from a column's cells.
#[derive(Clone, Copy, Default)]
struct Said {
    point: bool,
    comma: bool,
    day: bool,
    month: bool,
    dates: bool,
    currency: Currency,
    /// The decimal separator of its amounts, which says nothing about other columns.
    of_amounts: Option<Decimal>,
    /// The cells that have an amount, and the later ones that have neither that nor a number.
    amounts: u64,
    words: u64,
}

impl Said {
    fn hear(&mut self, text: &str, dialect: Dialect) {
        match number::evidence(text) {
            Evidence::Only(Decimal::Point) => self.point = true,
            Evidence::Only(Decimal::Comma) => self.comma = true,
            Evidence::None | Evidence::Unsure => {}
        }
        if let Some((sign, digits)) = number::amount(text).filter(|_| dialect != Dialect::Rules5) {
            self.currency = if self.currency.allows(sign) { Currency::One(sign) } else { Currency::Mixed };
            if let Evidence::Only(decimal) = number::evidence(&digits) {
                self.of_amounts.get_or_insert(decimal);
            }
            self.amounts += 1;
        } else if self.amounts > 0 && !Cell::Text(text).is_blank() && !number::looks_like_one(text) {
            self.words += 1;
        }
        if !text.contains(['/', '-']) {
            return;
        }
        match date::date(local_time(text, dialect).0) {
            Some(Reading::Ordered(_, Order::Day)) => (self.day, self.dates) = (true, true),
            Some(Reading::Ordered(_, Order::Month)) => (self.month, self.dates) = (true, true),
            Some(Reading::Either(..)) => self.dates = true,
            Some(Reading::Sure(_)) | None => {}
        }
    }

    fn decimal(&self) -> Option<Decimal> {
        match (self.point, self.comma) {
            (true, _) => Some(Decimal::Point),
            (false, true) => Some(Decimal::Comma),
            (false, false) => None,
        }
    }

    fn order(&self) -> Option<Order> {
        match (self.day, self.month) {
            (true, false) => Some(Order::Day),
            (false, true) => Some(Order::Month),
            _ => None,
        }
    }
}

/// A date without its time zone, and the days by which that zone is ahead of UTC.
fn local_time(text: &str, dialect: Dialect) -> (&str, f64) {
    if dialect != Dialect::Rules5 { date::without_zone(text) } else { (text, 0.0) }
}

impl Mark {
    /// The conventions of a schema's own names.
    pub(crate) const PLAIN: Mark = Mark {
        decimal: Some(Decimal::Point),
        order: None,
        currency: Currency::Unknown,
        dialect: Dialect::Rules5,
    };

    pub(crate) fn is_rules_5(self) -> bool {
        self.dialect == Dialect::Rules5
    }

    /// How each column of a file is written.
    pub(crate) fn all(sheet: &Sheet) -> Result<Vec<Mark>, TableError> {
        let plain = sheet.is_plain();
        let mut said = vec![Said::default(); sheet.names().len()];
        let mut rows = 0;
        sheet.scan(&mut |_, cells| {
            for (said, cell) in said.iter_mut().zip(cells) {
                if let Cell::Text(text) = cell
                    && !(plain && number::plain(text).is_some())
                {
                    said.hear(text, sheet.dialect);
                }
            }
            rows += 1;
            let none = plain && rows == SAMPLE && !said.iter().any(|said| said.dates);
            if none { Err(Stop::Enough) } else { Ok(()) }
        })?;
        let mut known = said.iter().filter_map(Said::decimal);
        let usual = known.next().filter(|first| known.all(|other| other == *first));
        let usual = if plain { Some(Decimal::Point) } else { usual };
        let orders = |order| said.iter().any(|said| said.order() == Some(order));
        let order = match (orders(Order::Day), orders(Order::Month)) {
            (true, false) => Some(Order::Day),
            (false, true) => Some(Order::Month),
            _ => None,
        };
        let mark = |said: &Said| Mark {
            decimal: if plain { usual } else { said.decimal().or(said.of_amounts).or(usual) },
            order: said.order().or(order),
            currency: if 10 * said.words > said.amounts { Currency::Mixed } else { said.currency },
            dialect: sheet.dialect,
        };
        Ok(said.iter().map(mark).collect())
    }

    /// The number or the amount of money in a cell, if there is one; true is 1.
    pub(crate) fn number(self, cell: &Cell<'_>, column: &str) -> Result<Option<f32>, CellError> {
        match (self.bare_number(cell, column)?, cell) {
            (None, Cell::Text(text)) if self.dialect != Dialect::Rules5 => {
                let amount = number::amount(text).filter(|(sign, _)| self.currency.allows(*sign));
                amount.map_or(Ok(None), |(_, digits)| self.bare_number(&Cell::Text(&digits), column))
            }
            (number, _) => Ok(number),
        }
    }

    /// The limit in a cell such as `> 89` or `<0.5`, which laboratories and anonymized files write in place of a measurement.
    pub(crate) fn limit(self, cell: &Cell<'_>) -> Option<f32> {
        let Cell::Text(text) = cell else { return None };
        let limit = text.strip_prefix(['<', '>', '≤', '≥'])?.trim_start_matches('=').trim_start();
        self.number(&Cell::Text(limit), "").ok()?
    }

    /// The number in a cell that has nothing else, if an f32 tells it apart from all other codes.
    pub(crate) fn plain_number(self, cell: &Cell<'_>) -> Option<f32> {
        let number = match cell {
            Cell::Number(number) => *number as f32,
            Cell::Text(text)
                if self.decimal == Some(Decimal::Point)
                    && !matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]) =>
            {
                number::plain(text)?
            }
            _ => return None,
        };
        (number.abs() < EXACT_INTEGERS).then_some(number)
    }

    fn bare_number(self, cell: &Cell<'_>, column: &str) -> Result<Option<f32>, CellError> {
        let text = match cell {
            Cell::Text(text) => *text,
            Cell::Number(number) => return Ok(Some(*number as f32).filter(|number| number.is_finite())),
            Cell::Empty | Cell::Date(_) => return Ok(None),
        };
        if self.decimal == Some(Decimal::Point)
            && let Some(number) = number::plain(text)
        {
            return Ok(Some(number));
        }
        if let Some(truth) = truth(text) {
            return Ok(Some(f32::from(u8::from(truth))));
        }
        if self.decimal.is_none() && number::evidence(text) == Evidence::Unsure {
            let read =
                |mark| number::number(text, mark).map_or_else(String::new, |number| number.to_string());
            let readings = (read(Decimal::Point), read(Decimal::Comma));
            return Err(CellError::TwoNumbers { column: column.into(), text: text.into(), readings });
        }
        let number = number::number(text, self.decimal.unwrap_or(Decimal::Point));
        Ok(match self.dialect != Dialect::Rules5 && text.ends_with(['%', '\u{ff05}']) {
            // Moving the decimal point gives exactly the fraction that a spreadsheet stores.
            true => number.and_then(|percent| format!("{percent}e-2").parse().ok()),
            false => number,
        })
    }

    /// A cell as a category: the key that all its spellings share, and this spelling. 007, 7 and 7.0 have the same key.
    pub(crate) fn code(self, cell: &Cell<'_>) -> (String, String) {
        let same = |text: String| (text.clone(), text);
        match (cell, self.bare_number(cell, "")) {
            (Cell::Text(text), _) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
                let digits = text.trim_start_matches('0');
                (if digits.is_empty() { "0" } else { digits }.to_owned(), (*text).to_owned())
            }
            // pandas writes integers this way if their column has missing values.
            (Cell::Text(text), Ok(Some(number)))
                if number >= EXACT_INTEGERS
                    && self.dialect == Dialect::Strict
                    && let Some(digits) = text.strip_suffix(".0") =>
            {
                self.code(&Cell::Text(digits))
            }
            (Cell::Number(number), _) if number.fract() == 0.0 => same(number.to_string()),
            (Cell::Text(text), Ok(Some(number))) if truth(text).is_some() => {
                (number.to_string(), (*text).to_owned())
            }
            (_, Ok(Some(number))) => same(number.to_string()),
            _ => (spelling::key(&cell.to_text()), spelling::in_one_line(&cell.to_text())),
        }
    }

    /// The date in a cell, if there is one, in days since 1970.
    pub(crate) fn date(self, cell: &Cell<'_>, column: &str) -> Result<Option<f32>, CellError> {
        let text = match cell {
            Cell::Date(days) => return Ok(Some(*days as f32)),
            Cell::Text(text) => *text,
            Cell::Empty | Cell::Number(_) => return Ok(None),
        };
        let (local, offset) = local_time(text, self.dialect);
        let days = match (date::date(local), self.order) {
            (Some(Reading::Sure(days) | Reading::Ordered(days, _)), _) => days,
            (Some(Reading::Either(days, _)), Some(Order::Day)) => days,
            (Some(Reading::Either(_, days)), Some(Order::Month)) => days,
            (Some(Reading::Either(..)), None) => {
                return Err(CellError::TwoDates { column: column.into(), text: text.into() });
            }
            (None, _) => return Ok(None),
        };
        Ok(Some((days - offset) as f32))
    }
}
