//! Decides what a record is, from the names of its columns.

use super::{Contents, Each, Example, Json, Rejection};

/// The names of a conversation's list of messages.
const CHATS: [&str; 3] = ["messages", "conversations", "conversation"];
/// The names of a text column, likeliest first.
const TEXTS: [&str; 4] = ["text", "content", "document", "body"];
/// The columns that a chat template gets beside the messages.
const VARIABLES: [&str; 3] = ["tools", "documents", "chat_template_kwargs"];
/// Columns that change which answer is right or how much it counts, in the formats of TRL, Axolotl, LLaMA-Factory and ms-swift.
const DECISIVE: [&str; 14] = [
    "image",
    "images",
    "video",
    "videos",
    "audio",
    "audios",
    "corrected",
    "weight",
    "sample_weight",
    "loss_weight",
    "loss_scale",
    "loss_mask",
    "completion_mask",
    "assistant_masks",
];
/// The parts of a prompt. Of two columns that spell one in different cases, only one would be read.
const PROMPT_PARTS: [&str; 4] = ["input", "context", "system", "history"];
/// The other columns that decide a record's format.
const OTHERS: [&str; 11] = [
    "instruction",
    "output",
    "response",
    "prompt",
    "completion",
    "chosen",
    "rejected",
    "system_prompt",
    "label",
    "kto_tag",
    "role",
];
/// The values of a column `role` that make a record a message of a conversation.
const ROLES: [&str; 10] =
    ["user", "assistant", "system", "developer", "tool", "function", "human", "gpt", "model", "prompter"];
const UNDESIRABLE: &str = "undesirable answers, which are left out";
/// The most unused columns that are remembered.
const MOST_UNUSED: usize = 32;

/// The content of a record.
enum Content<'a> {
    Document(&'a str),
    Completion(&'a str, &'a str),
    Messages(Vec<Json>),
    /// The record only wraps a list of records.
    Records(&'a [Json]),
    /// The record shows what a model should not answer.
    Undesirable,
}

/// A record that remembers which of its columns were read.
struct Record<'a> {
    json: &'a Json,
    used: Vec<&'a str>,
}

/// Passes the example of a record to `each`. `ignores_case` is asked only if a known column is spelled in another case.
pub(super) fn read(
    json: &Json,
    columns: &[String],
    ignores_case: &dyn Fn() -> bool,
    contents: &mut Contents,
    each: &mut Each<'_>,
) -> Result<(), Rejection> {
    if json.is_blank_row() {
        contents.empty += 1;
        return Ok(());
    }
    let known =
        [&CHATS[..], &TEXTS, &VARIABLES, &DECISIVE, &PROMPT_PARTS, &OTHERS].into_iter().flatten().copied();
    let renamed = json.with_names(columns.iter().map(String::as_str).chain(known));
    let json = renamed.as_ref().filter(|_| ignores_case()).unwrap_or(json);
    let mut record = Record { json, used: Vec::new() };
    let (format, content) = record.content(columns).map_err(Rejection::Content)?;
    let is_wrapper = matches!(content, Content::Records(_));
    let is_read = !matches!(content, Content::Undesirable);
    match content {
        Content::Document(text) if text.trim().is_empty() => {
            contents.empty += 1;
            return Ok(());
        }
        Content::Document(text) => each(Example::Document { text, begins: true, ends: true })?,
        Content::Completion(prompt, completion) => {
            contents.empty_answers += u64::from(completion.is_empty());
            each(Example::Completion(prompt, completion))?;
        }
        Content::Messages(messages) => {
            contents.empty_answers += u64::from(messages.iter().any(is_empty_answer));
            each(Example::Conversation(&record.conversation(messages).map_err(Rejection::Content)?))?;
        }
        Content::Undesirable => {}
        Content::Records(records) => records.iter().zip(1_u64..).try_for_each(|(record, number)| {
            read(record, columns, ignores_case, contents, each).map_err(|rejection| match rejection {
                Rejection::Content(reason) => {
                    Rejection::Content(format!("item {number} of {format}: {reason}"))
                }
                disk @ Rejection::Disk(_) => disk,
            })
        })?,
    }
    if !is_wrapper {
        *contents.formats.entry(format).or_default() += 1;
    }
    for (name, value) in json.fields().iter().filter(|_| is_read) {
        if !value.is_empty() && !record.used.contains(&name.as_str()) && contents.unused.len() < MOST_UNUSED {
            contents.unused.insert(name.clone());
        }
    }
    Ok(())
}

