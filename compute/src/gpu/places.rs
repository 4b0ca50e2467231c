//! Describes a model for the GPU passes: its dimensions and the locations of its tensors.

use super::adapters::{self, AdapterPlace, BasePlaces};
use super::arrangement::{Arrangement, Place};
use super::mlp::Layer;
use super::pairs::Pairs;
use super::token_rows::TokenPlaces;
use super::{Array, Gpu, decoder, gpt, mlp};
use crate::model::{Family, MlpShape, Rope, Shape, TrainedShape};
use std::ops::Range;

/// The most values in a slice of a token table. The host holds a copy of a frozen one while it is uploaded.
const SLICE: usize = 1 << 26;

/// The rows of a token table. Rows of zeros are added, so that each row of logits begins a cache line.
pub(super) fn padded(vocabulary: usize) -> usize {
    vocabulary.next_multiple_of(64)
}

/// How a matrix of weights is stored.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// (inputs, outputs), with a bias.
    Biased(Place),
    /// (outputs, inputs), with an optional bias. The product's output is paired.
    Transposed { pairs: Pairs, bias: Option<Place> },
}

/// A matrix of weights.
#[derive(Clone, Debug)]
pub(super) struct Dense {
    pub weights: Place,
    pub inputs: usize,
    pub outputs: usize,
    pub form: Form,
    /// Its LoRA adapters, if it is frozen.
    pub adapters: Option<AdapterPlace>,
}

impl Dense {
    pub(super) fn bias(&self) -> Option<Place> {
        match self.form {
            Form::Biased(bias) => Some(bias),
            Form::Transposed { bias, .. } => bias,
        }
    }
}

/// The matrices of a block.
#[derive(Clone, Debug)]
pub(super) struct BlockPlaces {
    /// Queries, keys and values.
    pub qkv: Dense,
    pub projection: Dense,
    pub expand: Dense,
    pub contract: Dense,
    /// (2, D): the gains of the norms of heads of queries, then of keys.
    pub head_gains: Option<Place>,
    /// Whether the block applies RoPE.
    pub uses_rope: bool,
}

impl BlockPlaces {
    /// Its matrices.
    pub(super) fn products(&self) -> [&Dense; 4] {
        [&self.qkv, &self.projection, &self.expand, &self.contract]
    }

    /// Whether a separate kernel applies RoPE.
    pub(super) fn has_rope_kernel(&self) -> bool {
        matches!(self.qkv.form, Form::Transposed { pairs: Pairs::NONE, .. })
    }
}

/// A model's position encoding.
#[derive(Clone, Copy, Debug)]
pub(super) enum Positions {
    /// A table (T, C).
    Learned(Place),
    /// Rotary positions.
    Rotary(Rope),
}

/// A model that the GPU engine supports, with the locations of its tensors.
#[derive(Debug)]
pub(super) enum Model {
    /// A language model and, with LoRA, the separate layout of its base model.
    Text(Box<Places>, Option<Box<BasePlaces>>),
    /// Dense layers over rows of a table.
    Mlp(MlpShape, Vec<Layer>),
}

/// A language model of L blocks, H heads of queries, K heads of keys and values, C channels, V tokens and T positions.
#[derive(Debug)]
pub(super) struct Places {
    pub context: usize,
    pub vocabulary: usize,
    pub width: usize,
    pub heads: usize,
    pub key_heads: usize,
    /// Channels of one head (D).
    pub depth: usize,
    /// (V, C)
    pub tokens: Place,
    pub positions: Positions,
    /// (V, C): that of `tokens` where they are tied. V is [`padded`].
    pub head: Place,
    pub blocks: Vec<BlockPlaces>,
    /// The gain and, for layer norm, the bias of each stage's norm, stored consecutively.
    pub norms: Vec<Place>,
    /// Whether they are layer norms; else RMS norms.
    pub centred: bool,
    /// The norms' epsilon.
    pub epsilon: f32,
    /// The end of the blocks' matrices, which Muon can update.
    pub end_of_blocks: usize,
}

