//! The shape of a Llama-style transformer: RMS norm, RoPE, SwiGLU and grouped-query attention, with the settings in
//! which Llama, Mistral, Qwen and SmolLM differ.

use super::error::check_bounds;
use super::shape::MAX_LANGUAGE_PARAMETERS;
use super::tensors::Builder;
use super::{LlamaShape, ShapeError, Tensor};
use std::ops::Range;

/// The dimensions and settings of a Llama-style model.
///
/// This crate's comments use B for sequences, T for positions, C for `width`, V for `vocabulary`, L for `layers`, I
/// for `hidden`, H for `heads`, D for `head_width` and K for `kv_heads`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DecoderShape {
    /// Transformer blocks (L).
    pub layers: usize,
    /// Heads of queries of each block (H).
    pub heads: usize,
    /// Heads of keys and of values (K); divides `heads`.
    pub kv_heads: usize,
    /// Channels of a head (D), an even number.
    pub head_width: usize,
    /// Channels of the residual stream (C).
    pub width: usize,
    /// The intermediate size of the feed-forward part (I).
    pub hidden: usize,
    /// The maximum sequence length.
    pub context: usize,
    /// Number of tokens (V).
    pub vocabulary: usize,
    /// The rotary position embeddings.
    pub rope: Rope,
    /// The norms' epsilon in billionths: 10,000 is 1e-5.
    pub epsilon: u32,
    /// Whether the output head is tied to the token embedding.
    pub tied: bool,
    /// Whether queries, keys and values have biases, as Qwen2's.
    pub biases: bool,
    /// Whether each head of queries and keys is normalised, as Qwen3's.
    pub head_norms: bool,
    /// The size of the sliding attention window, if there is one.
    pub sliding: Option<usize>,
}

/// Rotary position embeddings (RoPE): pair i of D / 2 rotates by theta^(-2i / D) per position, before scaling.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rope {
    /// The base.
    pub theta: u32,
    /// Every n-th block has no RoPE, such as every fourth in SmolLM3. It is 0 if all blocks have it.
    pub skipped: usize,
    /// The scaling that extends the model's context.
    pub scaling: Option<RopeScaling>,
}

/// A RoPE scaling method.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RopeScaling {
    /// Divides all frequencies by `factor`.
    Linear {
        /// The divisor.
        factor: f32,
    },
    /// Llama 3's scaling: divides low frequencies, keeps high ones, and interpolates between them.
    Llama3 {
        /// The divisor.
        factor: f32,
        /// A frequency is low if it makes at most this many rotations within the original context.
        low: f32,
        /// A frequency is high if it makes at least this many.
        high: f32,
        /// The original context length.
        original: usize,
    },
    /// No scaling, but only the first channels of a head are rotated, as in Phi-3 with `partial_rotary_factor`.
    Partial {
        /// The number of rotated channels.
        channels: usize,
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
        original: usize,
        /// The factor of the rotated channels.
        attention: f32,
    },
    /// LongRoPE (Ding et al. 2024): a divisor for each pair's frequency. Zeros follow the last pair that is rotated.
    LongRope {
        /// The divisors for sequences of up to `original` positions.
        short: [f32; 64],
        /// Those for longer ones.
        long: [f32; 64],
        /// The original context length.
        original: usize,
        /// The factor of the rotated channels.
        attention: f32,
    },
}

impl Rope {
    /// RoPE without scaling, in every block.
    #[must_use]
    pub fn plain(theta: u32) -> Rope {
        Rope { theta, skipped: 0, scaling: None }
    }

    /// The number of channels that are rotated in a head of this width.
    pub(crate) fn channels(&self, head_width: usize) -> usize {
        match &self.scaling {
            Some(RopeScaling::Partial { channels }) => *channels,
            Some(RopeScaling::LongRope { short, .. }) => {
                2 * short.iter().take_while(|one| **one != 0.0).count()
            }
            _ => head_width,
        }
    }

    /// Whether a block applies RoPE.
    pub(crate) fn uses_rope(&self, layer: usize) -> bool {
        self.skipped == 0 || !(layer + 1).is_multiple_of(self.skipped)
    }
}

