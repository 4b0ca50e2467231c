//! The `tojson` filter of `transformers`, which is Python's `json.dumps` without ASCII escapes.

use super::jinja::invalid;
use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Error, Value};
use std::fmt::Write;

/// Bounds on nesting and indentation, because a template is untrusted input.
const DEEPEST: usize = 128;
const WIDEST: usize = 64;

/// The arguments of `json.dumps`.
struct Style {
    ensure_ascii: bool,
    indent: Option<String>,
    /// Between items, and after a key.
    separators: [String; 2],
    sort_keys: bool,
}

pub(super) fn tojson(value: &Value, ensure_ascii: Option<Value>, options: Kwargs) -> Result<String, Error> {
    let option =
        |name| options.get::<Option<Value>>(name).map(|value| value.filter(|value| !value.is_none()));
    let indent = option("indent")?.map(|indent| match indent.as_usize() {
        Some(spaces) => " ".repeat(spaces.min(WIDEST)),
        None => indent.to_string(),
    });
    let separators = match option("separators")? {
        Some(pair) => [pair.get_item_by_index(0)?.to_string(), pair.get_item_by_index(1)?.to_string()],
        None => [if indent.is_some() { "," } else { ", " }, ": "].map(str::to_owned),
    };
    let ensure_ascii = option("ensure_ascii")?.or(ensure_ascii).is_some_and(|value| value.is_true());
    let sort_keys = option("sort_keys")?.is_some_and(|value| value.is_true());
    options.assert_all_used()?;
    let mut text = String::new();
    Style { ensure_ascii, indent, separators, sort_keys }.write(value, 0, &mut text).map(|()| text)
}

impl Style {
    fn write(&self, value: &Value, depth: usize, into: &mut String) -> Result<(), Error> {
        match value.kind() {
            _ if depth > DEEPEST => return Err(invalid("a value for tojson is nested too deeply")),
            ValueKind::None => into.push_str("null"),
            ValueKind::Bool => into.push_str(if value.is_true() { "true" } else { "false" }),
            ValueKind::Number if value.is_integer() => into.push_str(&value.to_string()),
            ValueKind::Number => into.push_str(&float(f64::try_from(value.clone())?)),
            ValueKind::String => self.string(value.as_str().unwrap_or_default(), into),
            ValueKind::Seq | ValueKind::Iterable | ValueKind::Map => self.items(value, depth, into)?,
            other => return Err(invalid(format!("tojson cannot write a value of type {other}"))),
        }
        Ok(())
    }

    fn items(&self, value: &Value, depth: usize, into: &mut String) -> Result<(), Error> {
        let is_map = value.kind() == ValueKind::Map;
        let mut items: Vec<Value> = value.try_iter()?.collect();
        if is_map && self.sort_keys {
            items.sort();
        }
        let line = |depth| {
            self.indent.as_ref().map_or(String::new(), |indent| format!("\n{}", indent.repeat(depth)))
        };
        into.push(if is_map { '{' } else { '[' });
        for (at, item) in items.iter().enumerate() {
            into.extend([if at == 0 { "" } else { &self.separators[0] }, &line(depth + 1)]);
            if is_map {
                self.string(&item.to_string(), into);
                into.push_str(&self.separators[1]);
                self.write(&value.get_item(item)?, depth + 1, into)?;
            } else {
                self.write(item, depth + 1, into)?;
            }
        }
        if !items.is_empty() {
            into.push_str(&line(depth));
        }
        into.push(if is_map { '}' } else { ']' });
        Ok(())
    }

    fn string(&self, text: &str, into: &mut String) {
        for character in serde_json::Value::from(text).to_string().chars() {
            if self.ensure_ascii && character > '~' {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    let _ = write!(into, "\\u{unit:04x}");
                }
            } else {
                into.push(character);
            }
        }
    }
}

/// Python's `repr` of a float. It switches to exponents where Rust's `Debug` does, but gives them a sign and two digits.
fn float(number: f64) -> String {
    let text = format!("{number:?}").replace("inf", "Infinity");
    match text.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) => format!("{digits}e{exponent:+03}"),
        None => text,
    }
}
