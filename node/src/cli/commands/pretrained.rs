//! How a pretrained model is fine-tuned, as far as its configuration tells. `new`, `plan` and `bench` use this before any
//! weight is read.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use driftless_compute::huggingface::{self, Quantization};
use driftless_compute::{Adapters, LanguageShape, Shape};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, DataFile, Manifest};

use crate::cli::hub::{self, Files};
use crate::creation::config::{self, Overrides};
use crate::creation::tuning;
use crate::error::CommandError;
use crate::terminal::output::Output;

/// The rank of `--lora` without a value.
const RANK: u16 = 16;
/// The shortest context that is suggested.
const SHORT: usize = 256;

// The options of `plan` and `bench` that `new` has too. Each names its conflict with --model, because clap waives a
// requirement for an argument that conflicts with one that was given.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PretrainedFlags {
    /// Fine-tune a pretrained model instead: a Hugging Face folder, or OWNER/NAME on the Hub.
    #[arg(long, value_name = "DIR", conflicts_with = "model")]
    pub from: Option<PathBuf>,
    /// Sequence length for the model of --from [default: the model's context length, at most 2048].
    #[arg(long, value_name = "TOKENS", requires = "from", conflicts_with = "model")]
    context: Option<usize>,
    /// Freeze the model of --from and train LoRA adapters of this rank [default rank: 16].
    #[arg(long, value_name = "RANK", requires = "from", conflicts_with = "model", num_args = 0..=1,
        default_missing_value = "16", value_parser = clap::value_parser!(u16).range(1..=1024))]
    lora: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct BaseBitsFlag {
    /// Quantize the frozen model of --lora to 8 bits or to 4 bits (NF4, as in QLoRA). All peers then need less memory, disk
    /// space and download time, and the model loses some accuracy [default: the model's own precision].
    #[arg(long, value_name = "BITS", requires = "lora", conflicts_with = "model",
        value_parser = PossibleValuesParser::new(["8", "4"]).map(|bits| if bits == "8" { Quantization::Int8 } else { Quantization::Nf4 }))]
    pub base_bits: Option<Quantization>,
}

impl PretrainedFlags {
    /// The folder of `--from` with these `files`, and what is trained.
    pub(super) async fn resolve(
        &self,
        files: Files,
        quantization: Option<Quantization>,
        output: Output,
    ) -> Result<Option<(PathBuf, FineTuning)>, CommandError> {
        let Some(from) = &self.from else { return Ok(None) };
        let folder = hub::model_folder(from, files, output).await?;
        let tuned =
            FineTuning::new(huggingface::read_shape(&folder)?, self.context, self.lora, quantization)?;
        Ok(Some((folder, tuned)))
    }
}

/// The choices that determine how much memory fine-tuning needs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct FineTuning {
    pub shape: LanguageShape,
    pub quantization: Option<Quantization>,
}

impl FineTuning {
    /// Applies `--context`, `--lora` and `--base-bits` to a pretrained model.
    pub(super) fn new(
        model: Shape,
        context: Option<usize>,
        lora: Option<u16>,
        quantization: Option<Quantization>,
    ) -> Result<FineTuning, CommandError> {
        let model = context.map_or(Ok(model), |context| huggingface::with_context(model, context));
        let model = model.map_err(|error| CommandError::Usage(format!("--context: {error}")))?;
        let shape =
            model.language().ok_or_else(|| CommandError::Usage("--from must be a language model".into()))?;
        Ok(FineTuning { shape: LanguageShape { adapters: lora.map(adapters), ..shape }, quantization })
    }

    pub(super) fn with_window(self, window: usize) -> FineTuning {
        FineTuning { shape: LanguageShape { window, ..self.shape }, ..self }
    }

    /// A manifest for estimates. It assumes that the weights are stored in 16 bits, as nearly all are.
    pub(super) fn draft(self, overrides: Overrides) -> Result<Manifest, CommandError> {
        let preset = tuning::apply(overrides, tuning::preset(config::preset_of(&self.shape.into())?))?;
        let committee = Committee::Elected { founder: Default::default() };
        let mut manifest = preset.manifest(committee, Data::Private { max_tokens_per_slot: 1 << 40 });
        let whole = Shape::from(LanguageShape { adapters: None, ..self.shape });
        let length =
            self.quantization.map_or(2 * whole.parameter_count(), |codes| codes.base_bytes(&whole)) as u64;
        let file = |name: &str, length| DataFile { name: name.into(), length, root: Default::default() };
        manifest.tokenizer = Some(file("tokenizer", 1));
        manifest.origin = manifest.origin.with_files(None, self.shape.adapters.map(|_| file("base", length)));
        manifest.rules = manifest.rules.max(manifest.needed_rules());
        Ok(manifest)
    }

    /// A sentence that names the flags of the closest setting that `fits`. A shorter context is tried last, since it
    /// changes what the model learns the most.
    pub(super) fn nearest(self, fits: impl Fn(FineTuning) -> bool) -> String {
        let adapted = LanguageShape { adapters: self.shape.adapters.or(Some(adapters(RANK))), ..self.shape };
        let precisions = [None, Some(Quantization::Int8), Some(Quantization::Nf4)];
        let smaller = precisions.into_iter().skip_while(|precision| *precision != self.quantization);
        let halved = |window: &usize| (*window > SHORT).then(|| (window / 2).max(SHORT));
        let mut settings = std::iter::successors(Some(self.shape.window), halved).flat_map(|window| {
            smaller
                .clone()
                .map(move |quantization| FineTuning { shape: adapted, quantization }.with_window(window))
        });
        let Some(near) = settings.find(|near| *near != self && fits(*near)) else {
            return "It does not fit with --lora, --base-bits 4 and a short --context either; use a smaller model".into();
        };
        let bits = near.quantization.map(|codes| if codes == Quantization::Int8 { 8 } else { 4 });
        let flags = [
            self.shape.adapters.is_none().then(|| "--lora".to_owned()),
            bits.map(|bits| format!("--base-bits {bits}")),
            (near.shape.window < self.shape.window).then(|| format!("--context {}", near.shape.window)),
        ];
        format!("With {} it fits", flags.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }
}

fn adapters(rank: u16) -> Adapters {
    Adapters { rank: rank.into(), alpha: 2 * usize::from(rank) }
}
