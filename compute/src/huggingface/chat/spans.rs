//! Finds the assistant's turns in a rendered conversation.
//!
//! Templates cut messages apart, and write a turn differently once another follows it. Marks inside a message do not
//! survive that, and neither is a shorter conversation always a prefix of a longer one. So the conversation is rendered
//! again with one message replaced, and the text that changes is that message's *region*. A turn extends from the end
//! of the generation prompt before its region to the end token after it, and never into another message's region.

use super::conversation::{Conversation, REASONING, field, has_role, items, with};
use super::jinja::BLOCK_MARK;
use super::turns::{Turns, common_prefix};
use super::{ChatTemplate, Omission, Rendered};
use crate::data::Tokenizer;
use minijinja::Value;
use std::ops::Range;

/// A rendered conversation whose turns are being located.
struct Search<'a> {
    template: &'a ChatTemplate,
    conversation: &'a Conversation,
    tokenizer: &'a Tokenizer,
    turns: &'a Turns,
    text: &'a str,
    /// A character that is not in the text, and replaces a message's content.
    probe: String,
}

/// The text that depends on one message.
struct Region {
    range: Range<usize>,
    /// What the probe rendering has in its place.
    replacement: String,
    /// Where the text after the last probe starts in `replacement`.
    after_probe: usize,
}

pub(super) fn find(
    template: &ChatTemplate,
    conversation: &Conversation,
    text: String,
    tokenizer: &Tokenizer,
) -> Result<Rendered, String> {
    let probe = ('\u{e000}'..='\u{f8ff}').find(|probe| !text.contains(*probe));
    let probe = probe.ok_or("the conversation contains every private-use character")?.to_string();
    let search =
        Search { template, conversation, tokenizer, turns: template.turns(tokenizer), text: &text, probe };
    let regions: Vec<Option<Region>> = (0..conversation.messages.len()).map(|at| search.region(at)).collect();
    let learned = match (search.answers(&regions), search.blocks()) {
        (Ok(answers), Some(blocks)) => answers.iter().filter_map(|answer| within(answer, &blocks)).collect(),
        (Err(_), Some(blocks)) if search.learns_every_answer() => blocks,
        (Ok(answers), None) => answers,
        (Err(number), _) => {
            return Err(format!(
                "cannot determine where the model's chat template writes message {number}, so the tokens to learn are \
                 unknown; enclose the assistant's text in {{% generation %}} and {{% endgeneration %}} in the template"
            ));
        }
    };
    let omitted = search.omissions(&regions);
    Ok(Rendered { text, learned, omitted })
}

/// An answer from the start of its first `{% generation %}` block, if it has one.
fn within(answer: &Range<usize>, blocks: &[Range<usize>]) -> Option<Range<usize>> {
    let first = blocks.iter().find(|block| block.start < answer.end && block.end > answer.start)?;
    Some(answer.start.max(first.start)..answer.end)
}

