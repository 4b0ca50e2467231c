//! Streams the objects of a JSON Lines file or a JSON list.

use std::fmt;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use serde::de::{DeserializeSeed, Deserializer, Error, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::content::Text;
use crate::error::TableError;
use crate::limits::{self, Budget, Limited};

/// The most bytes of an object. A file whose first line is longer is treated as plain text.
const LONGEST: u64 = 64 << 20;
/// The most lines that may precede the first object.
const LINES: usize = 8;

/// A file of objects.
pub(crate) struct Objects {
    text: Text,
    is_list: bool,
    pub first: Map<String, Value>,
}

/// Why reading stopped.
pub(crate) enum Wrong {
    /// The object is invalid.
    Content(String),
    /// Writing the result failed.
    Disk(std::io::Error),
}

type Each<'a> = dyn FnMut(&Map<String, Value>) -> Result<(), Wrong> + 'a;

impl Objects {
    /// The file, if it begins with one.
    pub(crate) fn of(text: &Text, path: &Path) -> Result<Option<Objects>, TableError> {
        let mut start = String::new();
        for line in text.decoded(path)?.take(LONGEST).lines().take(LINES) {
            let line = line.map_err(|error| TableError::io(path, error))?;
            if !is_mark(&line) {
                start.push_str(&line);
            }
            if !["", "["].contains(&start.trim()) {
                break;
            }
        }
        let start = start.trim_start();
        let is_list = start.strip_prefix('[').is_some_and(|list| list.trim_start().starts_with('{'));
        let mut objects = Objects { text: *text, is_list, first: Map::new() };
        if !is_list {
            let first = serde_json::from_str(start).ok();
            return Ok(first.map(|first| Objects { first, ..objects }));
        }
        let mut first = None;
        let stopped = objects.for_each(path, &mut |object| {
            first = Some(object.clone());
            Err(Wrong::Content(String::new()))
        });
        match first {
            Some(first) => objects.first = first,
            None => stopped?,
        }
        Ok(Some(objects))
    }

    /// Reads them; an error names the line, or the place in the list.
    pub(crate) fn for_each(&self, path: &Path, each: &mut Each<'_>) -> Result<(), TableError> {
        let file = self.text.decoded(path)?;
        let error_at = |place: String, wrong| match wrong {
            Wrong::Content(reason) => TableError::file(path, format!("{place}: {reason}")),
            Wrong::Disk(error) => TableError::io(path, error),
        };
        if self.is_list {
            let budget = Budget::record(LONGEST);
            let mut list = List { each, budget: &budget, count: 0, wrong: None };
            let file = BufReader::new(Limited(file, &budget));
            let read = (&mut list).deserialize(&mut serde_json::Deserializer::from_reader(file));
            let unread = |error| Wrong::Content(format!("not a JSON object: {error}"));
            return match (list.wrong, read) {
                (None, Ok(())) => Ok(()),
                (Some(wrong), _) => Err(error_at(format!("object {}", list.count), wrong)),
                (None, Err(error)) => Err(error_at(format!("object {}", list.count + 1), unread(error))),
            };
        }
        for (line, number) in limits::lines(file, LONGEST).zip(1..) {
            let line = line.map_err(|error| TableError::io(path, error))?;
            if line.trim().is_empty() || is_mark(&line) {
                continue;
            }
            let object = serde_json::from_str(&line);
            let object = object.map_err(|error| Wrong::Content(format!("not a JSON object: {error}")));
            object
                .and_then(|object| each(&object))
                .map_err(|wrong| error_at(format!("line {number}"), wrong))?;
        }
        Ok(())
    }
}

/// Whether a line is markup around the JSON, such as a code fence.
fn is_mark(line: &str) -> bool {
    ["```", "#", "//"].iter().any(|mark| line.trim_start().starts_with(mark))
}

/// Reads a JSON list without holding all of it in memory.
struct List<'a, 'e> {
    each: &'a mut Each<'e>,
    budget: &'a Budget,
    /// Objects read so far.
    count: u64,
    wrong: Option<Wrong>,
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
        formatter.write_str("a list of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while let Some(object) = list.next_element()? {
            self.count += 1;
            self.budget.renew();
            if let Err(wrong) = (self.each)(&object) {
                self.wrong = Some(wrong);
                return Err(A::Error::custom(""));
            }
        }
        Ok(())
    }
}
