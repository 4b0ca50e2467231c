//! The shape of a language model in training: its family, sequence length and optional LoRA adapters.

use super::error::check_bounds;
use super::tensors::Builder;
use super::{DecoderShape, GptShape, ShapeError, Tensor};
use std::collections::BTreeSet;
use std::ops::Range;

/// A language model with its training sequence length and optional LoRA adapters.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LanguageShape {
    /// The model.
    pub family: Family,
    /// The training sequence length (T), at most the model's context.
    pub window: usize,
    /// LoRA adapters. If they are present, only they are trained.
    pub adapters: Option<Adapters>,
}

/// A language model's architecture.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Family {
    /// GPT-2.
    Gpt(GptShape),
    /// Llama and related models.
    Decoder(DecoderShape),
}

/// The settings of LoRA (Hu et al. 2021, arXiv 2106.09685), which adds (alpha / rank) B A to each matrix of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adapters {
    /// Rows of A, and columns of B (r).
    pub rank: usize,
    /// LoRA's alpha.
    pub alpha: usize,
}

impl Adapters {
    /// The factor alpha / rank.
    pub(crate) fn scale(self) -> f32 {
        self.alpha as f32 / self.rank as f32
    }
}

/// The LoRA adapter for some outputs of a block's product.
#[derive(Clone, Debug)]
pub(crate) struct Adapter {
    /// (r, inputs)
    pub a: Range<usize>,
    /// (outputs, r)
    pub b: Range<usize>,
    pub inputs: usize,
    /// Which outputs.
    pub outputs: Range<usize>,
}

/// The adapters of a block, by product.
#[derive(Clone, Debug)]
pub(crate) struct BlockAdapters {
    pub qkv: Vec<Adapter>,
    pub projection: Vec<Adapter>,
    pub expand: Vec<Adapter>,
    pub contract: Vec<Adapter>,
}

/// Matrices with one input, each with its name and outputs.
type Product = (usize, Vec<(&'static str, usize)>);

impl Family {
    /// The maximum sequence length.
    #[must_use]
    pub fn positions(&self) -> usize {
        match self {
            Family::Gpt(shape) => shape.context,
            Family::Decoder(shape) => shape.context,
        }
    }

    /// The longest sequence in which every position attends to all earlier ones.
    #[must_use]
    pub fn longest_window(&self) -> usize {
        match self {
            Family::Decoder(DecoderShape { sliding: Some(sliding), context, .. }) => *sliding.min(context),
            family => family.positions(),
        }
    }

    /// The vocabulary size (V).
    #[must_use]
    pub fn vocabulary(&self) -> usize {
        match self {
            Family::Gpt(shape) => shape.vocabulary,
            Family::Decoder(shape) => shape.vocabulary,
        }
    }

    /// Transformer blocks (L).
    #[must_use]
    pub(crate) fn layers(&self) -> usize {
        match self {
            Family::Gpt(shape) => shape.layers,
            Family::Decoder(shape) => shape.layers,
        }
    }

    /// Channels of the residual stream (C).
    pub(crate) fn width(&self) -> usize {
        match self {
            Family::Gpt(shape) => shape.width,
            Family::Decoder(shape) => shape.width,
        }
    }

    /// All parameters.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        match self {
            Family::Gpt(shape) => shape.parameter_count(),
            Family::Decoder(shape) => shape.parameter_count(),
        }
    }

    /// The tensor table in buffer order.
    #[must_use]
    pub(crate) fn tensors(&self) -> Vec<Tensor> {
        match self {
            Family::Gpt(shape) => shape.tensors(),
            Family::Decoder(shape) => shape.tensors(),
        }
    }

    fn check(&self) -> Result<(), ShapeError> {
        match self {
            Family::Gpt(shape) => shape.check(),
            Family::Decoder(shape) => shape.check(),
        }
    }

    /// Queries, keys and values; projection; expansion; contraction.
    fn products(&self) -> [Product; 4] {
        match self {
            Family::Gpt(GptShape { width: c, .. }) => [
                (*c, vec![("attn.c_attn", 3 * c)]),
                (*c, vec![("attn.c_proj", *c)]),
                (*c, vec![("mlp.c_fc", 4 * c)]),
                (4 * c, vec![("mlp.c_proj", *c)]),
            ],
            Family::Decoder(shape) => {
                let (c, all, kv) = (shape.width, shape.attended(), shape.kv_heads * shape.head_width);
                let heads = [("self_attn.q_proj", all), ("self_attn.k_proj", kv), ("self_attn.v_proj", kv)];
                [
                    (c, heads.into()),
                    (all, vec![("self_attn.o_proj", c)]),
                    (c, vec![("mlp.gate_proj", shape.hidden), ("mlp.up_proj", shape.hidden)]),
                    (shape.hidden, vec![("mlp.down_proj", c)]),
                ]
            }
        }
    }

    /// The short names of the blocks' matrices.
    pub(crate) fn matrix_names(&self) -> BTreeSet<&'static str> {
        let names = self.products().into_iter().flat_map(|(_, matrices)| matrices);
        names.map(|(name, _)| name.rsplit('.').next().unwrap_or(name)).collect()
    }

    /// Where the matrices of the same products lie, by block.
    pub(crate) fn matrices(&self) -> Vec<[Range<usize>; 4]> {
        match self {
            Family::Gpt(shape) => {
                let blocks = shape.table().1.blocks.into_iter();
                blocks.map(|block| [block.qkv, block.projection, block.expand, block.contract]).collect()
            }
            Family::Decoder(shape) => {
                let blocks = shape.table().1.blocks.into_iter();
                blocks.map(|block| [block.qkv, block.projection, block.expand, block.contract]).collect()
            }
        }
    }

    /// Where the token embedding and the head lie, each (V, C). They are the same range if the head is tied.
    pub(crate) fn token_tables(&self) -> [Range<usize>; 2] {
        match self {
            Family::Gpt(shape) => {
                let tokens = shape.table().1.tokens;
                [tokens.clone(), tokens]
            }
            Family::Decoder(shape) => {
                let layout = shape.table().1;
                [layout.tokens, layout.head]
            }
        }
    }

    /// The prefix of a block's tensor names.
    fn prefix(&self, layer: usize) -> String {
        match self {
            Family::Gpt(_) => format!("h.{layer}"),
            Family::Decoder(_) => format!("model.layers.{layer}"),
        }
    }
}

