//! Streams the records of a JSON or JSON Lines file.

use std::fmt;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, SeqAccess, Visitor};

use super::files::{JSON, extension};
use super::{EachRecord, Json, Rejection};
use crate::content::Text;
use crate::error::TableError;
use crate::limits::{self, Budget, Limited};

/// The most bytes of a record.
const LONGEST: u64 = 64 << 20;
/// The most lines that may precede the first record.
const LINES: usize = 8;

/// A file of JSON records.
pub(super) struct Objects {
    text: Text,
    layout: Layout,
}

#[derive(Clone, Copy)]
enum Layout {
    /// One record in each line.
    Lines,
    /// One list of records.
    List,
    /// Records that may span several lines.
    Values,
}

impl Objects {
    /// The file, if it is named like JSON or begins with an object.
    pub(super) fn of(text: &Text, path: &Path) -> Result<Option<Objects>, TableError> {
        let mut lines = text
            .decoded(path)?
            .take(LONGEST)
            .lines()
            .map_while(Result::ok)
            .take(LINES)
            .filter(|line| !is_blank(line));
        let [first, second] = [(); 2].map(|()| lines.next().unwrap_or_default());
        let (first, is_named) = (first.trim_start(), JSON.contains(&&*extension(path)));
        let is_whole = serde_json::from_str::<IgnoredAny>(first).is_ok();
        let inside = |rest: &str| rest.trim_start().chars().chain(second.trim_start().chars()).next();
        let layout = match (first.strip_prefix('['), first.starts_with('{')) {
            (Some(_), _) if is_named && is_whole && !second.is_empty() => Layout::Lines,
            (Some(rest), _) if is_named || inside(rest) == Some('{') => Layout::List,
            (_, is_object) if is_whole && (is_named || is_object) => Layout::Lines,
            _ if is_named => Layout::Values,
            (_, true) if begins_with_value(text.decoded(path)?) => Layout::Values,
            _ => return Ok(None),
        };
        Ok(Some(Objects { text: *text, layout }))
    }

    /// Reads the records. An error names the line, or the place in the list.
    pub(super) fn for_each(&self, path: &Path, each: &mut EachRecord<'_>) -> Result<(), TableError> {
        let (file, budget) = (self.text.decoded(path)?, Budget::record(LONGEST));
        match self.layout {
            Layout::Lines => {
                limits::lines(file, LONGEST).zip(1..).try_for_each(|(line, number): (_, u64)| {
                    let line = line.map_err(|error| TableError::io(path, error))?;
                    if is_blank(&line) {
                        return Ok(());
                    }
                    let record = serde_json::from_str::<Json>(&line).map_err(malformed);
                    record
                        .and_then(|record| each(&record))
                        .map_err(|rejection| rejection.at(path, &format!("line {number}")))
                })
            }
            Layout::Values => {
                let records = serde_json::Deserializer::from_reader(BufReader::new(Limited(file, &budget)));
                records.into_iter::<Json>().zip(1..).try_for_each(|(record, number): (_, u64)| {
                    budget.renew();
                    let read = record.map_err(malformed).and_then(|record| each(&record));
                    read.map_err(|rejection| rejection.at(path, &format!("object {number}")))
                })
            }
            Layout::List => {
                let mut list = List { each, budget: &budget, count: 0, rejection: None };
                let mut json = serde_json::Deserializer::from_reader(BufReader::new(Limited(file, &budget)));
                let read = (&mut list).deserialize(&mut json).and_then(|()| json.end());
                match (list.rejection, read) {
                    (None, Ok(())) => Ok(()),
                    (Some(rejection), _) => Err(rejection.at(path, &format!("object {}", list.count))),
                    (None, Err(error)) => {
                        Err(malformed(error).at(path, &format!("object {}", list.count + 1)))
                    }
                }
            }
        }
    }
}

fn malformed(error: serde_json::Error) -> Rejection {
    Rejection::Content(format!("not a JSON object: {error}"))
}

fn begins_with_value(text: impl BufRead) -> bool {
    let mut values = serde_json::Deserializer::from_reader(text.take(LONGEST)).into_iter::<IgnoredAny>();
    values.next().is_some_and(|value| value.is_ok())
}

/// Whether a line is empty, or markup around the JSON such as a code fence.
fn is_blank(line: &str) -> bool {
    let line = line.trim_start();
    line.is_empty() || ["```", "#", "//"].iter().any(|mark| line.starts_with(mark))
}

/// Reads a JSON list without holding all of it in memory.
struct List<'a, 'e> {
    each: &'a mut EachRecord<'e>,
    budget: &'a Budget,
    /// Records read so far.
    count: u64,
    rejection: Option<Rejection>,
}

impl<'de> DeserializeSeed<'de> for &mut List<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for &mut List<'_, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(record) = list.next_element::<Json>()? {
            self.count += 1;
            self.budget.renew();
            if let Err(rejection) = (self.each)(&record) {
                self.rejection = Some(rejection);
                return Err(A::Error::custom(""));
            }
        }
        Ok(())
    }
}
