//! The shape of a Llama: a [`DecoderShape`] with the usual settings, whose heads divide its width.

use super::error::check_bounds;
use super::{DecoderShape, ShapeError, Tensor};

/// The dimensions of a Llama model.
///
/// This crate's comments use B for sequences, T for `context`, C for `width`, V for `vocabulary`, L for `layers`, I
/// for `hidden`, H for `heads`, D for the head size C / H and K for `kv_heads`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LlamaShape {
    /// Transformer blocks (L).
    pub layers: usize,
    /// Heads of queries of each block (H); divides `width` into an even number of channels.
    pub heads: usize,
    /// Heads of keys and of values (K); divides `heads`.
    pub kv_heads: usize,
    /// Channels of the residual stream (C).
    pub width: usize,
    /// The intermediate size of the feed-forward part (I).
    pub hidden: usize,
    /// Positions that the model sees at once (T).
    pub context: usize,
    /// Number of tokens (V): 256 for bytes.
    pub vocabulary: usize,
    /// The RoPE base: pair i of D / 2 rotates by theta^(-2i / D) per position.
    pub theta: u32,
    /// The norms' epsilon in billionths: 10,000 is 1e-5.
    pub epsilon: u32,
    /// Whether the output head is tied to the token embedding.
    pub tied: bool,
}

impl LlamaShape {
    /// The named models `llama:tiny`, `llama:135m` and `llama:360m`, or `None` for any other name.
    ///
    /// The last two are SmolLM2's shapes with a context of 2048 where the published models allow 8192: rotary positions
    /// have no parameters, and a training step keeps about 0.9 and 1.5 MB for each position.
    #[must_use]
    pub fn named(name: &str) -> Option<LlamaShape> {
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

    /// Checks every number against its bounds, and the heads against the width and each other.
    ///
    /// # Errors
    /// [`ShapeError`] names the first number that is wrong.
    pub(crate) fn check(&self) -> Result<(), ShapeError> {
        check_bounds(&[
            ("heads", self.heads, 1, 256),
            ("width", self.width, 1, 16_384),
            ("context", self.context, 1, 65_536),
        ])?;
        if !self.width.is_multiple_of(2 * self.heads) {
            return Err(ShapeError::RotaryHeads { width: self.width, heads: self.heads });
        }
        DecoderShape::from(*self).check()
    }

    /// Channels of one head (D).
    #[must_use]
    pub(crate) fn head_width(&self) -> usize {
        self.width / self.heads.max(1)
    }

    /// All parameters, embeddings and gains included.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        DecoderShape::from(*self).parameter_count()
    }

    /// The tensor table in buffer order; a tied head has no entry of its own.
    #[must_use]
    pub(crate) fn tensors(&self) -> Vec<Tensor> {
        DecoderShape::from(*self).tensors()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_shapes_have_the_documented_sizes() {
        let count = |name| LlamaShape::named(name).unwrap().parameter_count();
        assert_eq!(count("llama:tiny"), 803_968);
        // As `transformers` counts SmolLM2's.
        assert_eq!([count("llama:135m"), count("llama:360m")], [134_515_008, 361_821_120]);
        for name in ["llama:tiny", "llama:135m", "llama:360m"] {
            assert_eq!(LlamaShape::named(name).unwrap().check(), Ok(()));
        }
        assert_eq!(LlamaShape::named("llama:huge"), None);
    }

    #[test]
    fn impossible_shapes_are_named() {
        let tiny = LlamaShape::named("llama:tiny").unwrap();
        let message = |shape: LlamaShape| shape.check().unwrap_err().to_string();
        assert_eq!(LlamaShape { kv_heads: 0, ..tiny }.check(), Err(ShapeError::Zero("kv_heads")));
        assert!(message(LlamaShape { kv_heads: 3, ..tiny }).contains("4 heads"));
        assert!(message(LlamaShape { heads: 128, kv_heads: 128, ..tiny }).contains("even"));
        assert!(message(LlamaShape { theta: 1, ..tiny }).contains("theta is 1, the minimum is 2"));
        assert!(message(LlamaShape { hidden: usize::MAX, ..tiny }).contains("hidden"));
        let huge = LlamaShape { layers: 256, width: 16_384, hidden: 65_536, ..tiny };
        assert!(message(huge).contains("parameters"));
    }
}
