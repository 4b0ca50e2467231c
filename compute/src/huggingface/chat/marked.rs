//! The text format in which sessions of rules 5 store conversations. Its output must not change, because the
//! manifests of those sessions hold its hash.

use super::ChatTemplate;
use super::conversation::role_named;
use crate::data::chats::{END, LEARNED, without_marks};
use minijinja::value::Serde;
use serde_json::{Map, Value, json};

impl ChatTemplate {
    /// Renders a conversation in the chat dataset format of rules 5, with the content of the assistant's messages
    /// marked.
    ///
    /// # Errors
    /// Fails if `chat` is not a conversation, or the template rejects it.
    pub fn write(&self, chat: &Map<String, Value>) -> Result<String, String> {
        let messages = messages_of(chat)?;
        let is_answer = |message: &Map<String, Value>| message["role"] == "assistant";
        if !messages.iter().any(is_answer) {
            return Err("the conversation has no \"assistant\" message".into());
        }
        let plain = self.render_sorted(&messages, chat)?;
        // A template may trim the white space around a message.
        for trim in [str::to_owned, |said: &str| said.trim().to_owned()] {
            let mut marked = messages.clone();
            for message in marked.iter_mut().filter(|message| is_answer(message)) {
                let said = trim(message["content"].as_str().unwrap_or_default());
                message.insert("content".into(), format!("{}{said}{}", LEARNED[0], LEARNED[1]).into());
            }
            let mut text = self.render_sorted(&marked, chat)?;
            let answers = messages.iter().filter(|message| is_answer(message)).count();
            let marks = text.chars().filter(|one| LEARNED.contains(one));
            if text.replace(LEARNED, "") == plain && marks.eq(LEARNED.repeat(answers)) {
                text.push(END);
                return Ok(text);
            }
        }
        Err("the model's chat template alters the assistant's messages: remove reasoning and tool calls from them".into())
    }

    /// Renders with sorted keys and MiniJinja's own filters.
    fn render_sorted(
        &self,
        messages: &[Map<String, Value>],
        chat: &Map<String, Value>,
    ) -> Result<String, String> {
        let mut known = self.tokens.clone();
        known.extend([
            ("messages".to_owned(), json!(messages)),
            ("add_generation_prompt".to_owned(), json!(false)),
            ("tools".to_owned(), chat.get("tools").cloned().unwrap_or_default()),
        ]);
        super::jinja::render(&self.builtin, super::DEFAULT, Serde(known).into())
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
        let role = role_named(role, number)?;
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
    use crate::huggingface::Companions;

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
