//! The shape of a Llama model: a [`DecoderShape`] with the usual settings, whose heads divide its width.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{DecoderShape, ModelError, within};

/// The dimensions of a Llama style model.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LlamaShape {
    /// Transformer blocks (L).
    pub layers: u16,
    /// Query heads per block (H).
    pub heads: u16,
    /// Key-value heads (K); each serves H / K query heads.
    pub kv_heads: u16,
    /// Width of the residual stream (C).
    pub width: u32,
    /// The intermediate size of the feed-forward network (I).
    pub hidden: u32,
    /// The context length (T).
    pub context: u32,
    /// The vocabulary size (V); 256 for bytes.
    pub vocabulary: u32,
    /// The base frequency of RoPE.
    pub theta: u32,
    /// The epsilon of RMSNorm, in billionths: 10,000 is 1e-5.
    pub epsilon: u32,
    /// Whether the output head is the token embedding.
    pub tied: bool,
}

impl LlamaShape {
    /// The models behind `llama:tiny`, for bytes, and `llama:135m` and `llama:360m`: SmolLM2's shapes, at a context that a
    /// home machine can train.
    pub(super) fn named(name: &str) -> Option<LlamaShape> {
        let tiny = LlamaShape {
            layers: 4,
            heads: 4,
            kv_heads: 2,
            width: 128,
            hidden: 352,
            context: 64,
            vocabulary: 256,
            theta: 10_000,
            epsilon: 10_000,
            tied: false,
        };
        let smol = LlamaShape { context: 2048, vocabulary: 49_152, theta: 100_000, tied: true, ..tiny };
        match name {
            "llama:tiny" => Some(tiny),
            "llama:135m" => {
                Some(LlamaShape { layers: 30, heads: 9, kv_heads: 3, width: 576, hidden: 1536, ..smol })
            }
            "llama:360m" => {
                Some(LlamaShape { layers: 32, heads: 15, kv_heads: 5, width: 960, hidden: 2560, ..smol })
            }
            _ => None,
        }
    }

    pub(super) fn check(&self) -> Result<(), ModelError> {
        let bounds = [
            ("heads", u64::from(self.heads), 1, 1024),
            ("width", u64::from(self.width), 1, 1 << 16),
            ("context", u64::from(self.context), 1, 1 << 20),
        ];
        within(&bounds)?;
        if !self.width.is_multiple_of(2 * u32::from(self.heads)) {
            return Err(ModelError::RotaryHeads { width: self.width, heads: self.heads });
        }
        DecoderShape::from(*self).check()
    }
}

#[cfg(test)]
mod tests {
    use crate::model::{Init, Model, Placement};

    use super::*;

    #[test]
    fn sizes_are_the_published_ones_and_tensors_hugging_faces() {
        let parameters = |name| Model::named(name).unwrap().parameters();
        assert_eq!([parameters("llama:135m"), parameters("llama:360m")], [134_515_008, 361_821_120]);
        assert_eq!(parameters("llama:tiny"), 803_968);
        let tensors = Model::named("llama:tiny").unwrap().tensors();
        assert_eq!(tensors.len(), 3 + 9 * 4);
        let key = &tensors[2];
        assert_eq!(
            (key.name.as_str(), &key.shape[..]),
            ("model.layers.0.self_attn.k_proj.weight", &[64, 128][..])
        );
        let down = &tensors[7];
        assert_eq!(down.name, "model.layers.0.mlp.down_proj.weight");
        assert_eq!((down.init, down.placement), (Init::Residual, Placement::Block(0)));
        assert_eq!(tensors[38].name, "lm_head.weight");
        assert!(
            Model::named("llama:135m")
                .unwrap()
                .tensors()
                .iter()
                .all(|tensor| tensor.name != "lm_head.weight")
        );
    }

    #[test]
    fn hostile_shapes_are_refused_without_overflow() {
        let tiny = LlamaShape::named("llama:tiny").unwrap();
        let refused = |shape| Model::Llama(shape).check().unwrap_err().to_string();
        assert_eq!(refused(LlamaShape { kv_heads: 0, ..tiny }), "kv_heads is 0, but it must be 1 to 1024");
        assert_eq!(
            refused(LlamaShape { kv_heads: 3, ..tiny }),
            "4 attention heads are not a multiple of 3 key-value heads"
        );
        assert!(refused(LlamaShape { heads: 128, kv_heads: 1, ..tiny }).contains("even head dimension"));
        let largest = LlamaShape {
            layers: u16::MAX,
            heads: 1,
            kv_heads: u16::MAX,
            width: u32::MAX,
            hidden: u32::MAX,
            context: u32::MAX,
            vocabulary: u32::MAX,
            theta: u32::MAX,
            epsilon: u32::MAX,
            tied: false,
        };
        assert!(Model::Llama(largest).check().is_err());
        assert!(Model::Llama(largest).parameters() > Model::MAX_PARAMETERS);
        assert!(Model::Llama(LlamaShape { heads: 0, ..largest }).parameters() > 0);
    }
}
