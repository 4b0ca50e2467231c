//! The text format of chat datasets in sessions of rules 5. Each chat is rendered by the model's template, with markers around the text that
//! the loss covers. A special first line identifies the format.

use std::ops::Range;

/// The first line of a chat dataset.
pub const CHATS: &str = "\u{1}driftless chats 1\n";
/// The markers before and after text that the loss covers.
pub(crate) const LEARNED: [char; 2] = ['\u{2}', '\u{3}'];
/// Ends a chat.
pub(crate) const END: char = '\u{1e}';
/// The loss mask: this bit is set in tokens that are input but not prediction targets.
pub(crate) const UNLEARNED: u32 = 1 << 31;

/// Removes the marker characters from `text`.
pub(crate) fn without_marks(text: &str) -> String {
    let is_mark = |one: char| one == '\u{1}' || one == END || LEARNED.contains(&one);
    text.chars().filter(|one| !is_mark(*one)).collect()
}

/// Returns the chat without markers, and the byte ranges that the loss covers.
pub(super) fn parse(chat: &str) -> (String, Vec<Range<usize>>) {
    let (mut text, mut learned) = (String::with_capacity(chat.len()), Vec::new());
    for part in chat.split(LEARNED[0]) {
        match part.split_once(LEARNED[1]) {
            Some((answer, behind)) => {
                learned.push(text.len()..text.len() + answer.len());
                text.extend([answer, behind]);
            }
            None => text.push_str(part),
        }
    }
    (text, learned)
}

/// Sets [`UNLEARNED`] in tokens outside the assistant's messages. A special token directly after a message counts as
/// part of it, because otherwise the model would never learn to stop.
pub(super) fn mark(text: &str, learned: &[Range<usize>], tokens: &mut [Placed]) {
    let ends: Vec<usize> = learned
        .iter()
        .map(|answer| {
            let behind = tokens.iter().filter(|token| token.place.start >= answer.end);
            let mut special = behind.skip_while(|token| text[token.place.clone()].trim().is_empty());
            special.next().filter(|token| token.is_special).map_or(answer.end, |token| token.place.end)
        })
        .collect();
    for token in tokens {
        let place = &token.place;
        let overlaps =
            |(answer, end): (&Range<usize>, &usize)| place.end > answer.start && place.start < *end;
        if !learned.iter().zip(&ends).any(overlaps) {
            token.id |= UNLEARNED;
        }
    }
}

/// A token and the bytes that it stands for.
pub(super) struct Placed {
    pub id: u32,
    pub place: Range<usize>,
    pub is_special: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_learned_with_the_token_that_ends_it() {
        let (text, learned) = parse("<u>Hi<e>\n<a>\u{2}Yo man\u{3} <e>\n<u>Why?<e>\n<a>\u{2}So\u{3}.");
        assert_eq!(text, "<u>Hi<e>\n<a>Yo man <e>\n<u>Why?<e>\n<a>So.");
        assert_eq!([&text[learned[0].clone()], &text[learned[1].clone()]], ["Yo man", "So"]);
        let mut start = 0;
        let pieces = [
            "<u>", "Hi", "<e>", "\n", "<a>", "Yo", " man", " ", "<e>", "\n", "<u>", "Why", "?", "<e>", "\n",
            "<a>", "So", ".",
        ];
        let mut tokens: Vec<Placed> = pieces
            .iter()
            .map(|piece| {
                let place = start..start + piece.len();
                start = place.end;
                Placed { id: 7, place, is_special: piece.starts_with('<') }
            })
            .collect();
        mark(&text, &learned, &mut tokens);
        let learned: Vec<&str> = pieces
            .into_iter()
            .zip(&tokens)
            .filter(|(_, token)| token.id == 7)
            .map(|(piece, _)| piece)
            .collect();
        assert_eq!(learned, ["Yo", " man", " ", "<e>", "So"]);
    }
}
