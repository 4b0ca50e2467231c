//! Checks a conversation from a dataset, and gives its messages the form that templates expect.

use minijinja::Value;
use minijinja::value::ValueKind;

/// The accepted message roles.
const ROLES: [&str; 7] = ["system", "developer", "user", "assistant", "tool", "function", "ipython"];
/// The names under which datasets store reasoning, the usual one first.
pub(super) const REASONING: [&str; 3] = ["reasoning_content", "thinking", "reasoning"];

/// A conversation. Its objects keep their keys in the dataset's order.
pub(super) struct Conversation {
    pub(super) messages: Vec<Value>,
    /// For each message, whether it is an answer that is learned.
    pub(super) learned: Vec<bool>,
    /// The template's other variables, such as `tools`.
    pub(super) variables: Vec<(Value, Value)>,
}

impl Conversation {
    pub(super) fn parse(json: &str) -> Result<Conversation, String> {
        let all: Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let messages = field(&all, "messages").filter(|messages| messages.kind() == ValueKind::Seq);
        let messages = items(&messages.ok_or("the conversation has no \"messages\" list")?);
        let messages = messages.iter().zip(1..).map(|(message, number)| normalized(message, number));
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
        Ok(Conversation { messages, learned, variables })
    }

    /// Parses the arguments of tool calls that are strings of JSON, as OpenAI writes them, unless the `text` has them as they
    /// are. Returns whether there were any.
    pub(super) fn parse_arguments(&mut self, text: &str) -> bool {
        let mut has_parsed = false;
        let mut parsed = |function: &Value| {
            let given = field(function, "arguments")?;
            let json = given.as_str()?;
            let is_kept = text.contains(json) && !text.contains(&serde_json::to_string(json).ok()?);
            let object = serde_json::from_str::<Value>(json)
                .ok()
                .filter(|one| one.kind() == ValueKind::Map && !is_kept)?;
            has_parsed = true;
            Some(with(function, "arguments", object))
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
        has_parsed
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
fn normalized(given: &Value, number: usize) -> Result<Value, String> {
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
    let Some(content) = field(given, "content").or_else(|| field(given, "value")) else {
        let is_complete =
            field(&message, "tool_calls").is_some() || given.get_attr("content").is_ok_and(|it| it.is_none());
        return if is_complete { Ok(message) } else { Err(malformed()) };
    };
    if name == "function_call" {
        let calls = tool_calls(&content)
            .ok_or_else(|| format!("message {number} is a function call, but not JSON"))?;
        return Ok(with(&with(&message, "content", ""), "tool_calls", calls));
    }
    match text_of(&content) {
        Some(text) => Ok(with(&message, "content", text)),
        // A tool may return any JSON.
        None if ROLES[4..].contains(&role) => Ok(with(&message, "content", content)),
        None => Err(format!("the content of message {number} is not text")),
    }
}

/// A string, or a list of text parts.
fn text_of(content: &Value) -> Option<String> {
    match content.kind() {
        ValueKind::Seq => {
            items(content).iter().map(|part| field(part, "text")?.as_str().map(str::to_owned)).collect()
        }
        _ => content.as_str().map(str::to_owned),
    }
}

/// The calls of a ShareGPT `function_call` message, whose value is one call or a list, written as JSON.
fn tool_calls(content: &Value) -> Option<Value> {
    let parsed: Value = serde_json::from_str(content.as_str()?).ok()?;
    let functions = if parsed.kind() == ValueKind::Seq { items(&parsed) } else { vec![parsed] };
    let call = |function| Value::from_pairs([("type", Value::from("function")), ("function", function)]);
    Some(functions.into_iter().map(call).collect::<Vec<_>>().into())
}

/// Whether it is an answer that is not marked as context only, by OpenAI's `weight`, Axolotl's `train` or `training`, ms-swift's
/// `loss` or torchtune's `masked`.
fn is_learned(message: &Value, number: usize) -> Result<bool, String> {
    let marks = ["weight", "train", "training", "loss", "masked"].into_iter();
    let mut marks = marks.filter_map(|name| Some((name, field(message, name)?.to_string())));
    let is_answer = has_role(message, "assistant");
    if let Some(name) = ["train_detail", "training_detail"]
        .into_iter()
        .find(|name| field(message, name).is_some_and(|parts| parts.is_true()))
    {
        return Err(format!("message {number} has {name}, but only whole answers can be learned; remove it"));
    }
    marks.try_fold(is_answer, |is_learned, (name, value)| match value.as_str() {
        _ if !is_answer => Ok(false),
        "0" | "0.0" | "False" => Ok(is_learned && name == "masked"),
        "1" | "1.0" | "True" => Ok(is_learned && name != "masked"),
        other => Err(format!("message {number} has the {name} {other}; only 0 and 1 are supported")),
    })
}
