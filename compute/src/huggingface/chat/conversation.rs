//! Checks a conversation from a dataset, and gives its messages the form that templates expect.

use std::collections::BTreeSet;

use minijinja::Value;
use minijinja::value::ValueKind;

/// The accepted message roles.
const ROLES: [&str; 7] = ["system", "developer", "user", "assistant", "tool", "function", "ipython"];
/// The names under which datasets store reasoning, the usual one first.
pub(super) const REASONING: [&str; 3] = ["reasoning_content", "thinking", "reasoning"];
/// The names under which they store tool calls: the usual one, OpenAI's older one, and that of OLMo.
pub(super) const CALLS: [&str; 3] = ["tool_calls", "function_call", "function_calls"];
/// The fields that say whether an answer is learned, in the formats of OpenAI, Axolotl, ms-swift, LLaMA-Factory, torchtune and
/// others. `masked` says the opposite.
const MARKS: [&str; 10] = [
    "weight",
    "train",
    "training",
    "trainable",
    "loss",
    "loss_scale",
    "loss_weight",
    "loss_mask",
    "step_loss_mask",
    "masked",
];

/// A conversation. Its objects keep their keys in the dataset's order.
pub(super) struct Conversation {
    pub(super) messages: Vec<Value>,
    /// For each message, whether it is an answer that is learned.
    pub(super) learned: Vec<bool>,
    /// The template's other variables, such as `tools`.
    pub(super) variables: Vec<(Value, Value)>,
    /// The fields of messages that have no effect, whatever the template.
    pub(super) unread: BTreeSet<String>,
}

impl Conversation {
    pub(super) fn parse(json: &str) -> Result<Conversation, String> {
        let all: Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let messages = field(&all, "messages").filter(|messages| messages.kind() == ValueKind::Seq);
        let messages = items(&messages.ok_or("the conversation has no \"messages\" list")?);
        let mut unread = BTreeSet::new();
        let messages =
            messages.iter().zip(1..).map(|(message, number)| normalized(message, number, &mut unread));
        let messages: Vec<Value> = messages.collect::<Result<_, _>>()?;
        let learned = messages.iter().zip(1..).map(|(message, number)| is_learned(message, number));
        let learned: Vec<bool> = learned.collect::<Result<_, _>>()?;
        if !learned.contains(&true) {
            return Err("the conversation has no \"assistant\" message to learn".into());
        }
        let mut variables = field(&all, "chat_template_kwargs").map_or(Vec::new(), |more| pairs(&more));
        variables.extend(
            ["tools", "documents"].iter().filter_map(|name| Some(((*name).into(), field(&all, name)?))),
        );
        Ok(Conversation { messages, learned, variables, unread })
    }

    /// The fields of messages that only a template can give an effect, each with the role of its message.
    pub(super) fn other_fields(&self) -> BTreeSet<(String, String)> {
        let mut others = BTreeSet::new();
        for message in &self.messages {
            let role = field(message, "role").unwrap_or_default().to_string();
            let is_read = |name: &str| match name {
                "role" | "content" => true,
                _ if REASONING.contains(&name) => field(message, name) == field(message, REASONING[0]),
                _ if MARKS.contains(&name) => role == "assistant" || mark(message, name) == Some(Ok(false)),
                _ => CALLS.contains(&name),
            };
            others.extend(filled(message).filter(|name| !is_read(name)).map(|name| (role.clone(), name)));
        }
        others
    }

    /// The conversation with the fields for which `is_chosen`, given the role and the name, set to `value` or else removed.
    pub(super) fn with_fields(
        &self,
        is_chosen: impl Fn(&str, &str) -> bool,
        value: Option<&str>,
    ) -> Vec<Value> {
        let changed = |message: &Value| {
            let role = field(message, "role").unwrap_or_default().to_string();
            let pair = |(name, old): (Value, Value)| match is_chosen(&role, &name.to_string()) {
                true => Some((name, Value::from(value?))),
                false => Some((name, old)),
            };
            Value::from_pairs(pairs(message).into_iter().filter_map(pair))
        };
        self.messages.iter().map(changed).collect()
    }

