//! The lookup table of a categorical input. ONNX can lower a text's case but cannot otherwise normalize it, so the table lists the usual
//! spellings, each with what the encoder makes of it.

use std::collections::BTreeMap;

use crate::categories::Categories;
use crate::cell::{Cell, MISSING};
use crate::encode::{Value, category};
use crate::marks::Mark;
use crate::reading::Dialect;
use crate::spelling::key;

/// The index of a value that is no category.
const NONE: f32 = -1.0;

/// The index of each spelling of a column's categories.
pub(super) struct Spellings {
    /// Those whose case matters: the categories as they are listed, and the markers of missing values.
    pub exact: BTreeMap<String, f32>,
    /// All others, with their ASCII letters in lower case.
    pub lowered: BTreeMap<String, f32>,
    /// The index of any other text.
    pub unlisted: f32,
}

impl Spellings {
    /// `mapped` has a site's own values, each with the session's.
    pub(super) fn of(words: &[String], mapped: &[(&str, &str)], dialect: Dialect) -> Spellings {
        let categories = Categories::new(words);
        let unlisted = categories.other.map_or(NONE, |other| other as f32);
        let index = |cell: Cell<'_>| {
            let code = Mark::PLAIN.code(&cell).0;
            let value = mapped.iter().find(|(own, _)| Mark::PLAIN.code(&Cell::Text(own)).0 == code);
            match category(
                &categories,
                &value.map_or(cell, |(_, value)| Cell::written(value, dialect)),
                Mark::PLAIN,
            ) {
                Value::Listed(found) => found as f32,
                Value::Unlisted => unlisted,
                Value::Missing | Value::Number(_) => NONE,
            }
        };
        let known = || words.iter().map(String::as_str).chain(mapped.iter().map(|(own, _)| *own));
        let exact = known()
            .chain(MISSING)
            .chain(["", " "])
            .map(|text| (text.into(), index(Cell::written(text, dialect))));
        let lowered = known()
            .flat_map(variants)
            .map(|text| (text.to_ascii_lowercase(), index(Cell::Text(text.trim()))));
        Spellings {
            exact: exact.collect(),
            lowered: lowered.filter(|(_, index)| *index != unlisted).collect(),
            unlisted,
        }
    }
}

/// Texts that may be spellings of a word. The cases are for letters beyond ASCII.
fn variants(word: &str) -> Vec<String> {
    let capitalized = |text: &str| -> String {
        text.chars().take(1).flat_map(char::to_uppercase).chain(text.chars().skip(1)).collect()
    };
    let (lower, code) = (key(word), Mark::PLAIN.code(&Cell::Text(word)).0);
    let title = lower.split(' ').map(capitalized).collect::<Vec<_>>().join(" ");
    let forms = [
        word.into(),
        title,
        capitalized(&lower),
        lower.to_uppercase(),
        lower,
        format!("{code}.0"),
        code,
        "true".into(),
        "false".into(),
    ];
    let around = |text: String| {
        [text.replace(' ', "_"), format!("{text}."), format!("{text} "), format!(" {text}"), text]
    };
    forms.into_iter().flat_map(around).collect()
}