impl LanguageShape {
    /// Full training of a model at its maximum sequence length.
    #[must_use]
    pub(crate) fn whole(family: Family) -> LanguageShape {
        LanguageShape { family, window: family.positions(), adapters: None }
    }

    /// Checks every number against its bounds.
    ///
    /// # Errors
    /// [`ShapeError`] names the first number that is wrong.
    pub(crate) fn check(&self) -> Result<(), ShapeError> {
        self.family.check()?;
        check_bounds(&[("window", self.window, 1, self.family.longest_window().min(65_536))])?;
        let Some(Adapters { rank, alpha }) = self.adapters else { return Ok(()) };
        check_bounds(&[("rank", rank, 1, 1024), ("alpha", alpha, 1, 1 << 14)])
    }

    /// The trained tensors, in buffer order.
    #[must_use]
    pub(crate) fn tensors(&self) -> Vec<Tensor> {
        match self.adapters {
            None => self.family.tensors(),
            Some(adapters) => self.adapter_table(adapters).0,
        }
    }

    /// The number of trained parameters.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        let Some(Adapters { rank, .. }) = self.adapters else { return self.family.parameter_count() };
        let of_block = self.family.products().into_iter().flat_map(|(inputs, matrices)| {
            matrices.into_iter().map(move |(_, outputs)| rank * (inputs + outputs))
        });
        self.family.layers() * of_block.sum::<usize>()
    }

    /// The ranges of the LoRA adapters by block. It is empty without LoRA.
    pub(crate) fn adapter_blocks(&self) -> Vec<BlockAdapters> {
        self.adapters.map_or_else(Vec::new, |adapters| self.adapter_table(adapters).1)
    }

    fn adapter_table(&self, Adapters { rank, .. }: Adapters) -> (Vec<Tensor>, Vec<BlockAdapters>) {
        let mut builder = Builder::default();
        let blocks = (0..self.family.layers()).map(|layer| {
            let prefix = self.family.prefix(layer);
            let [qkv, projection, expand, contract] = self.family.products().map(|(inputs, matrices)| {
                let mut first = 0;
                let adapter = |(name, outputs): (&str, usize)| {
                    let mut push =
                        |part, shape| builder.push(format!("{prefix}.{name}.lora_{part}.weight"), shape);
                    let (a, b) = (push("A", &[rank, inputs]), push("B", &[outputs, rank]));
                    first += outputs;
                    Adapter { a, b, inputs, outputs: first - outputs..first }
                };
                matrices.into_iter().map(adapter).collect()
            });
            BlockAdapters { qkv, projection, expand, contract }
        });
        let blocks = blocks.collect();
        (builder.finish(), blocks)
    }

    /// Floating-point operations of one training step per token that are matrix products: six per matrix weight, four where
    /// the matrices are frozen, and causal attention, of which only half of each square counts.
    #[must_use]
    pub(crate) fn training_flops_per_token(&self) -> f64 {
        let (weights, attended) = match &self.family {
            Family::Gpt(shape) => (shape.matrix_weights(), shape.width),
            Family::Decoder(shape) => (shape.matrix_weights(), shape.attended()),
        };
        let products = match self.adapters {
            None => 6 * weights,
            Some(_) => 4 * weights + 6 * self.parameter_count(),
        };
        products as f64 + 6.0 * (self.family.layers() * attended * self.window) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::LlamaShape;

    #[test]
    fn adapters_cover_their_buffer_and_every_output_of_a_product() {
        let gpt = GptShape { layers: 2, heads: 2, width: 8, context: 6, vocabulary: 11 };
        let llama = DecoderShape::from(LlamaShape::named("llama:tiny").unwrap());
        for (family, matrices) in [(Family::Gpt(gpt), 4), (Family::Decoder(llama), 7)] {
            let adapters = Some(Adapters { rank: 3, alpha: 6 });
            let shape = LanguageShape { window: 5, adapters, ..LanguageShape::whole(family) };
            assert_eq!(shape.check(), Ok(()));
            let tensors = shape.tensors();
            assert_eq!(tensors.len(), 2 * matrices * family.layers());
            let mut end = 0;
            for tensor in &tensors {
                assert_eq!(tensor.offset, end);
                end = tensor.range().end;
            }
            assert_eq!(end, shape.parameter_count());
            for block in shape.adapter_blocks() {
                let outputs: Vec<_> = block.qkv.iter().map(|adapter| adapter.outputs.clone()).collect();
                assert!(outputs[0].start == 0 && outputs.windows(2).all(|two| two[0].end == two[1].start));
            }
        }
    }
}