    /// Whether a message has this field.
    pub(super) fn has_field(&self, name: &str) -> bool {
        self.messages.iter().any(|message| field(message, name).is_some_and(|value| value.is_true()))
    }

    /// Makes each `function_call` a tool call.
    pub(super) fn convert_function_calls(&mut self) {
        for message in self.messages.iter_mut().filter(|message| field(message, CALLS[0]).is_none()) {
            if let Some(calls) = field(message, CALLS[1]).and_then(|call| tool_calls(&call)) {
                *message = with(message, CALLS[0], calls);
            }
        }
    }

    /// Moves the tools that the first message defines in the field `name` to where templates expect them, unless there are others.
    pub(super) fn move_tools(&mut self, name: &str) {
        let has_tools =
            self.variables.iter().any(|(name, tools)| name.as_str() == Some("tools") && tools.is_true());
        let Some(tools) =
            field(&self.messages[0], name).and_then(|tools| tool_calls(&tools)).filter(|_| !has_tools)
        else {
            return;
        };
        self.variables.push(("tools".into(), tools));
        self.messages[0] = without(&self.messages[0], &[name]);
    }

    /// Parses the arguments of tool calls that are strings of JSON, as OpenAI writes them, unless the `text` has them as they
    /// are. Returns whether there were any.
    pub(super) fn parse_arguments(&mut self, text: &str) -> bool {
        let calls = self
            .messages
            .iter()
            .filter_map(|message| field(message, CALLS[0]))
            .flat_map(|calls| items(&calls));
        let arguments =
            calls.filter_map(|call| field(&field(&call, "function").unwrap_or(call), "arguments"));
        // The longest are the least likely to be in the text by chance.
        let longest = arguments.filter_map(|given| given.as_str().map(str::to_owned)).max_by_key(String::len);
        let is_kept =
            |json: String| text.contains(&json) && !text.contains(&serde_json::Value::from(json).to_string());
        if longest.is_none_or(is_kept) {
            return false;
        }
        let parsed = |function: &Value| {
            let object = serde_json::from_str::<Value>(field(function, "arguments")?.as_str()?).ok();
            Some(with(function, "arguments", object.filter(|one| one.kind() == ValueKind::Map)?))
        };
        for message in &mut self.messages {
            let Some(calls) = field(message, "tool_calls") else { continue };
            let call = |call: Value| match field(&call, "function") {
                Some(function) => {
                    parsed(&function).map_or(call.clone(), |function| with(&call, "function", function))
                }
                None => parsed(&call).unwrap_or(call),
            };
            *message = with(message, "tool_calls", items(&calls).into_iter().map(call).collect::<Vec<_>>());
        }
        true
    }

    /// Replaces null and missing content with an empty string. Returns whether there was any.
    pub(super) fn fill_in_content(&mut self) -> bool {
        let lacking = self.messages.iter_mut().filter(|message| field(message, "content").is_none());
        lacking.map(|message| *message = with(message, "content", "")).count() > 0
    }
}

pub(super) fn message(role: &str, content: &str) -> Value {
    Value::from_pairs([("role", role), ("content", content)])
}

/// The message with its content as a list of one text part.
pub(super) fn in_parts(message: &Value) -> Value {
    let Some(text) = field(message, "content") else { return message.clone() };
    with(message, "content", vec![Value::from_pairs([("type", Value::from("text")), ("text", text)])])
}

/// A field of an object, unless it is missing or null.
pub(super) fn field(object: &Value, name: &str) -> Option<Value> {
    object.get_attr(name).ok().filter(|value| !value.is_undefined() && !value.is_none())
}

