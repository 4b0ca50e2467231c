//! `driftless sample`: generates text with a session's latest model.

use std::path::Path;

use clap::Args;
use serde_json::json;

use super::eval::load_built_in;
use super::{EarlierFlags, StateArgument};
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::inference::generation::{
    Generated, TextSettings, Writer, encode, language_model, sampling, stream,
};
use crate::states::earlier::state_at;
use crate::terminal::output::Output;

/// Generate text with a session's latest model.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Example: driftless sample --prompt \"ROMEO:\" --length 200")]
pub(crate) struct Options {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// The text to continue.
    #[arg(long, default_value = "\n")]
    pub prompt: String,
    /// The most tokens to generate. The text also ends at the model's EOS token.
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
    /// Continue after an EOS token.
    #[arg(long)]
    pub ignore_eos: bool,
    #[command(flatten)]
    pub earlier: EarlierFlags,
}

/// Generates and prints text.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let offline = state_at(
        load_built_in(dir, options.state.session.as_deref(), output)?,
        options.earlier.choice(),
        output,
    )?;
    let engine = language_model(&offline, options.threads)?;
    let settings = TextSettings::of(&offline)?;
    let stops = if options.ignore_eos { Vec::new() } else { settings.stops() };
    let sampling = sampling(options.temperature, options.top_k, options.seed);
    let mut writer = Writer::new(&engine, settings.tokenizer.as_ref(), stops, &sampling)?;
    let prompt = encode(&settings, &options.prompt)?;
    stream(output, &options.prompt);
    let Generated { text, tokens, ended, tokens_per_second } =
        writer.write(&prompt, options.length, |piece| stream(output, piece))?;
    output.text("");
    output.object(&json!({
        "event": "sample", "prompt": options.prompt, "text": text, "height": offline.state.control.height,
        "tokens": tokens, "ended": ended, "tokens_per_second": tokens_per_second,
    }));
    Ok(())
}
