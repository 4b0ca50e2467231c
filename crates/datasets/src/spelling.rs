//! Normalizes the spelling of categorical values: letter case, Unicode composition, full-width letters and a trailing
//! full stop.

use std::borrow::Cow;

use unicode_normalization::UnicodeNormalization;

/// The Unicode-normalized form of a text.
pub(crate) fn plain(text: &str) -> Cow<'_, str> {
    if text.is_ascii() { Cow::Borrowed(text) } else { Cow::Owned(text.nfkc().collect()) }
}

/// A text in one line, as names are shown.
pub(crate) fn in_one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The key that all spellings of a word share.
pub fn key(text: &str) -> String {
    let parts: Vec<&str> = text.split(|one: char| one.is_whitespace() || one == '_').collect();
    let text = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ").to_lowercase();
    let text = plain(&text);
    text.strip_suffix('.').unwrap_or(&text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_word_are_one() {
        for text in ["Former smoker", "former  smoker.", "FORMER_SMOKER", "\u{ff46}ormer smoker"] {
            assert_eq!(key(text), "former smoker", "{text}");
        }
        assert_eq!(key("Caf\u{e9}"), key("Cafe\u{301}"));
        assert_ne!(key("3+"), key("3"));
    }
}
