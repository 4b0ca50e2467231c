//! `driftless sample`: generates text with a session's latest model.

use std::io::Write;
use std::path::Path;

use clap::Args;
use driftless_compute::sample::{Sampling, generate};
use driftless_compute::{CpuEngine, LanguageShape, Shape, Tokenizer};
use driftless_output::printable;
use serde_json::json;

use super::StateArgument;
use super::eval::{load, no_text, reader};
use crate::cli::error::CommandError;
use crate::cli::output::Output;
use crate::cli::settings::{cores, threads};
use crate::cli::streams::Stdout;
use crate::engine::shape_of;
use crate::offline::Offline;

/// Generate text with a session's latest model.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless sample --prompt \"ROMEO:\" --length 200")]
pub struct SampleArguments {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// The text to continue.
    #[arg(long, default_value = "\n")]
    pub prompt: String,
    /// Number of tokens to generate.
    #[arg(long, default_value_t = 300)]
    pub length: usize,
    /// Sampling temperature: 0 is greedy decoding, and 1 samples from the model's distribution.
    #[arg(long, default_value_t = 0.8)]
    pub temperature: f32,
    /// Sample only from this many of the most likely tokens; 0 means all.
    #[arg(long, default_value_t = 40)]
    pub top_k: usize,
    /// Random seed; the same seed generates the same text.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

/// Generates and prints text.
pub(crate) fn run(options: &SampleArguments, dir: &Path, output: Output) -> Result<(), CommandError> {
    let offline = load(dir, options.state.session.as_deref(), output)?;
    let shape = shape_of(&offline.charter.manifest.model);
    if shape.text().is_none() {
        return Err(no_text(&shape, "used to generate text"));
    }
    let sampling = Sampling {
        temperature: options.temperature,
        top_k: Some(options.top_k).filter(|kept| *kept > 0),
        seed: options.seed,
    };
    let live = !output.is_json();
    let text = write(&offline, &options.prompt, options.length, &sampling, options.threads, |piece| {
        if live {
            // `Stdout` remembers a failure.
            let _ = Stdout.write_all(printable(piece).as_bytes()).and_then(|()| Stdout.flush());
        }
    })?;
    output.text("");
    let height = offline.state.control.height;
    output.object(&json!({ "event": "sample", "prompt": options.prompt, "text": text, "height": height }));
    Ok(())
}

/// Returns the continuation of `prompt`.
pub(crate) fn write_text(
    offline: &Offline,
    prompt: &str,
    length: usize,
    sampling: &Sampling,
) -> Result<String, CommandError> {
    write(offline, prompt, length, sampling, None, |_| {})
}

/// Returns the continuation of `prompt`, streaming the prompt and then each piece to `each`.
fn write(
    offline: &Offline,
    prompt: &str,
    length: usize,
    sampling: &Sampling,
    threads: Option<usize>,
    mut each: impl FnMut(&str),
) -> Result<String, CommandError> {
    let tokenizer = offline.tokenizer().map(|path| Tokenizer::load(&path)).transpose()?;
    let tokens: Vec<u32> = match &tokenizer {
        None => prompt.bytes().map(u32::from).collect(),
        Some(tokenizer) => tokenizer.encode(prompt)?,
    };
    let mut engine = writer(offline, threads)?;
    let mut pieces = Pieces::after(tokenizer.as_ref(), &tokens);
    each(prompt);
    let written = generate(&mut engine, &tokens, length, sampling, |token| {
        if let Some(piece) = pieces.push(token) {
            each(&piece);
        }
    });
    let written = written.map_err(|error| CommandError::Failed(error.to_string()))?;
    Ok(Pieces::after(tokenizer.as_ref(), &tokens).rest(&written))
}

/// Maximum context length during generation, since the cost per token grows with it.
const MOST_SEEN: usize = 1024;

/// An inference engine with a longer context than in training, if the model supports one.
fn writer(offline: &Offline, threads: Option<usize>) -> Result<CpuEngine, CommandError> {
    let (shape, parameters) = offline.model(&offline.state)?;
    let seen = |language: LanguageShape| {
        let window = language.family.longest_window().min(MOST_SEEN).max(language.window);
        Shape::from(LanguageShape { window, ..language })
    };
    reader(shape.language().map_or(shape, seen), &parameters, threads.unwrap_or_else(cores), 1)
}

fn text_of(tokenizer: Option<&Tokenizer>, tokens: &[u32]) -> String {
    match tokenizer {
        // A token above 255 is not a byte.
        None => {
            let bytes: Vec<u8> = tokens.iter().map(|token| u8::try_from(*token).unwrap_or(b'?')).collect();
            String::from_utf8_lossy(&bytes).into_owned()
        }
        Some(tokenizer) => tokenizer.decode(tokens).unwrap_or_default(),
    }
}

/// Incremental detokenizer that emits only whole characters.
struct Pieces<'a> {
    tokenizer: Option<&'a Tokenizer>,
    tokens: Vec<u32>,
    emitted: usize,
    /// Tokens that wait for the rest of a character.
    waiting: usize,
}

