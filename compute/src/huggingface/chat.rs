//! Renders conversations with a model's own chat template, and marks the assistant's messages for the loss.

use super::companions::Companions;
use crate::data::chats::{END, LEARNED, without_marks};
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{Environment, Error, ErrorKind};
use minijinja_contrib::pycompat::unknown_method_callback;
use serde_json::{Map, Value, json};

/// The most instructions that a template may execute, because it is untrusted input.
const STEPS: u64 = 10_000_000;
const NAME: &str = "chat";
/// The special tokens that templates may refer to.
const TOKENS: [&str; 4] = ["bos_token", "eos_token", "pad_token", "unk_token"];

/// The accepted message roles.
const ROLES: [&str; 7] = ["system", "developer", "user", "assistant", "tool", "function", "ipython"];

/// A model's Jinja chat template.
#[derive(Debug)]
pub struct ChatTemplate {
    environment: Environment<'static>,
    tokens: Map<String, Value>,
}

impl ChatTemplate {
    /// The chat template of a model, if it has one.
    ///
    /// # Errors
    /// Fails with a message if the template does not parse.
    pub fn of(companions: &Companions) -> Result<Option<ChatTemplate>, String> {
        let Some(source) = companions.chat_template() else { return Ok(None) };
        // Remove the blocks that mark the assistant's text for other trainers. Here the messages themselves are
        // marked.
        let blocks = [
            ("endgeneration", "endif"),
            (" generation %}", " if true %}"),
            (" generation -%}", " if true -%}"),
        ];
        let source = blocks.iter().fold(source.to_owned(), |source, (from, to)| source.replace(from, to));
        let mut environment = Environment::new();
        let syntax = SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).build();
        environment.set_syntax(syntax.map_err(|error| error.to_string())?);
        environment.set_fuel(Some(STEPS));
        environment.set_unknown_method_callback(unknown_method_callback);
        let refuse = |reason: String| Err::<String, _>(Error::new(ErrorKind::InvalidOperation, reason));
        environment.add_function("raise_exception", refuse);
        let added = environment.add_template_owned(NAME, source);
        added.map_err(|error| format!("the model's chat template cannot be read: {error}"))?;
        let tokens = TOKENS.iter().filter_map(|name| Some(((*name).into(), companions.token(name)?)));
        Ok(Some(ChatTemplate { environment, tokens: tokens.collect() }))
    }

    /// Renders a conversation in the chat dataset format, with the assistant's messages marked.
    ///
    /// # Errors
    /// Fails if `chat` is not a conversation, or the template rejects it.
    pub fn write(&self, chat: &Map<String, Value>) -> Result<String, String> {
        let messages = messages_of(chat)?;
        let is_answer = |message: &Map<String, Value>| message["role"] == "assistant";
        if !messages.iter().any(is_answer) {
            return Err("the conversation has no \"assistant\" message".into());
        }
        let plain = self.render(&messages, chat)?;
        // A template may trim the white space around a message.
        for trim in [str::to_owned, |said: &str| said.trim().to_owned()] {
            let mut marked = messages.clone();
            for message in marked.iter_mut().filter(|message| is_answer(message)) {
                let said = trim(message["content"].as_str().unwrap_or_default());
                message.insert("content".into(), format!("{}{said}{}", LEARNED[0], LEARNED[1]).into());
            }
            let mut text = self.render(&marked, chat)?;
            if text.replace(LEARNED, "") == plain {
                text.push(END);
                return Ok(text);
            }
        }
        Err("the model's chat template alters the assistant's messages: remove reasoning and tool calls from them".into())
    }

    fn render(&self, messages: &[Map<String, Value>], chat: &Map<String, Value>) -> Result<String, String> {
        let mut known = self.tokens.clone();
        known.extend([
            ("messages".to_owned(), json!(messages)),
            ("add_generation_prompt".to_owned(), json!(false)),
            ("tools".to_owned(), chat.get("tools").cloned().unwrap_or_default()),
        ]);
        let template = self.environment.get_template(NAME);
        let template = template.and_then(|template| template.render(Serde(known)));
        template.map_err(|error| {
            format!(
                "the model's chat template rejected the conversation: {}",
                error.detail().unwrap_or("no reason was given")
            )
        })
    }
}

