//! Text generation with a session's latest model, which `sample`, `chat`, `demo` and the dashboard share.

use std::io::{Read, Write};
use std::time::Instant;

use driftless_compute::huggingface::{ChatTemplate, Companions};
use driftless_compute::sample::{Generator, SampleError, Sampling};
use driftless_compute::{CHATS, CpuEngine, Tokenizer};
use driftless_output::printable;

use super::pieces::Pieces;
use super::{evaluator, no_text, reader};
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::streams::Stdout;
use driftless_runtime::engine::device::cores;
use driftless_runtime::engine::{memory, shape_of};
use driftless_runtime::offline::Offline;

/// The most tokens that the model sees, unless it was trained on more. It bounds the KV cache.
const WINDOW: usize = 8192;

/// A session's tokenizer and model settings.
pub(crate) struct TextSettings {
    /// `None` if tokens are bytes.
    pub tokenizer: Option<Tokenizer>,
    /// After fine-tuning on conversations, their EOS is the token that ended the answers.
    pub companions: Companions,
}

impl TextSettings {
    pub(crate) fn of(offline: &Offline) -> Result<TextSettings, CommandError> {
        let companions =
            offline.companions().as_deref().map(Companions::load).transpose()?.unwrap_or_default();
        let Some(path) = offline.tokenizer() else { return Ok(TextSettings { tokenizer: None, companions }) };
        let tokenizer = Tokenizer::load(&path)?;
        let mut companions = companions.with_end_of_text(&tokenizer);
        if (companions.learns_answers() || has_marked_chats(offline))
            && let Some(end) = end_token(&companions, &tokenizer)
        {
            companions = companions.with_eos(end, &tokenizer);
        }
        Ok(TextSettings { tokenizer: Some(tokenizer), companions })
    }

    /// The tokens at which generation stops.
    pub(crate) fn stops(&self) -> Vec<u32> {
        let Some(tokenizer) = &self.tokenizer else { return Vec::new() };
        let others = [self.companions.end_of_text(tokenizer), end_token(&self.companions, tokenizer)];
        self.companions.eos_token_ids().into_iter().chain(others.into_iter().flatten()).collect()
    }
}

/// The token that ends an answer in the model's chat template.
pub(crate) fn end_token(companions: &Companions, tokenizer: &Tokenizer) -> Option<u32> {
    ChatTemplate::of(companions).ok()??.end_token(tokenizer)
}

/// Whether the dataset has conversations in the text format of rules 5, whose model settings do not record that.
fn has_marked_chats(offline: &Offline) -> bool {
    offline.texts().unwrap_or_default().iter().any(|path| {
        let mut start = [0; CHATS.len()];
        std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
            && start == CHATS.as_bytes()
    })
}

/// An inference engine with the latest state of a language model.
pub(crate) fn language_model(offline: &Offline, threads: Option<usize>) -> Result<CpuEngine, CommandError> {
    let shape = shape_of(&offline.charter.manifest.model);
    match shape.text() {
        // Merging is faster per token, but needs the base model in f32, and twice for a moment.
        Some(_) if memory::total().is_some_and(|total| 8 * shape.base_count() as u64 > total / 2) => {
            evaluator(offline, &offline.state, threads, 1)
        }
        Some(_) => {
            let (shape, parameters) = offline.model(&offline.state)?;
            reader(shape, &parameters, threads.unwrap_or_else(cores), 1)
        }
        None => Err(no_text(&shape, "used to generate text")),
    }
}

/// The sampling settings of a command's flags.
pub(crate) fn sampling(temperature: f32, top_k: usize, seed: u64) -> Sampling {
    Sampling { temperature, top_k: Some(top_k).filter(|kept| *kept > 0), seed }
}

/// Prints a piece of generated text at once, unless the output is JSON.
pub(crate) fn stream(output: Output, piece: &str) {
    if !output.is_json() {
        // `Stdout` remembers a failure.
        let _ = Stdout.write_all(printable(piece).as_bytes()).and_then(|()| Stdout.flush());
    }
}

/// A generated text.
#[derive(Debug)]
pub(crate) struct Generated {
    pub text: String,
    /// The number of tokens, without the EOS.
    pub tokens: usize,
    /// Whether the model ended the text with an EOS.
    pub ended: bool,
    /// The speed after the first token, which excludes the time for the prompt.
    pub tokens_per_second: Option<f64>,
}

/// Generates texts with one KV cache.
pub(crate) struct Writer<'a> {
    generator: Generator<'a>,
    tokenizer: Option<&'a Tokenizer>,
    stops: Vec<u32>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        engine: &'a CpuEngine,
        tokenizer: Option<&'a Tokenizer>,
        stops: Vec<u32>,
        sampling: &Sampling,
    ) -> Result<Writer<'a>, CommandError> {
        let window = engine.shape().text().map_or(0, |text| text.context).max(WINDOW);
        Ok(Writer { generator: Generator::new(engine, window, sampling).map_err(failed)?, tokenizer, stops })
    }

    /// The most tokens that the model sees.
    pub(crate) fn window(&self) -> usize {
        self.generator.window()
    }

    /// Generates up to `length` tokens after `prompt`, and passes their text to `each` as it comes.
    pub(crate) fn write(
        &mut self,
        prompt: &[u32],
        length: usize,
        mut each: impl FnMut(&str),
    ) -> Result<Generated, CommandError> {
        let (mut tokens, mut pieces) = (prompt.to_vec(), Pieces::after(self.tokenizer, prompt));
        let (mut first, mut ended) = (None, false);
        while !ended && tokens.len() - prompt.len() < length {
            let token = self.generator.next_token(&tokens).map_err(failed)?;
            first.get_or_insert_with(Instant::now);
            ended = self.stops.contains(&token);
            if !ended {
                tokens.push(token);
                each(&pieces.push(token).unwrap_or_default());
            }
        }
        let written = &tokens[prompt.len()..];
        let timed = (written.len() + usize::from(ended)).saturating_sub(1);
        let tokens_per_second =
            first.filter(|_| timed > 0).map(|first| timed as f64 / first.elapsed().as_secs_f64());
        each(&pieces.rest(&[]));
        Ok(Generated {
            text: Pieces::after(self.tokenizer, prompt).rest(written),
            tokens: written.len(),
            ended,
            tokens_per_second,
        })
    }
}

fn failed(error: SampleError) -> CommandError {
    CommandError::Failed(error.to_string())
}

/// Returns the continuation of `prompt`.
pub(crate) fn write_text(
    offline: &Offline,
    prompt: &str,
    length: usize,
    sampling: &Sampling,
) -> Result<String, CommandError> {
    let (engine, settings) = (language_model(offline, None)?, TextSettings::of(offline)?);
    let mut writer = Writer::new(&engine, settings.tokenizer.as_ref(), settings.stops(), sampling)?;
    Ok(writer.write(&encode(&settings, prompt)?, length, |_| {})?.text)
}

/// The tokens of a prompt, after the tokenizer's BOS unless the prompt spells that out.
pub(crate) fn encode(settings: &TextSettings, prompt: &str) -> Result<Vec<u32>, CommandError> {
    let Some(tokenizer) = &settings.tokenizer else { return Ok(prompt.bytes().map(u32::from).collect()) };
    let (begin, tokens) = (tokenizer.begin_of_text(), tokenizer.encode(prompt)?);
    Ok(if tokens.starts_with(&begin) { tokens } else { [begin, tokens].concat() })
}
