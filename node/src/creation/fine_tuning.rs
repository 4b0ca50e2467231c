//! How a pretrained model is fine-tuned, as far as its configuration tells. `new`, `plan` and `bench` use this before any
//! weight is read.

use driftless_compute::huggingface::{self, Quantization};
use driftless_compute::{Adapters, LanguageShape, Shape};
use driftless_protocol::agreed::manifest::{DataFile, Manifest};

use crate::creation::config::{self, Overrides};
use crate::creation::request::for_estimates;
use crate::creation::tuning;
use crate::error::CommandError;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::memory;

/// The rank of `--lora` without a value.
const RANK: u16 = 16;
/// The shortest context that is suggested.
const SHORT: usize = 256;

/// The choices that determine how much memory fine-tuning needs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct FineTuning {
    pub shape: LanguageShape,
    pub quantization: Option<Quantization>,
}

impl FineTuning {
    /// Applies `--context`, `--lora` and `--base-bits` to a pretrained model.
    pub(crate) fn new(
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

    pub(crate) fn with_window(self, window: usize) -> FineTuning {
        FineTuning { shape: LanguageShape { window, ..self.shape }, ..self }
    }

    /// The same with LoRA.
    pub(crate) fn with_adapters(self) -> FineTuning {
        FineTuning {
            shape: LanguageShape { adapters: self.shape.adapters.or(Some(adapters(RANK))), ..self.shape },
            ..self
        }
    }

    /// A manifest for estimates. It assumes that the weights are stored in 16 bits, as nearly all are.
    pub(crate) fn draft(self, overrides: Overrides) -> Result<Manifest, CommandError> {
        let preset = tuning::apply(overrides, tuning::preset(config::preset_of(&self.shape.into())?))?;
        let mut manifest = for_estimates(preset);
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
    pub(crate) fn nearest(self, fits: impl Fn(FineTuning) -> bool) -> String {
        let adapted = self.with_adapters().shape;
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

/// Checks that the model's weights fit into memory as float32, before any is read.
pub(crate) fn check_loadable(shape: &Shape) -> Result<(), CommandError> {
    let needed = 4 * shape.parameter_count().max(shape.base_count()) as u64;
    match memory::total().filter(|total| needed > *total) {
        None => Ok(()),
        Some(total) => Err(CommandError::Failed(format!(
            "this model does not fit: its weights alone need {} of memory, but this machine has {}; use a smaller \
             model or a machine with more memory",
            bytes(needed),
            bytes(total)
        ))),
    }
}
