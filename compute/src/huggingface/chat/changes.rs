//! Finds the text that changes when a message is edited, for every message of a conversation.
//!
//! Rendering it once for each message takes quadratic time. So a long conversation gets a mark in every few messages, which
//! divides its text into sections, and each rendering edits one message of every section.

use super::ChatTemplate;
use super::conversation::{Conversation, field, has_role, with};
use super::turns::common_prefix;
use minijinja::Value;
use std::ops::Range;

/// The fewest messages of a section.
const SECTION: usize = 8;

/// What an edit of one message does to the text.
#[derive(Clone)]
pub(super) enum Change {
    None,
    /// This range is replaced by that text.
    Replaces(Range<usize>, String),
    /// The template has rejected the edit.
    Unknown,
}

/// A rendered conversation, to be compared with edited ones.
pub(super) struct Comparison<'a> {
    template: &'a ChatTemplate,
    conversation: &'a Conversation,
    text: &'a str,
    mark: char,
    /// The first message of each section, and where its content starts in the text.
    sections: Vec<(usize, usize)>,
}

impl<'a> Comparison<'a> {
    /// One that edits a single message at a time. The `mark` must not be in the text.
    pub(super) fn new(
        template: &'a ChatTemplate,
        conversation: &'a Conversation,
        text: &'a str,
        mark: char,
    ) -> Self {
        Comparison { template, conversation, text, mark, sections: Vec::new() }
    }

    /// One with sections, if the conversation is long and the template passes the marks on.
    pub(super) fn in_sections(&self) -> Option<Self> {
        let mut starts: Vec<usize> = Vec::new();
        for (at, message) in self.conversation.messages.iter().enumerate() {
            let content = field(message, "content").unwrap_or_default();
            let is_plain =
                content.as_str().is_some_and(|text| text.starts_with(|first: char| !first.is_whitespace()));
            let is_due = starts.last().is_none_or(|last| at >= last + SECTION);
            if is_due && is_plain && (has_role(message, "user") || has_role(message, "tool")) {
                starts.push(at);
            }
        }
        if starts.len() < 3 {
            return None;
        }
        let marked = self.render(self.conversation.messages.clone(), starts.iter().copied())?;
        let places =
            marked.match_indices(self.mark).zip(0..).map(|((at, mark), before)| at - before * mark.len());
        let places: Vec<usize> = places.collect();
        (places.len() == starts.len() && marked.replace(self.mark, "") == self.text)
            .then(|| Comparison { sections: starts.into_iter().zip(places).collect(), ..*self })
    }

    pub(super) fn has_sections(&self) -> bool {
        !self.sections.is_empty()
    }

    fn render(&self, mut messages: Vec<Value>, marked: impl Iterator<Item = usize>) -> Option<String> {
        for at in marked {
            messages[at] =
                with(&messages[at], "content", format!("{}{}", self.mark, field(&messages[at], "content")?));
        }
        self.template.render(&messages, &self.conversation.variables, false).ok()
    }

    /// The change for each message. `edit` returns `None` for one that it leaves as it is.
    pub(super) fn changes(&self, edit: impl Fn(&Value) -> Option<Value>) -> Vec<Change> {
        let all = &self.conversation.messages;
        let mut changes = vec![Change::None; all.len()];
        // Templates move a system message to other places, so those before the first section are compared with the whole text.
        for at in 0..self.sections.first().map_or(all.len(), |(first, _)| *first) {
            let Some(edited) = edit(&all[at]) else { continue };
            let mut messages = all.clone();
            messages[at] = edited;
            let other = self.render(messages, std::iter::empty());
            changes[at] = other.map_or(Change::Unknown, |other| self.difference(0..self.text.len(), &other));
        }
        let ends = self.sections.iter().copied().skip(1).chain([(all.len(), self.text.len())]);
        let sections: Vec<_> =
            self.sections.iter().zip(ends).map(|(start, end)| (start.0..end.0, start.1..end.1)).collect();
        for offset in 0..sections.iter().map(|(messages, _)| messages.len()).max().unwrap_or(0) {
            let (mut messages, mut edited) = (all.clone(), Vec::new());
            for (number, (own, _)) in sections.iter().enumerate() {
                if let Some((at, message)) =
                    own.clone().nth(offset).and_then(|at| Some((at, edit(&all[at])?)))
                {
                    messages[at] = message;
                    edited.push((number, at));
                }
            }
            if edited.is_empty() {
                continue;
            }
            let other = self.render(messages, self.sections.iter().map(|(at, _)| *at)).unwrap_or_default();
            let pieces: Vec<&str> = other.split(self.mark).skip(1).collect();
            for (number, at) in edited {
                changes[at] = match pieces.len() == sections.len() {
                    true => self.difference(sections[number].1.clone(), pieces[number]),
                    false => Change::Unknown,
                };
            }
        }
        changes
    }

    fn difference(&self, within: Range<usize>, other: &str) -> Change {
        let text = &self.text[within.clone()];
        if text == other {
            return Change::None;
        }
        let start = common_prefix(text, other).len();
        let pairs = text[start..].chars().rev().zip(other[start..].chars().rev());
        let same: usize = pairs.take_while(|(one, other)| one == other).map(|(one, _)| one.len_utf8()).sum();
        Change::Replaces(within.start + start..within.end - same, other[start..other.len() - same].to_owned())
    }
}