/// The ranges of one block. Neighbouring matrices of one input are one matrix of their rows together.
#[derive(Clone, Debug)]
pub(crate) struct DecoderBlock {
    /// ((H + 2K) D, C): queries, keys, values.
    pub qkv: Range<usize>,
    /// ((H + 2K) D); empty where there are none.
    pub qkv_bias: Range<usize>,
    /// (2, D): the gains of heads of queries, then of keys; empty where there are none.
    pub head_gains: Range<usize>,
    /// (C, HD)
    pub projection: Range<usize>,
    /// (2I, C): the gate projection, then the up projection.
    pub expand: Range<usize>,
    /// (C, I)
    pub contract: Range<usize>,
    /// The gain before attention.
    pub norm1: Range<usize>,
    /// The gain before the feed-forward part.
    pub norm2: Range<usize>,
}

/// The ranges of every tensor of a model.
#[derive(Clone, Debug)]
pub(crate) struct DecoderLayout {
    /// (V, C)
    pub tokens: Range<usize>,
    pub blocks: Vec<DecoderBlock>,
    pub norm: Range<usize>,
    /// (V, C); that of `tokens` where they are tied.
    pub head: Range<usize>,
}

impl From<LlamaShape> for DecoderShape {
    fn from(shape: LlamaShape) -> DecoderShape {
        let LlamaShape { layers, heads, kv_heads, width, hidden, context, vocabulary, epsilon, tied, .. } =
            shape;
        DecoderShape {
            layers,
            heads,
            kv_heads,
            head_width: shape.head_width(),
            width,
            hidden,
            context,
            vocabulary,
            rope: Rope::plain(shape.theta),
            epsilon,
            tied,
            biases: false,
            head_norms: false,
            sliding: None,
        }
    }
}

impl DecoderShape {
    /// The equivalent [`LlamaShape`], if all other settings are the defaults.
    #[must_use]
    pub(crate) fn llama(&self) -> Option<LlamaShape> {
        let DecoderShape {
            layers, heads, kv_heads, width, hidden, context, vocabulary, epsilon, tied, ..
        } = *self;
        let theta = self.rope.theta;
        let llama =
            LlamaShape { layers, heads, kv_heads, width, hidden, context, vocabulary, theta, epsilon, tied };
        Some(llama).filter(|llama| llama.check().is_ok() && DecoderShape::from(*llama) == *self)
    }

    /// Checks every number against its bounds, and the heads against each other.
    ///
    /// # Errors
    /// [`ShapeError`] names the first number that is wrong.
    pub(crate) fn check(&self) -> Result<(), ShapeError> {
        // No product of a checked shape overflows 64 bits, as for a GPT.
        check_bounds(&[
            ("layers", self.layers, 1, 256),
            ("heads", self.heads, 1, 256),
            ("kv_heads", self.kv_heads, 1, 256),
            ("head_width", self.head_width, 2, 4096),
            ("width", self.width, 1, 16_384),
            ("hidden", self.hidden, 1, 65_536),
            ("context", self.context, 1, 1 << 24),
            ("vocabulary", self.vocabulary, 1, 1 << 20),
            ("theta", self.rope.theta as usize, 2, u32::MAX as usize),
            ("epsilon", self.epsilon as usize, 1, 1_000_000),
            ("sliding", self.sliding.unwrap_or(1), 1, 1 << 24),
        ])?;
        if !self.head_width.is_multiple_of(2) {
            return Err(ShapeError::OddHeads(self.head_width));
        }
        if !self.heads.is_multiple_of(self.kv_heads) {
            return Err(ShapeError::SharedHeads { heads: self.heads, kv_heads: self.kv_heads });
        }
        let positive = |numbers: &[f32]| numbers.iter().all(|number| *number > 0.0 && number.is_finite());
        let channels = self.rope.channels(self.head_width);
        check_bounds(&[("rotated channels", channels, 2, self.head_width)])?;
        let possible = match self.rope.scaling {
            None => true,
            Some(RopeScaling::Linear { factor }) => positive(&[factor]),
            Some(RopeScaling::Llama3 { factor, low, high, original }) => {
                positive(&[factor, low, high - low]) && original > 0
            }
            Some(RopeScaling::Partial { channels }) => channels.is_multiple_of(2),
            Some(RopeScaling::Yarn { factor, low, high, original, attention }) => {
                positive(&[factor, low, high - low, attention, original as f32 - std::f32::consts::TAU * low])
            }
            Some(RopeScaling::LongRope { short, long, attention, .. }) => {
                [&short[..channels / 2], &long[..channels / 2], &[attention]].into_iter().all(positive)
            }
        };
        if !possible {
            return Err(ShapeError::Scaling);
        }
        check_bounds(&[("parameters", self.parameter_count(), 1, MAX_LANGUAGE_PARAMETERS)])
    }