/// The object with one field replaced or added.
pub(super) fn with(object: &Value, name: &str, value: impl Into<Value>) -> Value {
    Value::from_pairs(pairs(object).into_iter().chain([(Value::from(name), value.into())]))
}

pub(super) fn without(object: &Value, names: &[&str]) -> Value {
    Value::from_pairs(
        pairs(object).into_iter().filter(|(key, _)| !key.as_str().is_some_and(|name| names.contains(&name))),
    )
}

/// The names of the fields that are neither null nor empty.
fn filled(object: &Value) -> impl Iterator<Item = String> {
    pairs(object)
        .into_iter()
        .filter(|(_, value)| !value.is_none() && value.len() != Some(0))
        .map(|(name, _)| name.to_string())
}

/// The content of a message as text.
pub(super) fn content_of(message: &Value) -> String {
    field(message, "content").unwrap_or_default().to_string()
}

pub(super) fn items(list: &Value) -> Vec<Value> {
    list.try_iter().map_or(Vec::new(), Iterator::collect)
}

fn pairs(object: &Value) -> Vec<(Value, Value)> {
    items(object).into_iter().filter_map(|key| Some((key.clone(), object.get_item(&key).ok()?))).collect()
}

pub(super) fn has_role(message: &Value, role: &str) -> bool {
    field(message, "role").is_some_and(|found| found.as_str() == Some(role))
}

/// The usual name of the role of message `number`.
pub(super) fn role_named(name: &str, number: usize) -> Result<&'static str, String> {
    match name.trim().to_lowercase().as_str() {
        "human" => Ok("user"),
        "gpt" | "bot" | "model" | "function_call" => Ok("assistant"),
        "observation" => Ok("tool"),
        name => ROLES.into_iter().find(|role| *role == name).ok_or_else(|| {
            format!("message {number} has the unknown role {name:?}; use one of {}", ROLES.join(", "))
        }),
    }
}

/// Converts ShareGPT's `from` and `value`, joins content parts, and names reasoning as `transformers` does.
fn normalized(given: &Value, number: usize, unread: &mut BTreeSet<String>) -> Result<Value, String> {
    let malformed = || format!("message {number} is not {{\"role\": \"...\", \"content\": \"...\"}}");
    let name = field(given, "role").or_else(|| field(given, "from")).ok_or_else(malformed)?.to_string();
    let role = role_named(&name, number)?;
    // Tabular formats give every message every field, but templates test whether a field exists.
    let kept = pairs(given).into_iter().filter(|(key, value)| match key.as_str() {
        Some("content") => true,
        Some("from" | "value") => false,
        Some("tool_calls") => value.is_true(),
        _ => !value.is_none(),
    });
    let mut message = with(&Value::from_pairs(kept), "role", role);
    if let Some(reasoning) = REASONING.iter().find_map(|name| field(given, name)) {
        let thinking = field(given, REASONING[1]).unwrap_or_else(|| reasoning.clone());
        message = with(&with(&message, REASONING[1], thinking), REASONING[0], reasoning);
    }
    if field(given, "content")
        .zip(field(given, "value"))
        .is_some_and(|(one, other)| one != other && other.is_true())
    {
        unread.insert("value".into());
    }
    let Some(content) = field(given, "content").or_else(|| field(given, "value")) else {
        let is_complete = CALLS.iter().any(|name| field(&message, name).is_some())
            || given.get_attr("content").is_ok_and(|it| it.is_none());
        return if is_complete { Ok(message) } else { Err(malformed()) };
    };
    if name == "function_call" {
        let calls = tool_calls(&content)
            .ok_or_else(|| format!("message {number} is a function call, but not JSON"))?;
        return Ok(with(&with(&message, "content", ""), "tool_calls", calls));
    }
    let joined = match content.kind() {
        ValueKind::String => Ok(with(&message, "content", content.clone())),
        ValueKind::Seq => with_parts(&message, &items(&content), unread),
        _ => Err("is not text".into()),
    };
    match joined {
        // A tool may return any JSON.
        Err(_) if ROLES[4..].contains(&role) => Ok(with(&message, "content", content)),
        joined => joined.map_err(|reason| format!("the content of message {number} {reason}")),
    }
}

