//! The shape of a pretrained language model for fine-tuning, either in full or with LoRA adapters.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{DecoderShape, GptShape, Init, ModelError, Placement, Tensor, within};

/// A language model, its training sequence length, and which of its parameters are trained.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LanguageShape {
    /// The model.
    pub family: Family,
    /// The training sequence length (T), at most the model's context length.
    pub window: u32,
    /// LoRA adapters, which are trained while the model's own parameters stay frozen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adapters: Option<Adapters>,
}

/// The model's architecture.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Family {
    /// GPT-2 style.
    Gpt(GptShape),
    /// Llama style.
    Decoder(DecoderShape),
}

/// LoRA (Hu et al. 2021, arXiv 2106.09685): alpha / rank x B A is added to each matrix W of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Adapters {
    /// Rows of A and columns of B.
    pub rank: u16,
    /// LoRA's alpha; the adapters are scaled by alpha / rank.
    pub alpha: u16,
}

impl Family {
    /// The model's context length.
    fn positions(&self) -> u32 {
        match self {
            Family::Gpt(shape) => shape.context,
            Family::Decoder(shape) => shape.context,
        }
    }

    pub(super) fn vocabulary(&self) -> u32 {
        match self {
            Family::Gpt(shape) => shape.vocabulary,
            Family::Decoder(shape) => shape.vocabulary,
        }
    }

    pub(super) fn layers(&self) -> u16 {
        match self {
            Family::Gpt(shape) => shape.layers,
            Family::Decoder(shape) => shape.layers,
        }
    }

    /// All parameters.
    pub fn parameters(&self) -> u64 {
        match self {
            Family::Gpt(shape) => shape.parameters(),
            Family::Decoder(shape) => shape.parameters(),
        }
    }

    fn tensors(&self) -> Vec<Tensor> {
        match self {
            Family::Gpt(shape) => shape.tensors(),
            Family::Decoder(shape) => shape.tensors(),
        }
    }
}

impl LanguageShape {
    pub(super) fn check(&self) -> Result<(), ModelError> {
        match &self.family {
            Family::Gpt(shape) => shape.check()?,
            Family::Decoder(shape) => shape.check()?,
        }
        let seen = match &self.family {
            Family::Decoder(DecoderShape { sliding: Some(sliding), context, .. }) => *sliding.min(context),
            family => family.positions(),
        };
        within(&[("window", self.window.into(), 1, seen.into())])?;
        let Some(Adapters { rank, alpha }) = self.adapters else { return Ok(()) };
        within(&[("parameters", self.family.parameters(), 1, super::Model::MAX_PARAMETERS)])?;
        within(&[("adapters.rank", rank.into(), 1, 1024), ("adapters.alpha", alpha.into(), 1, 1 << 14)])
    }

    /// The trainable tensors.
    pub(super) fn tensors(&self) -> Vec<Tensor> {
        let Some(Adapters { rank, .. }) = self.adapters else { return self.family.tensors() };
        let is_transposed = matches!(self.family, Family::Gpt(_));
        let pair = |tensor: Tensor| {
            let name = tensor.name.strip_suffix(".weight").filter(|_| tensor.shape.len() == 2)?;
            let Placement::Block(_) = tensor.placement else { return None };
            let (outputs, inputs) = match is_transposed {
                true => (tensor.shape[1], tensor.shape[0]),
                false => (tensor.shape[0], tensor.shape[1]),
            };
            let named = |part: &str, shape: [u32; 2], init| Tensor {
                name: format!("{name}.lora_{part}.weight"),
                shape: shape.into(),
                init,
                placement: tensor.placement,
            };
            // The same variance as PEFT's initialization, which is uniform up to 1 / sqrt(inputs).
            let wide = Init::He { inputs: inputs.saturating_mul(6) };
            let rank = u32::from(rank);
            Some([named("A", [rank, inputs], wide), named("B", [outputs, rank], Init::Zero)])
        };
        self.family.tensors().into_iter().filter_map(pair).flatten().collect()
    }

    pub(super) fn parameters(&self) -> u64 {
        if self.adapters.is_none() {
            return self.family.parameters();
        }
        // All blocks have the same adapters. A planner asks thousands of times, so only one block's are listed.
        let family = match self.family {
            Family::Gpt(shape) => Family::Gpt(GptShape { layers: 1, ..shape }),
            Family::Decoder(shape) => Family::Decoder(DecoderShape { layers: 1, ..shape }),
        };
        let tensors = LanguageShape { family, ..*self }.tensors();
        let block = tensors.iter().fold(0, |sum: u64, tensor| sum.saturating_add(tensor.len()));
        block.saturating_mul(self.family.layers().into())
    }
}

#[cfg(test)]
mod tests {
    use crate::model::Model;

    use super::*;

    fn distilgpt2() -> LanguageShape {
        let shape = GptShape { layers: 6, heads: 12, width: 768, context: 1024, vocabulary: 50_257 };
        LanguageShape { family: Family::Gpt(shape), window: 64, adapters: None }
    }

    /// As PEFT counts them with all four matrices of GPT-2's blocks.
    #[test]
    fn adapters_are_what_is_trained() {
        let whole = Model::Language(distilgpt2());
        assert_eq!((whole.parameters(), whole.context()), (81_912_576, 64));
        let adapters = Some(Adapters { rank: 16, alpha: 32 });
        let adapted = Model::Language(LanguageShape { adapters, ..distilgpt2() });
        adapted.check().unwrap();
        assert_eq!(
            (adapted.parameters(), adapted.layers(), adapted.vocabulary()),
            (1_179_648, 6, Some(50_257))
        );
        let tensors = adapted.tensors();
        assert_eq!(tensors.len(), 6 * 4 * 2);
        assert_eq!(
            (tensors[0].name.as_str(), &tensors[0].shape[..]),
            ("h.0.attn.c_attn.lora_A.weight", &[16, 768][..])
        );
        assert_eq!((tensors[1].init, &tensors[1].shape[..]), (Init::Zero, &[2304, 16][..]));
    }

    #[test]
    fn a_window_is_a_part_of_the_positions() {
        let refused = |window| LanguageShape { window, ..distilgpt2() }.check().unwrap_err().to_string();
        assert_eq!(refused(1025), "window is 1025, but it must be 1 to 1024");
        assert_eq!(refused(0), "window is 0, but it must be 1 to 1024");
    }
}
