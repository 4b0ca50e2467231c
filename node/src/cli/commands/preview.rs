//! `driftless preview`: shows what a fine-tuning session would train on, without creating one.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::Tokenizer;
use driftless_compute::huggingface::{self, Companions, HuggingFaceError, Imported};
use driftless_compute::sequences::Sample;
use serde::Serialize;

use crate::cli::flags::ColumnFlag;
use crate::creation::hub::{Files, Hub};
use crate::creation::source::pretrained;
use crate::error::CommandError;
use crate::inference::generation::end_token;
use crate::terminal::output::Output;
use driftless_tables::datasets::Split;
use driftless_tables::preparation::Dataset;
use driftless_tables::preparation::Reads;

/// The most characters that are shown of one span.
const SHOWN: usize = 1200;
/// The default sequence length for a model that only the Python package trains.
const OTHER_CONTEXT: usize = 2048;

/// Show what `new --from` would train on: the dataset's format, files and lengths, and its first samples with the
/// learned text in [[double brackets]].
///
/// With --json, every sample is printed, in the order of the files and including the validation samples.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless preview --from smollm2/ --data chats.jsonl")]
#[non_exhaustive]
pub struct PreviewArguments {
    /// The pretrained model, as for `new`. Its weights are not read.
    #[arg(long, value_name = "MODEL")]
    pub from: PathBuf,
    /// The dataset's files or folders, as for `new`.
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// The columns to read.
    #[command(flatten)]
    columns: ColumnFlag,
    /// A Hugging Face tokenizer.json to use instead of the model's.
    #[arg(long, value_name = "FILE")]
    pub tokenizer: Option<PathBuf>,
    /// The sequence length [default: the one that `new` would choose].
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
}

#[derive(Serialize)]
struct TokensEvent<'a> {
    event: &'static str,
    tokens: &'a [u32],
    is_document: bool,
    is_validation: bool,
    /// The token with which the chat template ends an answer.
    end_token: Option<u32>,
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
    /// The value of `--context`, or the model's default.
    context: usize,
}

fn model_of(
    options: &PreviewArguments,
    folder: &Path,
    scratch: &Path,
    output: Output,
) -> Result<Model, CommandError> {
    let tokenizer = match &options.tokenizer {
        Some(given) => Ok(Some(given.clone())),
        None => huggingface::find_tokenizer(folder, scratch),
    };
    let context = match (huggingface::read_shape(folder), options.context) {
        (Err(HuggingFaceError::Unsupported { .. }), given) => given.unwrap_or(OTHER_CONTEXT),
        (shape, None) => shape?.text().map_or(0, |text| text.context),
        (shape, Some(given)) => {
            let model = Imported { shape: shape?, parameters: Vec::new(), tokenizer: None };
            model
                .with_context(given)
                .map(|_| given)
                .map_err(|error| CommandError::Usage(format!("--context: {error}")))?
        }
    };
    Ok(Model {
        context,
        tokenizer: tokenizer?,
        companions: pretrained::companions(folder, options.tokenizer.as_deref(), scratch, output)?,
    })
}

pub(crate) async fn run(options: &PreviewArguments, hub: &Hub, output: Output) -> Result<(), CommandError> {
    let scratch =
        tempfile::tempdir().map_err(|source| CommandError::File { path: std::env::temp_dir(), source })?;
    let (folder, data) =
        (hub.model(&options.from, Files::Settings).await?, hub.dataset(&options.data).await?.paths);
    let model = model_of(options, &folder, scratch.path(), output)?;
    let reads = Reads { tokenizer: model.tokenizer.as_deref(), companions: model.companions.as_deref() };
    let dataset = Dataset::new(&data, &options.columns.names, reads)?;
    let is_fixed = options.context.is_some() || !dataset.needs_tokens()?;
    let most = options.samples.unwrap_or(if output.is_json() { usize::MAX } else { 3 });
    let end_token = match reads.companions.zip(reads.tokenizer).filter(|_| options.tokens) {
        Some((companions, tokenizer)) => {
            end_token(&Companions::load(companions)?, &Tokenizer::load(tokenizer)?)
        }
        None => None,
    };
    let (mut shown, mut count) = (Vec::new(), 0);
    // The default context is shorter than the model's only if every sample fits into it.
    let summary = dataset.samples(&mut |sample, split| {
        count += 1;
        if count <= most && output.is_json() && options.tokens {
            let (tokens, is_document, is_validation) =
                (sample.tokens(), sample.is_document(), split == Split::Validation);
            output.object(&TokensEvent { event: "tokens", tokens, is_document, is_validation, end_token });
        } else if count <= most && output.is_json() {
            let spans = sample.spans(model.context).into_iter().map(|(text, learned)| Span { text, learned });
            output.object(&SampleEvent { event: "sample", spans: spans.collect() });
        } else if count <= most {
            shown.push(format!("\nsample {count}:\n{}", highlighted(sample, model.context)));
        }
        Ok(())
    })?;
    let context = if is_fixed { model.context } else { summary.context(model.context, false) };
    for line in summary.notes(context)? {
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