/// The message with the text, reasoning and tool calls of a list of parts. LLaMA-Factory has each in a `value`.
fn with_parts(message: &Value, parts: &[Value], unread: &mut BTreeSet<String>) -> Result<Value, String> {
    let (mut text, mut reasoning, mut calls, mut others) =
        (String::new(), String::new(), Vec::new(), Vec::new());
    for part in parts {
        let kind = field(part, "type").map_or("text".into(), |kind| kind.to_string());
        let source = if field(part, "text").is_some() { "text" } else { "value" };
        let value = field(part, source).unwrap_or_default();
        match (kind.as_str(), value.as_str()) {
            ("reasoning", Some(thought)) => reasoning.push_str(thought),
            ("tool_call", _) => {
                calls.extend(items(&tool_calls(&value).ok_or("has a tool call that is not JSON")?))
            }
            (_, Some(said)) if kind == "text" || source == "text" => text.push_str(said),
            _ => return Err(format!("is not text: it has a part of the type {kind:?} without one")),
        }
        let is_left_out = |name: &&&str| mark(part, name).is_some_and(|is_learned| is_learned != Ok(true));
        if let Some(name) = MARKS.iter().find(is_left_out).filter(|_| has_role(message, "assistant")) {
            return Err(format!(
                "has a part with a {name}, but only whole answers can be learned; remove it"
            ));
        }
        others.extend(filled(part).filter(|name| name != "type" && name != source));
    }
    unread.extend(others.into_iter().map(|name| format!("content.{name}")));
    let mut message = with(message, "content", text);
    if !reasoning.is_empty() {
        message = with(&with(&message, REASONING[1], reasoning.as_str()), REASONING[0], reasoning);
    }
    if !calls.is_empty() {
        calls.splice(..0, items(&field(&message, CALLS[0]).unwrap_or_default()));
        message = with(&message, CALLS[0], calls);
    }
    Ok(message)
}

/// One function or a list of them, which may be written as JSON, in the form that calls and definitions of tools share.
fn tool_calls(given: &Value) -> Option<Value> {
    let parsed: Value = given.as_str().map_or(Some(given.clone()), |json| serde_json::from_str(json).ok())?;
    let functions = if parsed.kind() == ValueKind::Seq { items(&parsed) } else { vec![parsed] };
    let call = |function: Value| match field(&function, "function") {
        Some(_) => function,
        None => Value::from_pairs([("type", Value::from("function")), ("function", function)]),
    };
    Some(functions.into_iter().map(call).collect::<Vec<_>>().into())
}

/// Whether one of the [`MARKS`] asks for learning, or its value if that is neither 0 nor 1.
fn mark(object: &Value, name: &str) -> Option<Result<bool, String>> {
    Some(match field(object, name)?.to_string().as_str() {
        "0" | "0.0" | "False" => Ok(name == "masked"),
        "1" | "1.0" | "True" => Ok(name != "masked"),
        other => Err(other.into()),
    })
}

/// Whether it is an answer that is not marked as context only.
fn is_learned(message: &Value, number: usize) -> Result<bool, String> {
    if let Some(name) = ["train_detail", "training_detail"]
        .into_iter()
        .find(|name| field(message, name).is_some_and(|parts| parts.is_true()))
    {
        return Err(format!("message {number} has {name}, but only whole answers can be learned; remove it"));
    }
    if !has_role(message, "assistant") {
        return Ok(false);
    }
    MARKS.iter().try_fold(true, |is_learned, name| match mark(message, name).unwrap_or(Ok(true)) {
        Ok(asks) => Ok(is_learned && asks),
        Err(value) => Err(format!("message {number} has the {name} {value}; only 0 and 1 are supported")),
    })
}
