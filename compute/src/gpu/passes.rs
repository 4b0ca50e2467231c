//! Builds a language model's passes as lists of dispatches: forward, the head with or without its gradient, and
//! backward.
//!
//! As in the CPU engine there are R rows (sequences x positions), C channels, V tokens and L blocks. A *stage* is a
//! point of the residual stream with its norm: 2l before the attention of block l, 2l + 1 before its feed-forward
//! part, and 2L before the head.

mod block;
mod dense;
mod head;
mod values;

use super::adapters::Base;
use super::attention::Attention;
use super::embedding::{Embedding, Inputs, Slice};
use super::kernel::in_a_row;
use super::norm::{Backward, Norm};
use super::places::{Places, Positions};
use super::token_rows::TokenRows;
use super::{Array, Dispatch, Gpu, Kernel, View};
use std::ops::Range;
use values::{StageValues, Values};

/// Which activations a forward pass keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keep {
    /// Everything that a backward pass needs.
    Everything,
    /// Activation checkpointing: only the residual stream before each block. The backward pass recomputes the rest.
    Blocks,
    /// Only what the head needs, for an engine without a backward pass.
    Latest,
}

/// A model's passes over a number of sequences.
pub(super) struct Passes {
    /// Derives the products' operands from the parameters. It has to run after those have changed.
    pub prepare: Vec<Dispatch>,
    /// From the inputs to the last norm.
    pub forward: Vec<Dispatch>,
    /// Computes each row's loss, after `forward`.
    pub score: Vec<Dispatch>,
    /// Computes each row's loss and all gradients, after `forward`. It is empty on a forward-only engine.
    pub backward: Vec<Dispatch>,
    /// The loss of each learned row, and then zeros (R), after a pass.
    pub nats: Array,
}

/// Builds the dispatches of the passes.
pub(super) struct PassBuilder<'a> {
    pub gpu: &'a Gpu,
    pub places: &'a Places,
    /// The trained parameters: the model, or its LoRA adapters.
    pub trained: &'a Array,
    pub gradients: &'a Array,
    /// The frozen base model, with LoRA.
    pub base: Option<&'a Base>,
    pub inputs: &'a Inputs,
    /// The hyperparameters that [`Outcomes::begin`](super::update::Outcomes::begin) uploads.
    pub numbers: View<'a>,
    pub sequences: usize,
    pub keep: Keep,
}

