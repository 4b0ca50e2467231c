//! Sets MiniJinja up like the Jinja environment of `transformers`.

use minijinja::syntax::SyntaxConfig;
use minijinja::value::ValueKind;
use minijinja::{Environment, Error, ErrorKind, State, Value};
use minijinja_contrib::pycompat::unknown_method_callback;
use std::fmt::Write;

/// The most instructions that a template may execute, because it is untrusted input.
const STEPS: u64 = 10_000_000;
/// The variable whose value, if it has one, is written before and after each `{% generation %}` block.
pub(super) const BLOCK_MARK: &str = "driftless_block_mark";

/// An environment with MiniJinja's own filters.
pub(super) fn environment() -> Result<Environment<'static>, String> {
    let mut environment = Environment::new();
    let syntax = SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).build();
    environment.set_syntax(syntax.map_err(|error| error.to_string())?);
    environment.set_fuel(Some(STEPS));
    environment.set_unknown_method_callback(unknown_method_callback);
    environment.add_function("raise_exception", |reason: String| Err::<String, _>(invalid(reason)));
    environment.add_filter("generation", |state: &State, block: String| {
        let mark = state.lookup(BLOCK_MARK).unwrap_or_default();
        format!("{mark}{block}{mark}")
    });
    Ok(environment)
}

/// Adds what `transformers` adds, and replaces what behaves differently in Python.
pub(super) fn as_in_transformers(mut environment: Environment<'static>) -> Environment<'static> {
    environment.add_filter("tojson", super::json::tojson);
    // The time is fixed, because a conversation is rendered several times and the results are compared.
    let now = chrono::Local::now();
    environment.add_function("strftime_now", move |format: String| {
        let mut text = String::new();
        let written = write!(text, "{}", now.format(&format));
        written.map(|()| text).map_err(|_| invalid(format!("{format:?} is not a date format")))
    });
    environment.add_test("iterable", |value: Value| !value.is_none() && value.try_iter().is_ok());
    environment.add_test("sequence", |value: Value| {
        matches!(value.kind(), ValueKind::Seq | ValueKind::String | ValueKind::Map | ValueKind::Undefined)
    });
    environment
}

/// Compiles a template, and returns whether it has `{% generation %}` blocks. Those become filter blocks.
pub(super) fn add_template(
    environment: &mut Environment<'static>,
    name: &'static str,
    source: &str,
) -> Result<bool, String> {
    let source = source.replace("\r\n", "\n");
    let tags = source.split("{%").map(|tag| {
        let name = tag.split_once("%}").map(|(inside, _)| inside.trim_matches(['-', '+']).trim());
        match name {
            Some("generation") => tag.replacen("generation", "filter generation", 1),
            Some("endgeneration") => tag.replacen("endgeneration", "endfilter", 1),
            _ => tag.to_owned(),
        }
    });
    let rewritten = tags.collect::<Vec<_>>().join("{%");
    let has_blocks = rewritten != source;
    let added = environment.add_template_owned(name, rewritten);
    added.map(|()| has_blocks).map_err(|error| format!("the model's chat template cannot be read: {error}"))
}

pub(super) fn render(environment: &Environment<'_>, name: &str, variables: Value) -> Result<String, String> {
    let rendered = environment.get_template(name).and_then(|template| template.render(variables));
    rendered.map_err(|error| {
        let reason = error.detail().map_or_else(|| error.kind().to_string(), str::to_owned);
        format!("the model's chat template rejected the conversation: {reason}")
    })
}

pub(super) fn invalid(reason: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason.into())
}