impl Search<'_> {
    /// Renders the first `count` messages, with the text of message `at` replaced by the probe.
    fn render(&self, at: usize, count: usize, prompts: bool) -> Option<String> {
        let mut messages = self.conversation.messages[..count].to_vec();
        messages[at] = self.replaced(&messages[at]);
        self.template.render(&messages, &self.conversation.variables, prompts).ok()
    }

    /// Tool calls keep their names and IDs, which templates repeat in the results.
    fn replaced(&self, message: &Value) -> Value {
        let probe = self.probe.as_str();
        let mut replaced = with(message, "content", probe);
        for name in REASONING.into_iter().filter(|name| field(message, name).is_some()) {
            replaced = with(&replaced, name, probe);
        }
        let Some(calls) = field(message, "tool_calls") else { return replaced };
        let function = |function: &Value| match field(function, "arguments") {
            Some(arguments) if arguments.as_str().is_some() => with(function, "arguments", probe),
            _ => with(function, "arguments", Value::from_pairs([(probe, probe)])),
        };
        let call = |call: &Value| match field(call, "function") {
            Some(inner) => with(call, "function", function(&inner)),
            None => function(call),
        };
        with(&replaced, "tool_calls", items(&calls).iter().map(call).collect::<Vec<_>>())
    }

    /// The region of message `at`, or `None` if the template does not write it.
    fn region(&self, at: usize) -> Option<Region> {
        let other =
            self.render(at, self.conversation.messages.len(), false).filter(|other| other != self.text)?;
        let start = common_prefix(self.text, &other).len();
        let pairs = self.text[start..].chars().rev().zip(other[start..].chars().rev());
        let same: usize = pairs.take_while(|(one, other)| one == other).map(|(one, _)| one.len_utf8()).sum();
        let replacement = other[start..other.len() - same].to_owned();
        let after_probe =
            replacement.rfind(&self.probe).map_or(replacement.len(), |at| at + self.probe.len());
        Some(Region { range: start..self.text.len() - same, replacement, after_probe })
    }

    /// The turns that are learned, or the number of the first message whose turn cannot be found.
    fn answers(&self, regions: &[Option<Region>]) -> Result<Vec<Range<usize>>, usize> {
        let mut answers: Vec<Range<usize>> = Vec::new();
        for at in (0..regions.len()).filter(|at| self.conversation.learned[*at] && !self.is_silenced(*at)) {
            let floor = answers.last().map_or(0, |answer| answer.end);
            answers.push(self.turn(at, regions).filter(|turn| turn.start >= floor).ok_or(at + 1)?);
        }
        Ok(answers)
    }

    fn turn(&self, at: usize, regions: &[Option<Region>]) -> Option<Range<usize>> {
        let own = regions[at].as_ref()?;
        // A template that writes a message twice gives it a region that spans other text.
        let content = field(&self.conversation.messages[at], "content").unwrap_or_default().to_string();
        let closing = self.turns.closing.as_deref().filter(|_| self.turns.end_token.is_some());
        let is_closed = |closing: &str| own.replacement.contains(closing) && !content.contains(closing);
        let others = regions.iter().enumerate().filter(|(other, _)| *other != at);
        let mut others = others.filter_map(|(_, region)| region.as_ref()).map(|region| &region.range);
        let is_inside = |other: &Range<usize>| own.range.start < other.start && other.end < own.range.end;
        if closing.is_some_and(is_closed) || others.any(is_inside) {
            return None;
        }
        let start = self.start(at, regions, own.range.start)?;
        let later = regions[at + 1..].iter().flatten().map(|region| region.range.start);
        let limit = later.filter(|start| *start >= own.range.end).min().unwrap_or(self.text.len());
        let end = own.range.end + self.closed_at(&self.text[own.range.end..limit])?;
        (start <= end).then_some(start..end)
    }

    /// Where the turn of message `at`, whose region starts at `anchor`, begins.
    fn start(&self, at: usize, regions: &[Option<Region>], anchor: usize) -> Option<usize> {
        let before =
            regions[..at].iter().enumerate().rev().find_map(|(at, region)| Some((at, region.as_ref()?)));
        let opening = &self.turns.opening;
        let after_opening = || {
            let floor = before.map_or(0, |(_, region)| region.range.end).min(anchor);
            let found = self.text[floor..anchor].find(opening).filter(|_| !opening.is_empty());
            found.map(|found| floor + found + opening.len())
        };
        if self.turns.lacks_prompt && !opening.is_empty() {
            return after_opening();
        }
        before
            .and_then(|(before, region)| self.after_prompt(at, before, region, anchor))
            .or_else(after_opening)
    }

    /// The end of what follows message `before` when the model is prompted for message `at`.
    fn after_prompt(&self, at: usize, before: usize, region: &Region, anchor: usize) -> Option<usize> {
        let prompt = self.render(before, at, true)?;
        let tail =
            prompt.rsplit_once(&self.probe)?.1.strip_prefix(&region.replacement[region.after_probe..])?;
        let from = region.range.end;
        if self.text[from..].starts_with(tail) {
            return Some(from + tail.len());
        }
        // A prompt may open a reasoning block that the turn lacks. The turn then starts after their last common tag.
        let shared = common_prefix(self.text.get(from..anchor)?, tail);
        let shared =
            shared.trim_end_matches(|last: char| !last.is_whitespace() && !matches!(last, '>' | ']'));
        shared.contains(self.turns.opening.trim()).then_some(from + shared.len())
    }

    /// The position after the end token in the text that follows a region.
    fn closed_at(&self, rest: &str) -> Option<usize> {
        let usual = self.turns.closing.as_ref().and_then(|closing| Some(rest.find(closing)? + closing.len()));
        usual.or_else(|| self.tokenizer.special_tokens(rest).first().map(|(_, place)| place.end))
    }

    /// The template's `{% generation %}` blocks, each with an end token that directly follows it.
    fn blocks(&self) -> Option<Vec<Range<usize>>> {
        if !self.template.has_blocks {
            return None;
        }
        let mark = (Value::from(BLOCK_MARK), Value::from(self.probe.as_str()));
        let variables = [&self.conversation.variables[..], &[mark]].concat();
        let marked = self.template.render(&self.conversation.messages, &variables, false).ok()?;
        if marked.replace(&self.probe, "") != self.text {
            return None;
        }
        let special = self.tokenizer.special_tokens(self.text);
        let (mut blocks, mut end) = (Vec::new(), 0);
        for (number, part) in marked.split(&self.probe).enumerate() {
            let start = end;
            end += part.len();
            if number % 2 == 1 {
                let is_closed = special.iter().any(|(_, place)| place.end == start + part.trim_end().len());
                let next = special.iter().find(|(_, place)| place.start == end && !is_closed);
                blocks.push(start..next.map_or(end, |(_, place)| place.end));
            }
        }
        Some(blocks).filter(|blocks| !blocks.is_empty())
    }

    fn learns_every_answer(&self) -> bool {
        let mut messages = self.conversation.messages.iter().zip(&self.conversation.learned);
        messages.all(|(message, is_learned)| *is_learned || !has_role(message, "assistant"))
    }

    fn omissions(&self, regions: &[Option<Region>]) -> Vec<Omission> {
        let mut omitted = Vec::new();
        for (at, (message, region)) in self.conversation.messages.iter().zip(regions).enumerate() {
            let content = field(message, "content").unwrap_or_default().to_string();
            let inline =
                content.split_once("</think>").and_then(|(thought, _)| thought.rsplit("<think>").next());
            let inline = inline.filter(|_| has_role(message, "assistant")).map(str::to_owned);
            let reasoning = field(message, REASONING[0]).map(|reasoning| reasoning.to_string()).or(inline);
            if region.is_none() && !self.text.contains(content.trim()) {
                omitted.push(Omission::Message);
            } else if reasoning.is_some_and(|reasoning| !self.text.contains(reasoning.trim())) {
                omitted.push(Omission::Reasoning);
            }
            if self.omits_call(at) {
                omitted.push(Omission::ToolCall);
            }
        }
        if self.omits_tools() {
            omitted.push(Omission::Tools);
        }
        omitted.sort_unstable();
        omitted.dedup();
        omitted
    }

    fn omits_call(&self, at: usize) -> bool {
        let has =
            |name: &str| field(&self.conversation.messages[at], name).is_some_and(|calls| calls.is_true());
        // `function_call` is the older form in OpenAI's datasets.
        ["tool_calls", "function_call"].into_iter().any(|name| has(name) && !self.writes_field(at, name))
    }

    /// Whether a message is only a tool call that the template leaves out. Learning it would teach the model to say nothing.
    fn is_silenced(&self, at: usize) -> bool {
        let content = field(&self.conversation.messages[at], "content");
        content.is_none_or(|content| content.to_string().trim().is_empty()) && self.omits_call(at)
    }

    /// Whether the conversation defines tools, but has the same text without them.
    fn omits_tools(&self) -> bool {
        let mut variables = self.conversation.variables.clone();
        variables.retain(|(name, value)| name.as_str() != Some("tools") || !value.is_true());
        variables.len() < self.conversation.variables.len()
            && self
                .template
                .render(&self.conversation.messages, &variables, false)
                .is_ok_and(|text| text == self.text)
    }

    /// Whether the text depends on this field of message `at`.
    fn writes_field(&self, at: usize, name: &str) -> bool {
        let mut messages = self.conversation.messages.clone();
        messages[at] = with(&messages[at], name, Vec::<Value>::new());
        !self
            .template
            .render(&messages, &self.conversation.variables, false)
            .is_ok_and(|text| text == self.text)
    }
}
