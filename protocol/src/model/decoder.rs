//! The shape of a decoder-only transformer with RMSNorm, RoPE, SwiGLU and grouped-query attention. It
//! covers Llama, Mistral, Qwen and SmolLM, with settings for their differences.
//!
//! Names and shapes of tensors are Hugging Face's.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Init, LlamaShape, ModelError, Placement, Tensor, within};

/// The dimensions and settings of such a model.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DecoderShape {
    /// Transformer blocks (L).
    pub layers: u16,
    /// Query heads per block (H).
    pub heads: u16,
    /// Key-value heads (K); each serves H / K query heads.
    pub kv_heads: u16,
    /// The head dimension (D).
    pub head_width: u32,
    /// Width of the residual stream (C).
    pub width: u32,
    /// The intermediate size of the feed-forward network (I).
    pub hidden: u32,
    /// The largest context length.
    pub context: u32,
    /// The vocabulary size (V).
    pub vocabulary: u32,
    /// The RoPE settings.
    pub rope: Rope,
    /// The epsilon of RMSNorm, in billionths: 10,000 is 1e-5.
    pub epsilon: u32,
    /// Whether the output head is the token embedding.
    pub tied: bool,
    /// Whether queries, keys and values have biases, as Qwen2's.
    pub biases: bool,
    /// Whether each head of queries and keys is normalised, as Qwen3's.
    pub head_norms: bool,
    /// The size of the sliding attention window, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sliding: Option<u32>,
}

/// Settings of rotary position embeddings (RoPE).
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rope {
    /// The base of the angles.
    pub theta: u32,
    /// Every n-th block has no position embedding, as every fourth in SmolLM3; 0 if all blocks have one.
    #[serde(default)]
    pub skipped: u16,
    /// The frequency scaling that extends the context length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaling: Option<RopeScaling>,
}

/// A scaling of the RoPE frequencies.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum RopeScaling {
    /// All frequencies are divided by a factor.
    Linear {
        /// The scaling factor.
        factor: f32,
    },
    /// Llama 3's scaling: low frequencies are divided by a factor, high ones are unchanged, and those
    /// between are interpolated.
    Llama3 {
        /// The scaling factor.
        factor: f32,
        /// Rotations within the original context length up to which a frequency counts as low.
        low: f32,
        /// Rotations within the original context length from which a frequency counts as high.
        high: f32,
        /// The original context length.
        original: u32,
    },
    /// No scaling, but only the first channels of a head are rotated, as in Phi-3 with `partial_rotary_factor`.
    Partial {
        /// The number of rotated channels.
        channels: u32,
    },
    /// YaRN (Peng et al. 2023): like Llama 3's scaling, but it interpolates linearly in the index of the pair.
    Yarn {
        /// The divisor of low frequencies.
        factor: f32,
        /// A frequency is low if it makes at most this many rotations within the original context.
        low: f32,
        /// A frequency is high if it makes at least this many.
        high: f32,
        /// The original context length.
        original: u32,
        /// The factor of the rotated channels.
        attention: f32,
    },
    /// LongRoPE (Ding et al. 2024): a divisor for each pair's frequency. Zeros follow the last pair that is rotated.
    LongRope {
        /// The divisors for sequences of up to `original` positions.
        #[serde(with = "padded")]
        short: [f32; 64],
        /// Those for longer ones.
        #[serde(with = "padded")]
        long: [f32; 64],
        /// The original context length.
        original: u32,
        /// The factor of the rotated channels.
        attention: f32,
    },
}

