//! Renders conversations with a model's own chat template, as `apply_chat_template` of `transformers` does, and finds
//! the text that the assistant writes.

mod changes;
mod conversation;
mod fields;
mod jinja;
mod json;
mod marked;
mod spans;
mod turns;

use super::companions::Companions;
use crate::data::Tokenizer;
use conversation::Conversation;
use minijinja::value::Serde;
use minijinja::{Environment, Value};
use serde_json::Map;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::OnceLock;
use turns::Turns;

/// The names of the usual template, and of the one that some models have for conversations with tools.
const DEFAULT: &str = "default";
const TOOL_USE: &str = "tool_use";
/// The special tokens that templates may refer to.
const TOKENS: [&str; 7] =
    ["bos_token", "eos_token", "pad_token", "unk_token", "sep_token", "cls_token", "mask_token"];

/// A model's Jinja chat template.
#[derive(Debug)]
pub struct ChatTemplate {
    /// With the filters and functions of `transformers`.
    environment: Environment<'static>,
    /// With MiniJinja's own, for sessions of rules 5.
    builtin: Environment<'static>,
    tokens: Map<String, serde_json::Value>,
    /// Whether the source has `{% generation %}` blocks.
    has_blocks: bool,
    /// Whether it writes content only if that is a list of parts, as those of many multimodal models do.
    needs_parts: bool,
    /// Determined at the first use. A template is only ever used with its own model's tokenizer.
    turns: OnceLock<Turns>,
}

/// A rendered conversation.
#[derive(Debug)]
pub struct Rendered {
    /// The text of `apply_chat_template`.
    pub text: String,
    /// The byte ranges of the assistant's turns that are learned, each with its end token.
    pub learned: Vec<Range<usize>>,
    /// What the conversation has, but the template did not write.
    pub omitted: Vec<Omission>,
}

/// What a conversation has that its author may not have intended.
#[derive(Debug)]
pub struct Findings {
    /// The names of its fields that neither Driftless nor the template reads.
    pub unread: BTreeSet<String>,
    /// Whether one of the user's messages has no text.
    pub has_empty_question: bool,
}

/// A part of a conversation that a template leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Omission {
    /// A message, or some of its text.
    Message,
    /// The reasoning of an answer.
    Reasoning,
    /// A tool call.
    ToolCall,
    /// The definitions of the tools.
    Tools,
}

impl ChatTemplate {
    /// The chat template of a model, if it has one.
    ///
    /// # Errors
    /// Fails with a message if the template does not parse.
    pub fn of(companions: &Companions) -> Result<Option<ChatTemplate>, String> {
        let Some(source) = companions.chat_template() else { return Ok(None) };
        let mut builtin = jinja::environment()?;
        let has_blocks = jinja::add_template(&mut builtin, DEFAULT, source)?;
        let mut environment = jinja::as_in_transformers(builtin.clone());
        if let Some(source) = companions.tool_template() {
            jinja::add_template(&mut environment, TOOL_USE, source)?;
        }
        let tokens =
            TOKENS.iter().filter_map(|name| Some(((*name).into(), companions.token(name)?))).collect();
        let turns = OnceLock::new();
        let plain = ChatTemplate { environment, builtin, tokens, has_blocks, needs_parts: false, turns };
        let needs_parts = !plain.writes_content(Value::clone) && plain.writes_content(conversation::in_parts);
        Ok(Some(ChatTemplate { needs_parts, ..plain }))
    }

    /// Whether it writes a question and its answer, if their messages have this `form`.
    fn writes_content(&self, form: fn(&Value) -> Value) -> bool {
        let probes = [("user", "driftless-question"), ("assistant", "driftless-answer")];
        let messages = probes.map(|(role, content)| form(&conversation::message(role, content)));
        let text = self.render(&messages, &[], false).unwrap_or_default();
        probes.iter().all(|(_, content)| text.contains(content))
    }

    /// Renders a conversation for training, and returns what the user should know about it. `json` is an object with `messages`, and optionally
    /// `tools`, `documents` and `chat_template_kwargs`.
    ///
    /// # Errors
    /// Fails if it is not a conversation, the template rejects it, or the assistant's turns cannot be found.
    pub fn conversation(&self, json: &str, tokenizer: &Tokenizer) -> Result<(Rendered, Findings), String> {
        let mut conversation = Conversation::parse(json)?;
        self.convert_unread(&mut conversation);
        let render = |conversation: &mut Conversation| {
            let text = self.render(&conversation.messages, &conversation.variables, false);
            // Many templates can only concatenate strings, but a tool call often comes without content.
            match text.is_err() && conversation.fill_in_content() {
                true => self.render(&conversation.messages, &conversation.variables, false),
                false => text,
            }
        };
        let mut text = render(&mut conversation);
        if conversation.parse_arguments(text.as_deref().unwrap_or_default()) {
            text = render(&mut conversation);
        }
        let rendered = spans::find(self, &conversation, text?, tokenizer)?;
        let mut questions =
            conversation.messages.iter().filter(|message| conversation::has_role(message, "user"));
        let has_empty_question = questions.any(|message| conversation::content_of(message).trim().is_empty());
        let unread = self.unread_fields(&conversation, &rendered.text);
        Ok((rendered, Findings { unread, has_empty_question }))
    }

    /// Renders messages, each a role and its content, followed by the start of the assistant's turn.
    ///
    /// # Errors
    /// Fails if the template rejects them.
    pub fn prompt(&self, messages: &[(&str, &str)]) -> Result<String, String> {
        let messages: Vec<Value> =
            messages.iter().map(|(role, content)| conversation::message(role, content)).collect();
        self.render(&messages, &[], true)
    }

    /// The special token that ends an assistant's turn, if there is one.
    #[must_use]
    pub fn end_token(&self, tokenizer: &Tokenizer) -> Option<u32> {
        self.turns(tokenizer).end_token
    }

    fn turns(&self, tokenizer: &Tokenizer) -> &Turns {
        self.turns.get_or_init(|| Turns::of(self, tokenizer).unwrap_or_default())
    }

    fn render(
        &self,
        messages: &[Value],
        variables: &[(Value, Value)],
        prompts: bool,
    ) -> Result<String, String> {
        let has_tools = variables.iter().any(|(name, _)| name.as_str() == Some("tools"));
        let name =
            if has_tools && self.environment.get_template(TOOL_USE).is_ok() { TOOL_USE } else { DEFAULT };
        let tokens =
            self.tokens.iter().map(|(name, token)| (Value::from(name.as_str()), Value::from(Serde(token))));
        let absent = ["tools", "documents"].map(|name| (Value::from(name), Value::from(())));
        let form = if self.needs_parts { conversation::in_parts } else { Value::clone };
        let messages: Vec<Value> = messages.iter().map(form).collect();
        let given = [("messages", Value::from(messages)), ("add_generation_prompt", prompts.into())];
        let given = given.map(|(name, value)| (Value::from(name), value));
        let all = tokens.chain(absent).chain(variables.iter().cloned()).chain(given);
        jinja::render(&self.environment, name, Value::from_pairs(all))
    }
}