impl PassBuilder<'_> {
    /// Allocates what the passes need, and makes their dispatches.
    pub(super) fn passes(&self) -> Passes {
        let values = self.values();
        let residual = values.stages[0].residual.all();
        let positions = match self.places.positions {
            Positions::Learned(positions) => Some(positions.of(self.parameters())),
            Positions::Rotary(_) => None,
        };
        let mut forward = Vec::new();
        for tokens in self.slices() {
            let place = self.places.tokens.rows(&tokens, self.places.width);
            let slice = Slice {
                tokens,
                rows: self.base.map_or_else(|| place.of(self.trained), |base| base.matrix(place)),
            };
            forward.push(self.embedding().forward(self.gpu, self.inputs, &slice, positions, residual));
        }
        forward.extend(
            self.token_rows().map(|rows| rows.embed(self.gpu, self.inputs.tokens(), self.trained, residual)),
        );
        forward.push(self.norm_forward(&values, 0));
        for layer in 0..self.layers() {
            forward.extend(self.block_forward(&values, layer));
        }
        let score = self.head(&values, false);
        let backward = if self.keep == Keep::Latest { Vec::new() } else { self.backward(&values) };
        Passes { prepare: self.prepare(&values), forward, score, backward, nats: values.nats }
    }

    fn prepare(&self, values: &Values) -> Vec<Dispatch> {
        let narrow = |part: Range<usize>| {
            let [source, into] =
                [self.trained, &values.weights].map(|array| array.part(part.start, part.len()));
            let kernel = Kernel::new("narrow weights", &[driftless_shaders::NARROW])
                .with("VECTORS", part.len() / 4)
                .with_stored("into", into);
            self.gpu.dispatch(&kernel, &[source, into], in_a_row((part.len() / 4).div_ceil(256)))
        };
        let narrowed =
            self.gpu.bindable(self.trained, 0..self.trained.len()).filter(|_| values.weights.is_f16());
        let spread = self.places.blocks.iter().flat_map(|block| block.products()).filter_map(|dense| {
            let (place, into) =
                (dense.adapters?, values.adapters.get(&dense.weights.offset)?.spread.as_ref()?);
            Some(place.blocks.spread(self.gpu, place.b.of(self.trained), into.all()))
        });
        narrowed.map(narrow).chain(spread).collect()
    }

    fn backward(&self, values: &Values) -> Vec<Dispatch> {
        let mut backward = self.head(values, true);
        backward.push(self.norm_backward(values, 2 * self.layers()));
        for layer in (0..self.layers()).rev() {
            if self.keep == Keep::Blocks {
                backward.extend(self.block_again(values, layer));
            }
            backward.extend(self.block_backward(values, layer));
        }
        if self.base.is_none() {
            backward.extend(self.inputs_backward(values));
        }
        let (tokens, running) = (self.inputs.tokens(), values.running.all());
        backward.extend(
            self.token_rows().map(|rows| rows.embedding_gradient(self.gpu, tokens, running, self.gradients)),
        );
        backward
    }

    /// The token rows that are trained beside LoRA adapters.
    fn token_rows(&self) -> Option<&TokenRows> {
        self.base?.token_rows.as_ref()
    }

    /// The array with the model's vectors and its position table.
    fn parameters(&self) -> &Array {
        self.base.map_or(self.trained, |base| &base.vectors)
    }

    fn layers(&self) -> usize {
        self.places.blocks.len()
    }

    fn rows(&self) -> usize {
        self.sequences * self.places.context
    }

    fn slices(&self) -> impl Iterator<Item = Range<usize>> + use<> {
        self.places.slices(self.gpu)
    }

    /// The token table, or its gradient.
    fn token_table<'a>(&self, of: &'a Array) -> impl Iterator<Item = Slice<'a>> + use<'a> {
        let (tokens, width) = (self.places.tokens, self.places.width);
        self.slices().map(move |slice| Slice { rows: tokens.rows(&slice, width).of(of), tokens: slice })
    }

    fn embedding(&self) -> Embedding {
        Embedding { sequences: self.sequences, length: self.places.context, width: self.places.width }
    }

    fn attention(&self) -> Attention {
        let &Places { context: length, heads, key_heads, depth, .. } = self.places;
        let rotated = match &self.places.positions {
            Positions::Rotary(rope) => rope.channels(depth),
            Positions::Learned(_) => depth,
        };
        Attention { sequences: self.sequences, length, heads, key_heads, depth, rotated }
    }

    fn norm(&self) -> Norm {
        let &Places { width, centred, epsilon, .. } = self.places;
        Norm { rows: self.rows(), width, centred, epsilon }
    }

    fn norm_forward(&self, values: &Values, stage: usize) -> Dispatch {
        let StageValues { residual, normed, moments } = &values.stages[stage];
        let gain_bias = self.places.norms[stage].of(self.parameters());
        self.norm().forward(self.gpu, residual.all(), gain_bias, normed.all(), moments.all())
    }

    fn norm_backward(&self, values: &Values, stage: usize) -> Dispatch {
        let StageValues { residual, moments, .. } = &values.stages[stage];
        let norm = self.norm();
        let views = Backward {
            x: residual.all(),
            moments: moments.all(),
            gain_bias: self.places.norms[stage].of(self.parameters()),
            out_gradient: values.narrow.all(),
            running: values.running.all(),
            first: stage == 2 * self.layers(),
            operand: values.running_operand.all(),
            shares: values.shares.part(stage * norm.shares(), norm.shares()),
        };
        norm.backward(self.gpu, views)
    }
}