/// Writes an array as a list without its trailing zeros.
mod padded {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(values: &[f32; 64], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(&values[..values.iter().rposition(|value| *value != 0.0).map_or(0, |last| last + 1)])
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<[f32; 64], D::Error> {
        let mut values = Vec::<f32>::deserialize(from)?;
        values.resize(values.len().max(64), 0.0);
        values.try_into().map_err(|_| D::Error::custom("a list of factors has more than 64"))
    }
}

impl From<LlamaShape> for DecoderShape {
    fn from(shape: LlamaShape) -> DecoderShape {
        let LlamaShape { layers, heads, kv_heads, width, hidden, context, vocabulary, epsilon, tied, .. } =
            shape;
        let rope = Rope { theta: shape.theta, skipped: 0, scaling: None };
        let head_width = width / u32::from(heads).max(1);
        let (biases, head_norms, sliding) = (false, false, None);
        DecoderShape {
            layers,
            heads,
            kv_heads,
            head_width,
            width,
            hidden,
            context,
            vocabulary,
            rope,
            epsilon,
            tied,
            biases,
            head_norms,
            sliding,
        }
    }
}

impl DecoderShape {
    pub(super) fn check(&self) -> Result<(), ModelError> {
        let bounds = [
            ("layers", u64::from(self.layers), 1, 512),
            ("heads", u64::from(self.heads), 1, 1024),
            ("kv_heads", u64::from(self.kv_heads), 1, 1024),
            ("head_width", u64::from(self.head_width), 2, 1 << 12),
            ("width", u64::from(self.width), 1, 1 << 16),
            ("hidden", u64::from(self.hidden), 1, 1 << 18),
            ("context", u64::from(self.context), 1, 1 << 24),
            ("vocabulary", u64::from(self.vocabulary), 2, 1 << 22),
            ("theta", u64::from(self.rope.theta), 2, u64::from(u32::MAX)),
            ("epsilon", u64::from(self.epsilon), 1, 1_000_000),
            ("sliding", u64::from(self.sliding.unwrap_or(1)), 1, 1 << 24),
        ];
        within(&bounds)?;
        if !self.head_width.is_multiple_of(2) {
            return Err(ModelError::OddHeads(self.head_width));
        }
        if !self.heads.is_multiple_of(self.kv_heads) {
            return Err(ModelError::SharedHeads { heads: self.heads, kv_heads: self.kv_heads });
        }
        match self.rope.scaling {
            None => Ok(()),
            Some(RopeScaling::Linear { factor }) => above_zero(&[("rope.scaling.factor", factor)]),
            Some(RopeScaling::Llama3 { factor, low, high, original }) => {
                above_zero(&[("rope.scaling.factor", factor), ("rope.scaling.low", low)])?;
                above_zero(&[("rope.scaling.high less low", high - low)])?;
                within(&[("rope.scaling.original", original.into(), 1, 1 << 24)])
            }
            Some(RopeScaling::Partial { channels }) if !channels.is_multiple_of(2) => {
                Err(ModelError::OddHeads(channels))
            }
            Some(RopeScaling::Partial { channels }) => {
                within(&[("rope.scaling.channels", channels.into(), 2, self.head_width.into())])
            }
            Some(RopeScaling::Yarn { factor, low, high, original, attention }) => {
                above_zero(&[("rope.scaling.factor", factor), ("rope.scaling.low", low)])?;
                above_zero(&[
                    ("rope.scaling.high less low", high - low),
                    ("rope.scaling.attention", attention),
                ])?;
                within(&[("rope.scaling.original", original.into(), 1, 1 << 24)])
            }
            Some(RopeScaling::LongRope { short, long, original, attention }) => {
                let pairs = short.iter().take_while(|factor| **factor != 0.0).count();
                within(&[(
                    "the length of rope.scaling.short",
                    pairs as u64,
                    1,
                    (self.head_width / 2).into(),
                )])?;
                for (short, long) in short.into_iter().zip(long).take(pairs) {
                    above_zero(&[("rope.scaling.short", short), ("rope.scaling.long", long)])?;
                }
                above_zero(&[("rope.scaling.attention", attention)])?;
                within(&[("rope.scaling.original", original.into(), 1, 1 << 24)])
            }
        }
    }

    /// Values of a position's queries, keys and values: (H + 2K) D, saturating.
    fn row(&self) -> u64 {
        (u64::from(self.heads) + 2 * u64::from(self.kv_heads)) * u64::from(self.head_width)
    }

    /// The activations per position and block that a training step keeps.
    pub(crate) fn kept_by_block(&self) -> u64 {
        let [width, hidden, heads] = [self.width.into(), self.hidden.into(), u64::from(self.heads)];
        let before_norms = if self.head_norms { self.row() } else { 0 };
        // Residual stream and norm twice, queries, keys, values and what attention makes of them, the gate's both sides, two
        // numbers of each head's softmax.
        4 * width + self.row() + heads * u64::from(self.head_width) + 2 * hidden + 2 * heads + before_norms
    }

    pub(super) fn parameters(&self) -> u64 {
        let [layers, width] = [u128::from(self.layers), u128::from(self.width)];
        let [row, hidden, head] = [self.row().into(), self.hidden.into(), u128::from(self.head_width)];
        let attended = u128::from(self.heads) * head;
        let tables = u128::from(self.vocabulary) * width * if self.tied { 1 } else { 2 };
        let biases = if self.biases { row } else { 0 };
        let norms = if self.head_norms { 2 * head } else { 0 };
        let block = width * (row + attended + 3 * hidden + 2) + biases + norms;
        u64::try_from(tables + layers * block + width).unwrap_or(u64::MAX)
    }

