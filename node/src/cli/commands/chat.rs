//! `driftless chat`: a conversation with a session's latest model.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::Tokenizer;
use driftless_compute::huggingface::ChatTemplate;
use serde_json::json;

use super::StateArgument;
use super::eval::load_built_in;
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::inference::generation::{Generated, TextSettings, Writer, language_model, sampling, stream};
use crate::terminal::output::Output;
use crate::terminal::streams::Stderr;

/// Chat with a session's latest model, using its chat template.
///
/// Each line of standard input is one message. Ctrl-D ends the conversation.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Examples:\n  driftless chat\n  driftless chat support --prompt \"Where is my order?\" --temperature 0"
)]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Answer this one message instead of reading standard input.
    #[arg(long, value_name = "TEXT")]
    pub prompt: Option<String>,
    /// The system prompt [default: the template's own, if it has one].
    #[arg(long, value_name = "TEXT")]
    pub system: Option<String>,
    /// Let the pretrained model answer without the LoRA adapters, or else as it was before this session, for comparison.
    #[arg(long)]
    pub original: bool,
    /// The most tokens in an answer.
    #[arg(long, default_value_t = 1024)]
    pub length: usize,
    /// Sampling temperature: 0 is greedy decoding, and 1 samples from the model's distribution.
    #[arg(long, default_value_t = 0.8)]
    pub temperature: f32,
    /// Sample only from this many of the most likely tokens; 0 means all.
    #[arg(long, default_value_t = 40)]
    pub top_k: usize,
    /// Random seed; the same seed and messages give the same answers.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

/// Answers each message, and prints the answers as they are generated.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let mut offline = load_built_in(dir, options.state.session.as_deref(), output)?;
    if options.original {
        offline.state = match offline.base() {
            // New adapters add nothing to the model.
            Some(_) => offline.charter.genesis_state(),
            None => offline.beginning()?,
        };
    }
    let engine = language_model(&offline, options.threads)?;
    let settings = TextSettings::of(&offline)?;
    let template = ChatTemplate::of(&settings.companions).map_err(CommandError::Failed)?;
    let (Some(template), Some(tokenizer)) = (template, &settings.tokenizer) else {
        let reason = "this session's model has no chat template; use `driftless sample` to continue a text";
        return Err(CommandError::Failed(reason.into()));
    };
    let sampling = sampling(options.temperature, options.top_k, options.seed);
    let mut writer = Writer::new(&engine, Some(tokenizer), settings.stops(), &sampling)?;
    let mut history = History { system: options.system.as_deref(), turns: Vec::new() };
    let mut answer = |message: String| {
        history.turns.push(message);
        let turns = history.turns.len();
        let prompt = history.prompt(&template, tokenizer, writer.window(), options.length)?;
        if history.turns.len() < turns {
            output.note("note: the oldest messages were dropped, because the model's context is full");
        }
        // An answer must not push its question out of the context.
        let length = options.length.min(writer.window() + 1 - prompt.len());
        let mut is_empty = true;
        let Generated { text, tokens, ended, tokens_per_second } =
            writer.write(&prompt, length, |piece| {
                let piece = if is_empty { piece.trim_start() } else { piece };
                is_empty &= piece.is_empty();
                stream(output, piece);
            })?;
        let text = text.trim_start();
        output.text("");
        output.object(&json!({
            "event": "answer", "text": text, "height": offline.state.control.height, "tokens": tokens,
            "ended": ended, "tokens_per_second": tokens_per_second,
        }));
        if !ended {
            let limit = if length == options.length { "--length" } else { "the model's context" };
            output.note(&format!("note: the answer was cut off after {tokens} tokens by {limit}"));
        }
        history.turns.push(text.to_owned());
        Ok::<(), CommandError>(())
    };
    if let Some(message) = &options.prompt {
        return answer(message.clone());
    }
    while let Some(message) = read_message()? {
        answer(message)?;
    }
    Ok(())
}

/// The next line of standard input that is not blank.
fn read_message() -> Result<Option<String>, CommandError> {
    loop {
        if io::stdin().is_terminal() {
            let _ = Stderr.write_all(b"> ").and_then(|()| Stderr.flush());
        }
        let line = io::stdin().lines().next().transpose();
        match line.map_err(|source| CommandError::File { path: PathBuf::from("standard input"), source })? {
            Some(line) if line.trim().is_empty() => {}
            line => return Ok(line),
        }
    }
}

/// The messages so far.
struct History<'a> {
    system: Option<&'a str>,
    /// The user's and the assistant's messages in turn.
    turns: Vec<String>,
}

impl History<'_> {
    /// The tokens that precede the next answer. The oldest exchanges are dropped until there is room for an answer of
    /// `length` tokens, or for half of the `window` if that is less.
    fn prompt(
        &mut self,
        template: &ChatTemplate,
        tokenizer: &Tokenizer,
        window: usize,
        length: usize,
    ) -> Result<Vec<u32>, CommandError> {
        loop {
            let turns = ["user", "assistant"].into_iter().cycle().zip(self.turns.iter().map(String::as_str));
            let messages: Vec<_> =
                self.system.map(|text| ("system", text)).into_iter().chain(turns).collect();
            let tokens = tokenizer.encode(&template.prompt(&messages).map_err(CommandError::Failed)?)?;
            if self.turns.len() > 2 && tokens.len() + length.min(window / 2) > window {
                self.turns.drain(..2);
            } else if tokens.len() > window {
                return Err(CommandError::Failed(format!(
                    "the message has {} tokens with its template, but the model's context holds {window}; shorten it",
                    tokens.len()
                )));
            } else {
                return Ok(tokens);
            }
        }
    }
}