impl<'a> Pieces<'a> {
    /// Starts from the prompt's tokens, because some tokenizers strip the space before a text's first word.
    fn after(tokenizer: Option<&'a Tokenizer>, prompt: &[u32]) -> Pieces<'a> {
        let tokens = if tokenizer.is_some() { prompt.to_vec() } else { Vec::new() };
        Pieces { emitted: text_of(tokenizer, &tokens).len(), tokenizer, tokens, waiting: 0 }
    }

    fn rest(mut self, tokens: &[u32]) -> String {
        self.tokens.extend(tokens);
        text_of(self.tokenizer, &self.tokens).get(self.emitted..).unwrap_or_default().to_owned()
    }

    fn push(&mut self, token: u32) -> Option<String> {
        self.tokens.push(token);
        let text = text_of(self.tokenizer, &self.tokens);
        // Wait a few tokens in case the UTF-8 sequence is incomplete.
        self.waiting += 1;
        if text.ends_with('\u{fffd}') && self.waiting < 4 {
            return None;
        }
        self.waiting = 0;
        let piece = text.get(self.emitted..).map(str::to_owned);
        match self.tokenizer {
            // Bytes decode independently of what came before.
            None => self.tokens.clear(),
            // A tokenizer's output depends on earlier tokens, so keep them.
            Some(_) => self.emitted = text.len(),
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In SentencePiece a space belongs to the following word, and the leading space of a text is stripped.
    #[test]
    fn what_follows_a_prompt_begins_with_its_space() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokenizer.json");
        let space =
            json!({ "type": "Metaspace", "replacement": "▁", "prepend_scheme": "always", "split": true });
        let tokenizer = json!({
            "version": "1.0", "truncation": null, "padding": null, "added_tokens": [], "normalizer": null,
            "pre_tokenizer": space, "post_processor": null, "decoder": space,
            "model": { "type": "WordLevel", "vocab": { "▁To": 0, "▁be": 1, ",": 2 }, "unk_token": "," },
        });
        std::fs::write(&path, tokenizer.to_string()).unwrap();
        let tokenizer = Tokenizer::load(&path).unwrap();
        let prompt = tokenizer.encode("To").unwrap();
        assert_eq!(prompt, [0]);
        let mut pieces = Pieces::after(Some(&tokenizer), &prompt);
        assert_eq!([1, 2].map(|token| pieces.push(token).unwrap()), [" be", ","]);
        assert_eq!(Pieces::after(Some(&tokenizer), &prompt).rest(&[1, 2]), " be,");
        // Bytes come as whole characters.
        let mut pieces = Pieces::after(None, &[0x63]);
        assert_eq!([0xc3, 0xa9].map(|byte| pieces.push(byte)), [None, Some("é".to_owned())]);
    }
}