/// The messages of a conversation, in either the `role` and `content` form or the `from` and `value` form.
fn messages_of(chat: &Map<String, Value>) -> Result<Vec<Map<String, Value>>, String> {
    let said = ["messages", "conversations"].iter().find_map(|name| chat.get(*name)?.as_array());
    let said = said.ok_or("the conversation has no \"messages\" list")?;
    let text_of = |message: &Value| {
        let content = message.get("content").or(message.get("value"))?;
        match content {
            Value::String(text) => Some(without_marks(text)),
            Value::Null => Some(String::new()),
            Value::Array(parts) => {
                parts.iter().map(|part| part.get("text")?.as_str().map(without_marks)).collect()
            }
            _ => None,
        }
    };
    let one = |(message, number): (&Value, usize)| {
        let role = message.get("role").or(message.get("from")).and_then(Value::as_str);
        let (role, text) = role
            .zip(text_of(message))
            .ok_or_else(|| format!("message {number} is not {{\"role\": \"...\", \"content\": \"...\"}}"))?;
        let role = role.trim().to_lowercase();
        let role = match role.as_str() {
            "human" => "user",
            "gpt" | "bot" | "model" => "assistant",
            role if ROLES.contains(&role) => role,
            role => {
                return Err(format!(
                    "message {number} has the unknown role {role:?}; use one of {}",
                    ROLES.join(", ")
                ));
            }
        };
        let mut known = message.as_object().cloned().unwrap_or_default();
        ["from", "value"].iter().for_each(|name| drop(known.remove(*name)));
        known.extend([("role".to_owned(), json!(role)), ("content".to_owned(), json!(text))]);
        Ok(known)
    };
    said.iter().zip(1..).map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Templates like those of SmolLM2-Instruct and Llama 3.
    const CHATML: &str = "{% for message in messages %}{% if loop.first and messages[0]['role'] != 'system' %}{{ '<|im_start|>system\nBe kind<|im_end|>\n' }}{% endif %}{{'<|im_start|>' + message['role'] + '\n' + message['content'] + '<|im_end|>' + '\n'}}{% endfor %}{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}";
    const TRIMMED: &str = "{%- for message in messages %}\n    {{- bos_token if loop.first }}<{{ message['role'] }}>\n    {%- if message.role == 'assistant' %}\n        {%- generation %}{{- message['content'] | trim + eos_token }}{%- endgeneration %}\n    {%- else %}{{ message['content'].strip() }}{% endif %}\n{%- endfor %}";

    fn template(source: &str) -> ChatTemplate {
        let folder = tempfile::tempdir().unwrap();
        let config =
            json!({ "chat_template": source, "bos_token": "<s>", "eos_token": { "content": "</s>" } });
        std::fs::write(folder.path().join("config.json"), "{}").unwrap();
        std::fs::write(folder.path().join("tokenizer_config.json"), config.to_string()).unwrap();
        ChatTemplate::of(&Companions::of_folder(folder.path()).unwrap()).unwrap().unwrap()
    }

    fn write(template: &ChatTemplate, chat: Value) -> Result<String, String> {
        template.write(chat.as_object().unwrap())
    }

    #[test]
    fn answers_are_marked_where_the_template_puts_them() {
        let chat = json!({ "messages": [
            { "role": "user", "content": "Hi" }, { "role": "assistant", "content": " Yo\u{2} " }
        ] });
        assert_eq!(
            write(&template(CHATML), chat.clone()).unwrap(),
            "<|im_start|>system\nBe kind<|im_end|>\n<|im_start|>user\nHi<|im_end|>\n<|im_start|>assistant\n\u{2} Yo \u{3}<|im_end|>\n\u{1e}"
        );
        assert_eq!(write(&template(TRIMMED), chat).unwrap(), "<s><user>Hi<assistant>\u{2}Yo\u{3}</s>\u{1e}");
        let shared = json!({ "conversations": [
            { "from": "Human ", "value": "Hi" }, { "from": "gpt", "value": "Yo" }
        ] });
        assert_eq!(
            write(&template(TRIMMED), shared).unwrap(),
            "<s><user>Hi<assistant>\u{2}Yo\u{3}</s>\u{1e}"
        );
    }

    #[test]
    fn invalid_conversations_are_rejected_with_a_reason() {
        let strict = template("{{ raise_exception('roles must alternate') }}");
        let said = |role: &str| json!({ "messages": [{ "role": role, "content": "Hi" }] });
        for (template, chat, expected) in [
            (&strict, said("assistant"), "rejected the conversation: roles must alternate"),
            (&strict, said("user"), "has no \"assistant\" message"),
            (&strict, json!({ "messages": ["Hi"] }), "message 1 is not"),
            (&strict, said("usér"), "unknown role \"usér\"; use one of system"),
            (
                &template("{{ messages[0].content[:1] }}"),
                said("assistant"),
                "alters the assistant's messages",
            ),
            (
                &template("{% for i in range(9999999) %}{{ i }}{% endfor %}"),
                said("assistant"),
                "rejected the conversation",
            ),
        ] {
            let refused = write(template, chat).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
