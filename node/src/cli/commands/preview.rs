//! `driftless preview`: shows what a fine-tuning session would train on, without creating one.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::Tokenizer;
use driftless_compute::huggingface::{self, Companions, HuggingFaceError, USUAL_WINDOW};
use driftless_compute::sequences::Sample;
use driftless_protocol::agreed::manifest::HeldOut;
use serde::Serialize;

use crate::cli::flags::{ColumnFlag, ValidationFlag};
use crate::creation::fine_tuning::FineTuning;
use crate::creation::hub::{Files, Hub};
use crate::creation::source::{pretrained, texts};
use crate::creation::validation;
use crate::error::CommandError;
use crate::inference::generation::end_token;
use crate::terminal::output::Output;
use driftless_datasets::datasets::Split;
use driftless_datasets::preparation::Dataset;
use driftless_datasets::preparation::Reads;

/// The most characters that are shown of one span.
const SHOWN: usize = 1200;

/// Show what `new --from` would train on: the dataset's format, files and lengths, and its first samples with the
/// learned text in [[double brackets]].
///
/// With --json, every sample is printed, in the order of the files and including the validation samples.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless preview --from smollm2/ --data chats.jsonl")]
pub(crate) struct Options {
    /// The pretrained model, as for `new`. Its weights are not read.
    #[arg(long, value_name = "MODEL")]
    pub from: PathBuf,
    /// The dataset's files or folders, as for `new`.
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// The encoding of text files that have no byte order mark, such as windows-1252 [default: utf-8].
    #[arg(long, value_name = "NAME")]
    encoding: Option<driftless_datasets::TextEncoding>,
    /// The columns to read.
    #[command(flatten)]
    columns: ColumnFlag,
    #[command(flatten)]
    validation: ValidationFlag,
    /// A Hugging Face tokenizer.json to use instead of the model's.
    #[arg(long, value_name = "FILE")]
    pub tokenizer: Option<PathBuf>,
    /// The sequence length [default: the one that `new --lora` would choose].
    #[arg(long, value_name = "TOKENS")]
    pub context: Option<usize>,
    /// The number of samples to show [default: 3, or all with --json].
    #[arg(long, value_name = "N")]
    pub samples: Option<usize>,
    /// With --json, print each sample's tokens instead of its text. Those that are not learned have 2^31 added.
    #[arg(long)]
    tokens: bool,
}

#[derive(Serialize)]
struct SampleEvent<'a> {
    event: &'static str,
    spans: Vec<Span<'a>>,
    is_validation: bool,
}

#[derive(Serialize)]
struct TokensEvent<'a> {
    event: &'static str,
    tokens: &'a [u32],
    is_document: bool,
    is_validation: bool,
    /// The token with which the chat template ends an answer.
    end_token: Option<u32>,
    /// What is held out, unless the dataset has a validation split. `None` is its last tenth, which `is_validation` does not mark.
    held_out: Option<HeldOut>,
    has_own_split: bool,
}

#[derive(Serialize)]
struct Span<'a> {
    text: &'a str,
    learned: bool,
}

/// The parts of a model that read a dataset.
struct Model {
    tokenizer: Option<PathBuf>,
    companions: Option<PathBuf>,
    /// The value of `--context`, or the most that the default grows to.
    context: usize,
    /// What is trained, unless `--context` is given or only PyTorch supports the model.
    tuned: Option<FineTuning>,
}

fn model_of(options: &Options, folder: &Path, scratch: &Path, output: Output) -> Result<Model, CommandError> {
    let tuned = match huggingface::read_shape(folder) {
        Err(HuggingFaceError::Unsupported { .. }) => None,
        shape => Some(FineTuning::new(shape?, options.context, None, None)?.with_adapters()),
    };
    let longest = tuned.map_or(USUAL_WINDOW, |tuned| texts::longest_context(tuned.shape));
    let (context, tuned) = (options.context.unwrap_or(longest), tuned.filter(|_| options.context.is_none()));
    let (tokenizer, companions) =
        pretrained::text_files(folder, options.tokenizer.as_deref(), scratch, output)?;
    Ok(Model { context, tuned, tokenizer, companions })
}

pub(crate) async fn run(options: &Options, hub: &Hub, output: Output) -> Result<(), CommandError> {
    let scratch =
        tempfile::tempdir().map_err(|source| CommandError::File { path: std::env::temp_dir(), source })?;
    let (folder, data) =
        (hub.model(&options.from, Files::Settings).await?, hub.dataset(&options.data).await?.paths);
    let model = model_of(options, &folder, scratch.path(), output)?;
    let reads = Reads { tokenizer: model.tokenizer.as_deref(), companions: model.companions.as_deref() };
    let dataset = Dataset::new(&data, &options.columns.names, reads)?.encoded_in(options.encoding);
    let has_own_split = dataset.is_split()?;
    let (dataset, held_out) = validation::apply(dataset, options.validation.value.as_ref(), false)?;
    let most = options.samples.unwrap_or(if output.is_json() { usize::MAX } else { 3 });
    let end_token = match reads.companions.zip(reads.tokenizer).filter(|_| options.tokens) {
        Some((companions, tokenizer)) => {
            end_token(&Companions::load(companions)?, &Tokenizer::load(tokenizer)?)
        }
        None => None,
    };
    let (mut shown, mut count) = (Vec::new(), 0);
    let summary = dataset.samples(&mut |sample, split| {
        count += 1;
        let is_validation = split == Split::Validation;
        if count <= most && output.is_json() && options.tokens {
            let (event, tokens, is_document) = ("tokens", sample.tokens(), sample.is_document());
            output.object(&TokensEvent {
                event,
                tokens,
                is_document,
                is_validation,
                end_token,
                held_out,
                has_own_split,
            });
        } else if count <= most && output.is_json() {
            let spans = sample.spans(model.context).into_iter().map(|(text, learned)| Span { text, learned });
            output.object(&SampleEvent { event: "sample", spans: spans.collect(), is_validation });
        } else if count <= most {
            let held_out = if is_validation { " (held out)" } else { "" };
            shown.push(format!("\nsample {count}{held_out}:\n{}", highlighted(sample, model.context)));
        }
        Ok(())
    })?;
    let context = match model.tuned {
        Some(tuned) if !dataset.needs_tokens()? => tuned.shape.window,
        Some(tuned) => texts::context(tuned, &summary, None),
        None => options.context.unwrap_or_else(|| summary.context(model.context, false)),
    };
    for line in summary.notes(context)?.into_iter().chain([summary.held_out(context)]) {
        if output.is_json() { output.note(&line) } else { output.text(&line) }
    }
    shown.iter().for_each(|sample| output.text(sample));
    Ok(())
}

fn highlighted(sample: &Sample, context: usize) -> String {
    let span = |(text, is_learned): (&str, bool)| {
        let text = match text.chars().count().saturating_sub(SHOWN) {
            0 => text.to_owned(),
            hidden => {
                let (start, end) = (text.chars().take(SHOWN / 2), text.chars().skip(SHOWN / 2 + hidden));
                format!("{} ({hidden} more characters) {}", String::from_iter(start), String::from_iter(end))
            }
        };
        if is_learned { format!("[[{text}]]") } else { text }
    };
    sample.spans(context).into_iter().map(span).collect()
}
