//! The fine-tuning jobs at their real size, and the sessions that `driftless new` creates for them.

use driftless_presets::presets::{Overrides, preset_of};
use driftless_presets::settings::{self, ExpectedPeers, Requested, Settings, Start};
use driftless_presets::{TermsError, tuning};
use driftless_protocol::agreed::manifest::{Manifest, PlannedLink, Preset};
use driftless_protocol::method::Combine;
use driftless_protocol::model::{Adapters, DecoderShape, Family, LanguageShape, Model, Rope};

use crate::engine::shape_of;

/// The sequence length and the adapters of `driftless new --lora`.
const WINDOW: u32 = 2048;
const ADAPTERS: Adapters = Adapters { rank: 16, alpha: 32 };
/// The rank of a scale model, which is too narrow for the usual one.
const SCALE_RANK: u16 = 8;
/// A piece of a scale model's result has at least this many bytes, so that its header stays a small part of it.
const MIN_PIECE: u64 = 128;

const LLAMA_8B: DecoderShape = DecoderShape {
    layers: 32,
    heads: 32,
    kv_heads: 8,
    head_width: 128,
    width: 4096,
    hidden: 14_336,
    context: 8192,
    vocabulary: 128_256,
    rope: Rope { theta: 500_000, skipped: 0, scaling: None },
    epsilon: 10_000,
    tied: false,
    biases: false,
    head_norms: false,
    sliding: None,
};
const QWEN_600M: DecoderShape = DecoderShape {
    layers: 28,
    heads: 16,
    width: 1024,
    hidden: 3072,
    vocabulary: 151_936,
    tied: true,
    head_norms: true,
    ..LLAMA_8B
};

/// What the model of `--from` stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Job {
    /// LoRA of that model itself, at 1,500 tokens a second
    Lora,
    /// LoRA of Llama 3 8B, at 1,500 tokens a second
    #[value(name = "lora-8b")]
    LoraOfLlama,
    /// All of Qwen3 0.6B, at 10,000 tokens a second
    #[value(name = "full-0.6b")]
    AllOfQwen,
}

impl Job {
    /// The speedup that so many peers must reach.
    pub(super) fn goals(self) -> &'static [(usize, f64)] {
        match self {
            Job::Lora => &[(1, 0.9), (4, 2.0)],
            Job::LoraOfLlama => &[(1, 0.9), (4, 2.5), (16, 3.5)],
            Job::AllOfQwen => &[(1, 0.9), (4, 1.5)],
        }
    }

    pub(super) fn tokens_per_second(self) -> u32 {
        if self == Job::AllOfQwen { 10_000 } else { 1_500 }
    }

    /// The rank of the adapters that the simulation trains.
    pub(super) fn simulated_rank(self) -> Option<u16> {
        match self {
            Job::Lora => Some(ADAPTERS.rank),
            Job::LoraOfLlama => Some(SCALE_RANK),
            Job::AllOfQwen => None,
        }
    }

    /// The job's model and default hyperparameters, if the simulation trains a model of this `own` family.
    pub(super) fn preset(self, own: Family) -> Result<Preset, TermsError> {
        let (family, adapters) = match self {
            Job::Lora => (own, Some(ADAPTERS)),
            Job::LoraOfLlama => (Family::Decoder(LLAMA_8B), Some(ADAPTERS)),
            Job::AllOfQwen => (Family::Decoder(QWEN_600M), None),
        };
        let window = WINDOW.min(match family {
            Family::Gpt(shape) => shape.context,
            Family::Decoder(shape) => shape.context.min(shape.sliding.unwrap_or(WINDOW)),
        });
        Ok(tuning::preset(preset_of(&shape_of(&Model::Language(LanguageShape {
            family,
            window,
            adapters,
        })))?))
    }
}

/// The session for the job of a `preset`, with the creator, the dataset and the learning rate of a `simulated` one.
pub(super) fn decide(
    preset: &Preset,
    simulated: &Manifest,
    peers: ExpectedPeers,
) -> Result<Settings, TermsError> {
    let (learning_rate, tokens) =
        (Some(simulated.training.learning_rate), Some(preset.training.budget_tokens));
    let overrides = Overrides { learning_rate, budget_tokens: tokens, ..Overrides::default() };
    let requested = Requested::new(Start::Pretrained, overrides, peers);
    let method = Some(requested.method(&preset.model, false));
    let preset = tuning::apply(Overrides { method, ..overrides }, preset.clone())?;
    let mut draft = preset.manifest(simulated.committee.clone(), simulated.data.clone());
    (draft.admission, draft.stop_at) = (simulated.admission, tokens);
    draft.set_owner(simulated.owner);
    Ok(settings::decide(draft, &requested))
}

/// Gives a `simulated` session the settings of the `real` one. Bandwidths shrink with the parameters, so that all times stay the same.
pub(super) fn scaled(real: Manifest, simulated: Manifest) -> Manifest {
    let Manifest { name, model, tokenizer, seed, origin, stop_at, training, .. } = simulated;
    let scale = model.parameters() as f64 / real.model.parameters() as f64;
    let bandwidth = |rate: u64| (rate as f64 * scale).round().max(1.0) as u64;
    let slowest_link = bandwidth(real.slowest_link);
    let planned_link =
        real.planned_link.map(|link| PlannedLink::new(bandwidth(link.up), bandwidth(link.down)));
    let mut manifest =
        Manifest { name, model, tokenizer, seed, origin, stop_at, slowest_link, planned_link, ..real };
    (manifest.training.batch, manifest.training.budget_tokens) = (training.batch, training.budget_tokens);
    let fragments = manifest.method.fragments().min(model.layers());
    manifest.method.set_fragments(fragments);
    if let Combine::EncodedMean(result) = &mut manifest.combine {
        let bytes = result.codec.encoded_len((model.parameters() / u64::from(fragments)) as usize);
        result.pieces = (bytes / MIN_PIECE).clamp(1, result.pieces.into()) as u8;
    }
    manifest
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As PEFT and `transformers` count them.
    #[test]
    fn the_jobs_train_the_published_numbers_of_parameters() {
        let trained = |job: Job| job.preset(Family::Decoder(QWEN_600M)).unwrap().model.parameters();
        assert_eq!([Job::LoraOfLlama, Job::AllOfQwen].map(trained), [41_943_040, 596_049_920]);
    }
}