impl<'a> Record<'a> {
    /// The record's content, and a description of its format.
    fn content(&mut self, columns: &'a [String]) -> Result<(String, Content<'a>), String> {
        let json = self.json;
        let has = |name: &&str| json.get(name).is_some();
        let filled = |name: &&str| json.get(name).is_some_and(|value| !value.is_empty());
        let answer = ["output", "response"].into_iter().find(has);
        match (json, columns) {
            (Json::Text(text), []) => return Ok(("strings".into(), Content::Document(text))),
            (Json::List(items), []) if is_chat(items) => {
                return Ok(("messages".into(), Content::Messages(items.clone())));
            }
            (Json::Object(_), []) => {}
            (Json::Object(_), [name]) if has(&name.as_str()) => return self.column(name),
            (Json::Object(_), [question, answer]) if has(&question.as_str()) && has(&answer.as_str()) => {
                if answer == "completion" && !self.is_desirable()? {
                    return Ok((UNDESIRABLE.into(), Content::Undesirable));
                }
                let mut text = |name| {
                    self.text(name).map_err(|reason| {
                        reason + "; convert it to text, or leave out --column if it holds messages"
                    })
                };
                let messages = vec![message("user", text(question)?), message("assistant", text(answer)?)];
                return Ok((
                    format!("questions in {question:?} with answers in {answer:?}"),
                    Content::Messages(messages),
                ));
            }
            (Json::Object(_), _) => return self.wrapped(columns),
            _ => return Err("not a JSON object".into()),
        }
        let is_list = |name: &&str| match json.get(name) {
            Some(Json::Text(text)) => text.starts_with('['),
            value => matches!(value, Some(Json::List(_))),
        };
        let chat = CHATS.into_iter().find(is_list);
        let is_answer = chat.is_some() || has(&"completion") || answer.is_some();
        let is_preference = has(&"chosen") && has(&"rejected");
        if is_answer || is_preference {
            self.check_unread()?;
        }
        if is_answer && !self.is_desirable()? {
            Ok((UNDESIRABLE.into(), Content::Undesirable))
        } else if is_preference {
            let format = "the chosen answers of preferences (for DPO, use TRL with the Python package)";
            Ok((format.into(), self.chosen(chat)?))
        } else if let Some(name) = chat {
            self.column(name)
        } else if has(&"prompt") && has(&"completion") {
            Ok(("prompt and completion".into(), self.completion("completion")?))
        } else if let Some(answer) = answer.filter(|_| has(&"instruction")) {
            let format = if answer == "output" { "Alpaca" } else { "Dolly" };
            Ok((format.into(), self.instruction(answer)?))
        } else if json.get("role").is_some_and(is_role) && (has(&"content") || has(&"text")) {
            Err("this is a single message; put each conversation into {\"messages\": [...]}".into())
        } else if json
            .get("segments")
            .and_then(list)
            .is_some_and(|all| all.iter().any(|one| one.get("label").is_some()))
        {
            Err("segments with labels are not supported; convert them to messages, or to prompt and completion".into())
        } else if let Some(name) = TEXTS.into_iter().find(filled).or(TEXTS.into_iter().find(has)) {
            Ok((format!("text in {name:?}"), Content::Document(self.text(name)?)))
        } else {
            self.wrapped(columns)
        }
    }

    /// Refuses a column without which an answer would be learned wrongly.
    fn check_unread(&self) -> Result<(), String> {
        let is_set =
            |value: &Json| !value.is_empty() && !matches!(value, Json::List(items) if items.is_empty());
        self.json.fields().iter().filter(|(_, value)| is_set(value)).try_for_each(|(name, _)| {
            match PROMPT_PARTS.iter().find(|part| name != *part && name.eq_ignore_ascii_case(part)) {
                Some(part) => Err(format!("the column {name:?} would not be read beside {part:?}; remove one of them")),
                None if DECISIVE.contains(&name.as_str()) => Err(format!(
                    "the column {name:?} may change what should be learned, but is not supported; remove it, name the \
                     columns to read with --column, or use TRL with the Python package"
                )),
                None => Ok(()),
            }
        })
    }

