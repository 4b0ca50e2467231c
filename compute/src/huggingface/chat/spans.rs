//! Finds the assistant's turns in a rendered conversation.
//!
//! Templates cut messages apart, and write a turn differently once another follows it. Marks inside a message do not
//! survive that, and neither is a shorter conversation always a prefix of a longer one. So the conversation is rendered
//! again with one message replaced, and the text that changes is that message's *region*. A turn extends from the end
//! of the generation prompt before its region to the end token after it, and never into another message's region.

use super::changes::{Change, Comparison};
use super::conversation::{CALLS, Conversation, REASONING, content_of, field, has_role, items, with};
use super::jinja::BLOCK_MARK;
use super::turns::{Turns, common_prefix};
use super::{ChatTemplate, Omission, Rendered};
use crate::data::Tokenizer;
use minijinja::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

/// The role of the message before an answer, and how far apart they are.
type Position = (String, usize);

/// A rendered conversation whose turns are being located.
struct Search<'a> {
    template: &'a ChatTemplate,
    conversation: &'a Conversation,
    tokenizer: &'a Tokenizer,
    turns: &'a Turns,
    text: &'a str,
    /// A character that is not in the text, and replaces a message's content.
    probe: String,
    /// For each message, its region unless the template does not write it, and whether it has a tool call that is left out.
    regions: Vec<Option<Region>>,
    omitted_calls: Vec<bool>,
    /// Whether the regions follow each other in the order of their messages.
    is_ordered: bool,
    /// In a long conversation, the last prompt that was rendered in each position, and whether it was the same as the one before.
    prompts: Option<RefCell<BTreeMap<Position, (String, bool)>>>,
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
    let mut unused = ('\u{e000}'..='\u{f8ff}').filter(|probe| !text.contains(*probe));
    let (probe, mark) =
        unused.next().zip(unused.next()).ok_or("the conversation contains every private-use character")?;
    let search_with = |comparison: &Comparison<'_>| {
        let search = Search::new(template, conversation, tokenizer, &text, probe, comparison);
        let answers = search.answers();
        (search, answers)
    };
    let comparison = Comparison::new(template, conversation, &text, mark);
    let quick = comparison.in_sections().map(|sections| search_with(&sections));
    let quick = quick.filter(|(search, answers)| search.is_ordered && answers.is_ok());
    let (search, answers) = quick.unwrap_or_else(|| search_with(&comparison));
    let learned = match (answers, search.blocks()) {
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
    let omitted = search.omissions();
    Ok(Rendered { text, learned, omitted })
}

/// An answer from the start of its first `{% generation %}` block, if it has one.
fn within(answer: &Range<usize>, blocks: &[Range<usize>]) -> Option<Range<usize>> {
    let first = blocks[blocks.partition_point(|block| block.end <= answer.start)..]
        .first()
        .filter(|block| block.start < answer.end)?;
    Some(answer.start.max(first.start)..answer.end)
}

/// The message with the probe for its text. Tool calls keep their names and IDs, which templates repeat in the results.
fn replaced(message: &Value, probe: &str) -> Value {
    let mut replaced = with(message, "content", probe);
    for name in REASONING.into_iter().filter(|name| field(message, name).is_some()) {
        replaced = with(&replaced, name, probe);
    }
    let function = |function: &Value| match field(function, "arguments") {
        Some(arguments) if arguments.as_str().is_some() => with(function, "arguments", probe),
        _ => with(function, "arguments", Value::from_pairs([(probe, probe)])),
    };
    let call = |call: &Value| match field(call, "function") {
        Some(inner) => with(call, "function", function(&inner)),
        None => function(call),
    };
    match field(message, CALLS[0]) {
        Some(calls) => with(&replaced, CALLS[0], items(&calls).iter().map(call).collect::<Vec<_>>()),
        None => replaced,
    }
}

