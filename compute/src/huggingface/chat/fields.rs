//! Finds out which fields of a conversation a template reads, by rendering it with other values and without them.

use super::ChatTemplate;
use super::conversation::{CALLS, Conversation};
use std::collections::BTreeSet;

/// The most fields that are tried one by one.
const MOST_TRIED: usize = 32;

impl ChatTemplate {
    /// Gives the older forms of tool calls and tool definitions the usual one, unless the template reads them as they are.
    pub(super) fn convert_unread(&self, conversation: &mut Conversation) {
        let ignores = |conversation: &Conversation, wanted: &str| {
            let text = || self.render(&conversation.messages, &conversation.variables, false);
            conversation.has_field(wanted)
                && self.ignores_fields(conversation, |_, name| name == wanted, text().ok().as_deref())
        };
        if ignores(conversation, CALLS[1]) {
            conversation.convert_function_calls();
        }
        for name in ["tools", "functions"] {
            if ignores(conversation, name) {
                conversation.move_tools(name);
            }
        }
    }

    /// The names of the fields and variables on which the conversation's `text` does not depend. Tools and reasoning are not among
    /// them, since those are omissions.
    pub(super) fn unread_fields(&self, conversation: &Conversation, text: &str) -> BTreeSet<String> {
        let others = conversation.other_fields();
        let is_other = |role: &str, name: &str| others.contains(&(role.into(), name.into()));
        let ignores_all = others.is_empty() || self.ignores_fields(conversation, is_other, Some(text));
        let ignored = others.iter().take(MOST_TRIED).filter(|(role, name)| {
            ignores_all
                || self.ignores_fields(conversation, |one, field| one == role && field == name, Some(text))
        });
        let mut unread = conversation.unread.clone();
        unread.extend(ignored.map(|(_, name)| name.clone()));
        unread.extend(self.ignores_variable(conversation, "documents", text).then(|| "documents".into()));
        unread
    }

    /// `text` is the conversation's, unless the template rejects it.
    fn ignores_fields(
        &self,
        conversation: &Conversation,
        is_chosen: impl Fn(&str, &str) -> bool,
        text: Option<&str>,
    ) -> bool {
        [None, Some("driftless-probe")].into_iter().all(|value| {
            self.render(&conversation.with_fields(&is_chosen, value), &conversation.variables, false)
                .ok()
                .as_deref()
                == text
        })
    }

    /// Whether the conversation sets this variable, but has the same `text` without it.
    pub(super) fn ignores_variable(&self, conversation: &Conversation, wanted: &str, text: &str) -> bool {
        let mut variables = conversation.variables.clone();
        variables.retain(|(name, value)| name.as_str() != Some(wanted) || !value.is_true());
        variables.len() < conversation.variables.len()
            && self.render(&conversation.messages, &variables, false).is_ok_and(|other| other == text)
    }
}