    pub(super) fn tensors(&self) -> Vec<Tensor> {
        use Init::{Normal, One, Residual, Zero};
        let (c, d, hidden) = (self.width, self.head_width, self.hidden);
        let [all, kv] = [self.heads, self.kv_heads].map(|heads| u32::from(heads).saturating_mul(d));
        let tensor = |name: String, shape: &[u32], init, placement| Tensor {
            name,
            shape: shape.into(),
            init,
            placement,
        };
        let table = |name: &str| tensor(name.into(), &[self.vocabulary, c], Normal, Placement::Split);
        let mut block = vec![
            ("self_attn.q_proj.weight", vec![all, c], Normal),
            ("self_attn.k_proj.weight", vec![kv, c], Normal),
            ("self_attn.v_proj.weight", vec![kv, c], Normal),
        ];
        if self.biases {
            block.extend([
                ("self_attn.q_proj.bias", vec![all], Zero),
                ("self_attn.k_proj.bias", vec![kv], Zero),
                ("self_attn.v_proj.bias", vec![kv], Zero),
            ]);
        }
        if self.head_norms {
            block.extend([
                ("self_attn.q_norm.weight", vec![d], One),
                ("self_attn.k_norm.weight", vec![d], One),
            ]);
        }
        block.extend([
            ("self_attn.o_proj.weight", vec![c, all], Residual),
            ("mlp.gate_proj.weight", vec![hidden, c], Normal),
            ("mlp.up_proj.weight", vec![hidden, c], Normal),
            ("mlp.down_proj.weight", vec![c, hidden], Residual),
            ("input_layernorm.weight", vec![c], One),
            ("post_attention_layernorm.weight", vec![c], One),
        ]);
        let mut tensors = vec![table("model.embed_tokens.weight")];
        for index in 0..self.layers {
            tensors.extend(block.iter().map(|(name, shape, init)| {
                let name = format!("model.layers.{index}.{name}");
                tensor(name, shape, *init, Placement::Block(index))
            }));
        }
        tensors.push(tensor("model.norm.weight".into(), &[c], One, Placement::Last));
        if !self.tied {
            tensors.push(table("lm_head.weight"));
        }
        tensors
    }
}

fn above_zero(numbers: &[(&'static str, f32)]) -> Result<(), ModelError> {
    match numbers.iter().find(|(_, found)| !(*found > 0.0 && found.is_finite())) {
        Some(&(field, found)) => Err(ModelError::NotAboveZero { field, found }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use crate::model::{Adapters, Family, LanguageShape, Model, Tensor};

    use super::*;

    /// As `transformers` counts Qwen3-0.6B's and Qwen2.5-0.5B's.
    #[test]
    fn sizes_are_the_published_ones() {
        let llama = DecoderShape::from(LlamaShape::named("llama:tiny").unwrap());
        let rope = Rope { theta: 1_000_000, ..llama.rope };
        let alike = DecoderShape { rope, context: 32_768, tied: true, ..llama };
        let qwen3 = DecoderShape {
            layers: 28,
            heads: 16,
            kv_heads: 8,
            head_width: 128,
            width: 1024,
            hidden: 3072,
            vocabulary: 151_936,
            head_norms: true,
            ..alike
        };
        let qwen2 = DecoderShape {
            layers: 24,
            heads: 14,
            kv_heads: 2,
            head_width: 64,
            width: 896,
            hidden: 4864,
            vocabulary: 151_936,
            biases: true,
            ..alike
        };
        assert_eq!([qwen3.parameters(), qwen2.parameters()], [596_049_920, 494_032_768]);
        for shape in [qwen3, qwen2] {
            shape.check().unwrap();
            assert_eq!(shape.tensors().iter().map(Tensor::len).sum::<u64>(), shape.parameters());
            let adapters = Some(Adapters { rank: 8, alpha: 16 });
            let adapted = LanguageShape { family: Family::Decoder(shape), window: 64, adapters };
            assert_eq!(adapted.tensors().iter().map(Tensor::len).sum::<u64>(), adapted.parameters());
        }
    }

    #[test]
    fn impossible_settings_are_named() {
        let tiny = DecoderShape::from(LlamaShape::named("llama:tiny").unwrap());
        let refused = |shape: DecoderShape| shape.check().unwrap_err().to_string();
        assert!(refused(DecoderShape { head_width: 33, ..tiny }).contains("head dimension is 33"));
        let scaled = |scaling| DecoderShape { rope: Rope { scaling: Some(scaling), ..tiny.rope }, ..tiny };
        assert!(refused(scaled(RopeScaling::Linear { factor: f32::NAN })).contains("rope.scaling.factor"));
        let llama3 = RopeScaling::Llama3 { factor: 8.0, low: 4.0, high: 1.0, original: 8192 };
        assert!(refused(scaled(llama3)).contains("high less low"));
        assert!(Model::MAX_PARAMETERS > tiny.parameters());
    }
}