    /// Whether RoPE leaves some channels of a head as they are.
    pub(crate) fn rotates_partly(&self) -> bool {
        self.rope.channels(self.head_width) < self.head_width
    }

    /// The norms' epsilon.
    pub(crate) fn norm_epsilon(&self) -> f32 {
        (f64::from(self.epsilon) / 1e9) as f32
    }

    /// The length of a row of attention's output, H D.
    pub(crate) fn attended(&self) -> usize {
        self.heads * self.head_width
    }

    /// Length of a row of queries, keys and values, (H + 2K) D.
    pub(crate) fn qkv_width(&self) -> usize {
        (self.heads + 2 * self.kv_heads) * self.head_width
    }

    /// Weights that take part in a matrix product once per token: the blocks' matrices and the head.
    #[must_use]
    pub(crate) fn matrix_weights(&self) -> usize {
        let block = self.qkv_width() + self.attended() + 3 * self.hidden;
        (self.layers * block + self.vocabulary) * self.width
    }

    /// All parameters, embeddings, gains and biases included.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        let table = if self.tied { 0 } else { self.vocabulary * self.width };
        let biases = if self.biases { self.qkv_width() } else { 0 };
        let gains = if self.head_norms { 2 * self.head_width } else { 0 };
        let vectors = self.layers * (2 * self.width + biases + gains) + self.width;
        self.matrix_weights() + table + vectors
    }

    /// The tensor table in buffer order; a tied head has no entry of its own.
    #[must_use]
    pub(crate) fn tensors(&self) -> Vec<Tensor> {
        self.table().0
    }

    /// The table and the same ranges by field.
    pub(crate) fn table(&self) -> (Vec<Tensor>, DecoderLayout) {
        let mut builder = Builder::default();
        let table = [self.vocabulary, self.width];
        let tokens = builder.push("model.embed_tokens.weight".into(), &table);
        let blocks = (0..self.layers).map(|index| self.block(&mut builder, index)).collect();
        let norm = builder.push("model.norm.weight".into(), &[self.width]);
        let head = if self.tied { tokens.clone() } else { builder.push("lm_head.weight".into(), &table) };
        (builder.finish(), DecoderLayout { tokens, blocks, norm, head })
    }

    fn block(&self, builder: &mut Builder, index: usize) -> DecoderBlock {
        let (c, i, d) = (self.width, self.hidden, self.head_width);
        let (all, kv) = (self.attended(), self.kv_heads * d);
        let mut push =
            |name: &str, shape: &[usize]| builder.push(format!("model.layers.{index}.{name}"), shape);
        let queries = push("self_attn.q_proj.weight", &[all, c]);
        push("self_attn.k_proj.weight", &[kv, c]);
        let qkv = queries.start..push("self_attn.v_proj.weight", &[kv, c]).end;
        let (mut qkv_bias, mut head_gains) = (qkv.end..qkv.end, qkv.end..qkv.end);
        if self.biases {
            for (name, len) in [("q", all), ("k", kv), ("v", kv)] {
                qkv_bias.end = push(&format!("self_attn.{name}_proj.bias"), &[len]).end;
            }
        }
        if self.head_norms {
            head_gains = push("self_attn.q_norm.weight", &[d]);
            head_gains.end = push("self_attn.k_norm.weight", &[d]).end;
        }
        let projection = push("self_attn.o_proj.weight", &[c, all]);
        let gate = push("mlp.gate_proj.weight", &[i, c]);
        let up = push("mlp.up_proj.weight", &[i, c]);
        DecoderBlock {
            qkv,
            qkv_bias,
            head_gains,
            projection,
            expand: gate.start..up.end,
            contract: push("mlp.down_proj.weight", &[c, i]),
            norm1: push("input_layernorm.weight", &[c]),
            norm2: push("post_attention_layernorm.weight", &[c]),
        }
    }
}