/// The message without its tool calls, if it has any.
fn without_calls(message: &Value) -> Option<Value> {
    let names = CALLS.into_iter().filter(|name| field(message, name).is_some_and(|calls| calls.is_true()));
    names.fold(None, |edited, name| Some(with(edited.as_ref().unwrap_or(message), name, Vec::<Value>::new())))
}

impl<'a> Search<'a> {
    fn new(
        template: &'a ChatTemplate,
        conversation: &'a Conversation,
        tokenizer: &'a Tokenizer,
        text: &'a str,
        probe: char,
        comparison: &Comparison<'_>,
    ) -> Search<'a> {
        let probe = probe.to_string();
        let changes = comparison.changes(|message| Some(replaced(message, &probe)));
        let is_known = !changes.iter().any(|change| matches!(change, Change::Unknown));
        let region = |change| {
            let Change::Replaces(range, replacement) = change else { return None };
            let after_probe = replacement.rfind(&probe).map_or(replacement.len(), |at| at + probe.len());
            Some(Region { range, replacement, after_probe })
        };
        let regions: Vec<Option<Region>> = changes.into_iter().map(region).collect();
        let of_turns =
            regions.iter().zip(&conversation.messages).skip_while(|(_, message)| has_role(message, "system"));
        let ranges = of_turns.filter_map(|(region, _)| Some(&region.as_ref()?.range));
        let calls = comparison.changes(without_calls).into_iter().zip(&conversation.messages);
        Search {
            template,
            conversation,
            tokenizer,
            turns: template.turns(tokenizer),
            text,
            is_ordered: is_known && ranges.is_sorted_by(|one, next| one.end <= next.start),
            omitted_calls: calls
                .map(|(change, message)| matches!(change, Change::None) && without_calls(message).is_some())
                .collect(),
            prompts: comparison.has_sections().then(RefCell::default),
            regions,
            probe,
        }
    }

    /// The turns that are learned, or the number of the first message whose turn cannot be found.
    fn answers(&self) -> Result<Vec<Range<usize>>, usize> {
        let mut answers: Vec<Range<usize>> = Vec::new();
        for at in
            (0..self.regions.len()).filter(|at| self.conversation.learned[*at] && !self.is_silenced(*at))
        {
            let floor = answers.last().map_or(0, |answer| answer.end);
            answers.push(self.turn(at).filter(|turn| turn.start >= floor).ok_or(at + 1)?);
        }
        Ok(answers)
    }

    fn turn(&self, at: usize) -> Option<Range<usize>> {
        let own = self.regions[at].as_ref()?;
        // A template that writes a message twice gives it a region that spans other text.
        let content = content_of(&self.conversation.messages[at]);
        let closing = self.turns.closing.as_deref().filter(|_| self.turns.end_token.is_some());
        let is_closed = |closing: &str| own.replacement.contains(closing) && !content.contains(closing);
        // Of regions that are in order, only a system message's and the next one can matter.
        let near = if self.is_ordered { 1 } else { usize::MAX };
        let ranges = |regions: Range<usize>| {
            self.regions[regions].iter().flatten().map(|region| &region.range).take(near)
        };
        let is_inside = |other: &Range<usize>| own.range.start < other.start && other.end < own.range.end;
        let later = ranges(at + 1..self.regions.len());
        if closing.is_some_and(is_closed) || ranges(0..at).chain(later.clone()).any(is_inside) {
            return None;
        }
        let start = self.start(at, own.range.start)?;
        let limit = later.map(|range| range.start).filter(|start| *start >= own.range.end).min();
        let end =
            own.range.end + self.closed_at(&self.text[own.range.end..limit.unwrap_or(self.text.len())])?;
        (start <= end).then_some(start..end)
    }

    /// Where the turn of message `at`, whose region starts at `anchor`, begins.
    fn start(&self, at: usize, anchor: usize) -> Option<usize> {
        let before =
            self.regions[..at].iter().enumerate().rev().find_map(|(at, region)| Some((at, region.as_ref()?)));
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
        let prompt = self.prompt(before, at)?;
        let tail = prompt.strip_prefix(&region.replacement[region.after_probe..])?;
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

    /// What follows the probe in message `before` when the model is prompted for message `at`.
    fn prompt(&self, before: usize, at: usize) -> Option<String> {
        let all = &self.conversation.messages;
        let position = (field(&all[before], "role")?.to_string(), at - before);
        let last = self.prompts.as_ref().and_then(|prompts| prompts.borrow().get(&position).cloned());
        if let Some((prompt, true)) = last {
            return Some(prompt);
        }
        let mut messages = all[..at].to_vec();
        messages[before] = replaced(&all[before], &self.probe);
        let text = self.template.render(&messages, &self.conversation.variables, true).ok()?;
        let prompt = text.rsplit_once(&self.probe)?.1.to_owned();
        if let Some(prompts) = &self.prompts {
            prompts
                .borrow_mut()
                .insert(position, (prompt.clone(), last.is_some_and(|(last, _)| last == prompt)));
        }
        Some(prompt)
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
                let is_closed = special
                    .binary_search_by_key(&(start + part.trim_end().len()), |(_, place)| place.end)
                    .is_ok();
                let next =
                    special.binary_search_by_key(&end, |(_, place)| place.start).ok().filter(|_| !is_closed);
                blocks.push(start..next.map_or(end, |at| special[at].1.end));
            }
        }
        Some(blocks).filter(|blocks| !blocks.is_empty())
    }

    fn learns_every_answer(&self) -> bool {
        let mut messages = self.conversation.messages.iter().zip(&self.conversation.learned);
        messages.all(|(message, is_learned)| *is_learned || !has_role(message, "assistant"))
    }

    fn omissions(&self) -> Vec<Omission> {
        let messages = || self.conversation.messages.iter().zip(&self.regions);
        let omits = |part: fn((String, String)) -> String| {
            messages()
                .any(|(message, region)| !self.has(part(said_and_thought(message)).trim(), region.as_ref()))
        };
        let omits_result = messages()
            .any(|(message, region)| region.is_none() && !self.has(content_of(message).trim(), None));
        let kinds = [
            (Omission::Message, omits_result || omits(|(said, _)| said)),
            (Omission::Reasoning, omits(|(_, thought)| thought)),
            (Omission::ToolCall, self.omitted_calls.contains(&true)),
            (Omission::Tools, self.template.ignores_variable(self.conversation, "tools", self.text)),
        ];
        kinds.into_iter().filter(|(_, is_omitted)| *is_omitted).map(|(kind, _)| kind).collect()
    }

    /// Whether the text has this part of a message, as it is or as a string of JSON. Its region is the likely place.
    fn has(&self, part: &str, region: Option<&Region>) -> bool {
        let places = [&self.text[region.map_or(0..0, |region| region.range.clone())], self.text];
        let escaped = || serde_json::Value::from(part).to_string();
        places.iter().any(|text| text.contains(part) || text.contains(escaped().trim_matches('"')))
    }

    /// Whether a message is only a tool call that the template leaves out. Learning it would teach the model to say nothing.
    fn is_silenced(&self, at: usize) -> bool {
        self.omitted_calls[at] && content_of(&self.conversation.messages[at]).trim().is_empty()
    }
}

/// The text of a message and its reasoning, which may be a part of its content.
fn said_and_thought(message: &Value) -> (String, String) {
    let content = field(message, "content").unwrap_or_default();
    let content = content.as_str().unwrap_or_default();
    let (thought, said) =
        content.rsplit_once("</think>").filter(|_| has_role(message, "assistant")).unwrap_or(("", content));
    let inline = thought.rsplit("<think>").next().unwrap_or_default();
    (said.into(), field(message, REASONING[0]).map_or(inline.into(), |reasoning| reasoning.to_string()))
}