impl Model {
    /// Lays out a model with its matrices first. Returns `None` for CNNs, linear models and regression, which only the
    /// CPU trains.
    pub(super) fn new(trained: &TrainedShape, arrangement: &mut Arrangement) -> Option<Model> {
        let shape = trained.shape();
        if let Some(shape) = shape.language() {
            let arrange = |arrangement: &mut Arrangement| match &shape.family {
                Family::Gpt(gpt) => gpt::places(gpt, shape.window, arrangement),
                Family::Decoder(decoder) => decoder::places(decoder, shape.window, arrangement),
            };
            let Some(adapters) = shape.adapters else {
                return Some(Model::Text(arrange(arrangement).into(), None));
            };
            let mut of_base = Arrangement::default();
            let mut places = arrange(&mut of_base);
            adapters::place(&shape, adapters.rank, &mut places, arrangement);
            let token_rows = trained.token_layout().map(|layout| TokenPlaces::new(&layout, arrangement));
            arrangement.end_of_matrices();
            let base = BasePlaces { arrangement: of_base, adapters, token_rows };
            return Some(Model::Text(places.into(), Some(base.into())));
        }
        match shape {
            Shape::Mlp(shape) if shape.layers > 0 && shape.classes > 1 => {
                Some(Model::Mlp(*shape, mlp::layers(shape, arrangement)))
            }
            _ => None,
        }
    }

    /// The buffers of an array that has a value for each trained parameter.
    pub(super) fn buffers(&self, gpu: &Gpu, arrangement: &Arrangement) -> Vec<Range<usize>> {
        let slices = if let Model::Text(places, None) = self { places.table_slices(gpu) } else { Vec::new() };
        let most = gpu.limits.max_buffer_size as usize / 4;
        arrangement.buffers(most, slices.iter().map(|slice| slice.offset).collect())
    }

    /// The end of the matrices that Muon can update.
    pub(super) fn end_of_blocks(&self) -> usize {
        match self {
            Model::Text(places, None) => places.end_of_blocks,
            Model::Text(_, Some(_)) | Model::Mlp(..) => 0,
        }
    }
}

impl Places {
    /// Whether the head is tied to the token embedding.
    pub(super) fn is_tied(&self) -> bool {
        self.head == self.tokens
    }

    /// The padded size of the vocabulary.
    pub(super) fn columns(&self) -> usize {
        padded(self.vocabulary)
    }

    /// How many vocabulary rows are bound at once. Some drivers bind at most 128 MiB, which is less than GPT-2's
    /// embedding.
    pub(super) fn slice(&self, gpu: &Gpu) -> usize {
        let most = gpu.most_bound().min(SLICE) / self.width;
        (most / Array::ALIGNMENT * Array::ALIGNMENT).max(Array::ALIGNMENT).min(self.columns())
    }

    /// The tokens of each slice.
    pub(super) fn slices(&self, gpu: &Gpu) -> impl Iterator<Item = Range<usize>> + use<> {
        let (all, slice) = (self.columns(), self.slice(gpu));
        (0..all).step_by(slice).map(move |first| first..(first + slice).min(all))
    }

    /// The slices of the token embedding, and of an untied head.
    pub(super) fn table_slices(&self, gpu: &Gpu) -> Vec<Place> {
        let tables = [self.tokens].into_iter().chain((!self.is_tied()).then_some(self.head));
        tables.flat_map(|table| self.slices(gpu).map(move |slice| table.rows(&slice, self.width))).collect()
    }
}

/// Why the GPU cannot train a model of a supported kind, if it cannot. Kernels read vectors of four, and only MLPs are
/// padded to fit.
pub(super) fn obstacle(shape: &Shape) -> Option<&'static str> {
    let language = shape.language()?;
    let (depth, hidden) = match &language.family {
        Family::Gpt(shape) => (shape.head_width(), 0),
        Family::Decoder(shape) => (shape.head_width, shape.hidden),
    };
    if !depth.is_multiple_of(4) || depth > 256 {
        return Some("the head size must be a multiple of 4 and at most 256");
    }
    if matches!(&language.family, Family::Decoder(shape) if !shape.rope.channels(depth).is_multiple_of(4)) {
        return Some("the number of rotated channels must be a multiple of 4");
    }
    if !hidden.is_multiple_of(4) || !language.family.width().is_multiple_of(4) {
        return Some("the width and the feed-forward width must be multiples of 4");
    }
    (!language.adapters?.rank.is_multiple_of(4)).then_some("the LoRA rank must be a multiple of 4")
}
