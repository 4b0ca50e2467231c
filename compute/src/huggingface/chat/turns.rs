//! Finds out how a template opens and closes an assistant's turn, by rendering a made-up conversation.

use super::ChatTemplate;
use super::conversation::{REASONING, message, with};
use crate::data::Tokenizer;

/// The content of every made-up message: a private-use character, which no template writes by itself.
const PROBE: &str = "\u{e000}";

/// What a template writes around the assistant's turns.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The text that opens a turn. It is empty if there is only white space.
    pub(super) opening: String,
    /// Whether the template ignores `add_generation_prompt`.
    pub(super) lacks_prompt: bool,
    /// The text that closes a turn, which is that of the end token if there is one.
    pub(super) closing: Option<String>,
    pub(super) end_token: Option<u32>,
}

impl Turns {
    /// Compares an answer in the middle of a conversation with one at its end, since many templates write reasoning
    /// only in the last.
    pub(super) fn of(template: &ChatTemplate, tokenizer: &Tokenizer) -> Option<Turns> {
        let [user, answer] = ["user", "assistant"].map(|role| message(role, PROBE));
        let messages = [user.clone(), answer.clone(), user, with(&answer, REASONING[0], PROBE)];
        let render = |count: usize, prompts| template.render(&messages[..count], &[], prompts).ok();
        let (whole, question) = (render(4, false)?, render(1, false)?);
        let [_, before, after, before_last, .., after_last] = whole.split(PROBE).collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let between = common_prefix(before, before_last);
        let opening = &between[common_prefix(between, question.rsplit(PROBE).next()?).len()..];
        let after = common_prefix(after, after_last);
        let special = tokenizer.special_tokens(after);
        let eos = template.tokens.get("eos_token").and_then(|token| tokenizer.id_of(token.as_str()?));
        let end = special.iter().find(|(id, _)| Some(*id) == eos).or(special.first());
        let closing = match end {
            Some((_, place)) => after.get(place.clone()).map(str::trim),
            // The end token depends on the turn, so each turn is searched for it.
            None if !tokenizer.special_tokens(after_last).is_empty() => None,
            None => Some(if after.trim().is_empty() { after } else { after.trim_end() }),
        };
        Some(Turns {
            opening: if opening.trim().is_empty() { String::new() } else { opening.to_owned() },
            lacks_prompt: render(1, true)? == question,
            closing: closing.map(str::to_owned),
            end_token: end.map(|(id, _)| *id),
        })
    }
}

/// The longest text that both begin with.
pub(super) fn common_prefix<'a>(text: &'a str, other: &str) -> &'a str {
    let same = text.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    &text[..text.floor_char_boundary(same)]
}