    /// The value of a column, which is null if there is none.
    fn take(&mut self, name: &'a str) -> &'a Json {
        self.used.push(name);
        self.json.get(name).unwrap_or(&Json::Null)
    }

    fn text(&mut self, name: &'a str) -> Result<&'a str, String> {
        match self.take(name) {
            Json::Text(text) => Ok(text),
            Json::Null => Ok(""),
            _ => Err(format!("{name} is not a string")),
        }
    }

    /// A column of messages or of text.
    fn column(&mut self, name: &'a str) -> Result<(String, Content<'a>), String> {
        let value = self.take(name);
        match list(value).filter(|items| is_chat(items) || CHATS.contains(&name)) {
            Some(items) => {
                let is_shared = items.first().is_some_and(|first| first.get("from").is_some());
                let format = if is_shared { "ShareGPT" } else { "messages" };
                let format =
                    if CHATS.contains(&name) { format.into() } else { format!("{format} in {name:?}") };
                Ok((format, Content::Messages(items)))
            }
            None if CHATS.contains(&name) && matches!(value, Json::Text(text) if text.starts_with('[')) => {
                Err(format!(
                    "{name} looks like a list, but is not a list of messages in JSON; save it with json.dumps"
                ))
            }
            None => Ok((format!("text in {name:?}"), Content::Document(self.text(name)?))),
        }
    }

    /// The only list of a record without known columns, such as `{"data": [...]}`.
    fn wrapped(&mut self, columns: &'a [String]) -> Result<(String, Content<'a>), String> {
        let fields = self.json.fields();
        let mut lists = fields.iter().filter_map(|(name, value)| match value {
            Json::List(items) if matches!(items.first(), Some(Json::Object(_))) => Some((name, items)),
            _ => None,
        });
        if let (Some((name, items)), None) = (lists.next(), lists.next())
            && !is_chat(items)
        {
            self.used.push(name);
            return Ok((format!("{name:?}"), Content::Records(items)));
        }
        let names: Vec<&str> = fields.iter().map(|(name, _)| name.as_str()).collect();
        let wanted =
            columns.iter().find(|name| self.json.get(name).is_none()).map_or(TEXTS[0], String::as_str);
        Err(format!(
            "it has no column {wanted:?}; it has {}. Use --column NAME for a column of texts or messages, or \
             --column QUESTION,ANSWER for two",
            names.join(", ")
        ))
    }

    /// TRL's `prompt` and `completion`, which are both strings or both lists of messages.
    fn completion(&mut self, name: &'a str) -> Result<Content<'a>, String> {
        let chat = |value: &Json| list(value).filter(|items| is_chat(items));
        let (Some(messages), Some(completion)) = (chat(self.take("prompt")), chat(self.take(name))) else {
            return Ok(Content::Completion(self.text("prompt")?, self.text(name)?));
        };
        Ok(continued(messages, completion))
    }

    /// What KTO's column says, under the names that TRL and LLaMA-Factory give it.
    fn is_desirable(&mut self) -> Result<bool, String> {
        let Some(name) = ["label", "kto_tag"].into_iter().find(|name| self.json.get(name).is_some()) else {
            return Ok(true);
        };
        let truth = match self.json.get(name) {
            Some(Json::Bool(truth)) => *truth,
            Some(Json::Text(text)) if let Ok(truth) = text.to_lowercase().parse() => truth,
            Some(Json::Number(number)) if number.as_f64() == Some(0.0) => {
                return Err(format!(
                    "{name} is 0, which may mark an undesirable answer; write true and false, or rename that column"
                ));
            }
            _ => return Ok(true),
        };
        self.used.push(name);
        Ok(truth)
    }

    /// The preferred answer, after the conversation in the column `chat` if there is one.
    fn chosen(&mut self, chat: Option<&'a str>) -> Result<Content<'a>, String> {
        self.take("rejected");
        let (json, chosen) = (self.json, self.take("chosen"));
        let messages = |name: &str| json.get(name).and_then(list).filter(|items| is_chat(items));
        match (messages("chosen"), chat.and_then(|name| list(self.take(name))), chosen) {
            (Some(_), ..) if messages("prompt").is_some() => self.completion("chosen"),
            (Some(mut whole), ..) if whole.len() > 1 => {
                let last = whole.split_off(whole.len() - 1);
                Ok(continued(whole, last))
            }
            (Some(answer), Some(before), _) => Ok(continued(before, answer)),
            (None, Some(before), Json::Object(_)) => Ok(continued(before, vec![chosen.clone()])),
            (None, None, Json::Text(_)) if json.get("instruction").is_some() => self.instruction("chosen"),
            (None, None, Json::Text(_)) if json.get("prompt").is_some() => self.completion("chosen"),
            _ => Err("this is preference data without a known prompt; use --column QUESTION,chosen to learn the chosen \
                      answers, or TRL with the Python package for DPO"
                .into()),
        }
    }

    /// An instruction with an optional input, after any earlier turns in `history`.
    fn instruction(&mut self, answer: &'a str) -> Result<Content<'a>, String> {
        let mut messages = Vec::new();
        let history = self.take("history");
        let turns = if history.is_empty() { Some(Vec::new()) } else { list(history) };
        for turn in turns.ok_or("history is not a list of pairs in JSON")? {
            let Json::List(turn) = turn else { return Err("history is not a list of pairs".into()) };
            let [Json::Text(question), Json::Text(answer)] = &turn[..] else {
                return Err("history is not a list of pairs".into());
            };
            messages.extend([message("user", question), message("assistant", answer)]);
        }
        let parts = [self.text("instruction")?, self.text("input")?, self.text("context")?];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.trim().is_empty()).collect();
        messages.extend([message("user", &parts.join("\n\n")), message("assistant", self.text(answer)?)]);
        Ok(Content::Messages(messages))
    }

    /// The messages, after the record's system prompt, and the template's other variables, as JSON.
    fn conversation(&mut self, mut messages: Vec<Json>) -> Result<String, String> {
        let is_system = |first: &Json| {
            ["role", "from"].iter().any(|name| first.get(name) == Some(&Json::Text("system".into())))
        };
        if !messages.first().is_some_and(is_system) {
            let system =
                [self.text("system")?, self.text("system_prompt")?].into_iter().find(|text| !text.is_empty());
            messages.splice(..0, system.map(|text| message("system", text)));
        }
        let mut fields = vec![("messages", Json::List(messages))];
        for name in VARIABLES {
            match self.take(name) {
                value if value.is_empty() => {}
                Json::Text(text) => {
                    fields.push((
                        name,
                        serde_json::from_str(text).map_err(|error| format!("{name} is not JSON: {error}"))?,
                    ));
                }
                value => fields.push((name, value.clone())),
            }
        }
        serde_json::to_string(&Json::object(fields)).map_err(|error| error.to_string())
    }
}

/// A conversation of which only the last `answers` are learned.
fn continued<'a>(mut messages: Vec<Json>, answers: Vec<Json>) -> Content<'a> {
    for message in &mut messages {
        if let Json::Object(fields) = message {
            fields.push(("weight".into(), Json::Number(0.into())));
        }
    }
    messages.extend(answers);
    Content::Messages(messages)
}

fn message(role: &str, content: &str) -> Json {
    Json::object([("role", Json::Text(role.into())), ("content", Json::Text(content.into()))])
}

/// The items of a list, which a table may hold as a string of JSON.
fn list(value: &Json) -> Option<Vec<Json>> {
    match value {
        Json::List(items) => Some(items.clone()),
        Json::Text(text) if text.starts_with('[') => serde_json::from_str(text).ok(),
        _ => None,
    }
}

/// Whether it is an assistant's message with neither text nor a tool call.
fn is_empty_answer(message: &Json) -> bool {
    let role = message.get("role").or(message.get("from"));
    let parts = ["content", "value", "tool_calls", "function_call", "function_calls"];
    matches!(role, Some(Json::Text(role)) if role == "assistant" || role == "gpt")
        && parts.iter().filter_map(|name| message.get(name)).all(Json::is_empty)
}

fn is_role(value: &Json) -> bool {
    matches!(value, Json::Text(text) if ROLES.iter().any(|role| role.eq_ignore_ascii_case(text.trim())))
}

fn is_chat(items: &[Json]) -> bool {
    items.first().is_some_and(|first| first.get("role").or(first.get("from")).is_some())
}
