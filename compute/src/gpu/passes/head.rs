//! The dispatches of the output head, and the gradients of the embeddings and norms.

use super::{PassBuilder, Values};
use crate::gpu::arrangement::Place;
use crate::gpu::cross_entropy::CrossEntropy;
use crate::gpu::embedding::Embedding;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::kernel::in_a_row;
use crate::gpu::matmul::Product;
use crate::gpu::places::Positions;
use crate::gpu::{Array, Dispatch, Kernel, View};
use std::ops::Range;

/// Logits that are in memory at once, in bytes: a large vocabulary's head runs in several parts.
const HEAD_BYTES: usize = 256 << 20;

/// The learned rows from `first` on, which the head takes at once.
struct Block<'a> {
    first: usize,
    sizes: CrossEntropy,
    normed: View<'a>,
    logits: &'a Array,
}

impl Block<'_> {
    fn logits_of(&self, tokens: &Range<usize>) -> View<'_> {
        self.logits.part(self.sizes.rows * tokens.start, self.sizes.rows * tokens.len())
    }
}

impl PassBuilder<'_> {
    /// Rows of the head at once: a multiple of what can be bound. The blocks are as even as possible.
    pub(super) fn head_rows(&self) -> usize {
        let row = if self.gpu.f16 { 2 } else { 4 } * self.places.columns();
        let most =
            (HEAD_BYTES.min(4 * self.gpu.most_bound()) / row / Array::ALIGNMENT).max(1) * Array::ALIGNMENT;
        self.rows().div_ceil(self.rows().div_ceil(most)).next_multiple_of(Array::ALIGNMENT)
    }

    /// Runs the head on the learned rows, in blocks of rows and slices of the vocabulary. It computes the losses and, with `gradient`, the
    /// gradients of the head's matrix and of the last norm's output, in `narrow`.
    pub(super) fn head(&self, values: &Values, gradient: bool) -> Vec<Dispatch> {
        // The backward pass does not need `running_operand` and `wide` before the head is done.
        let ([learned_rows, places], normed) = (self.inputs.learned_rows(), &values.running_operand);
        let mut dispatches =
            vec![self.gather(learned_rows, &values.stages[2 * self.layers()].normed, normed)];
        for first in (0..self.rows()).step_by(self.head_rows()) {
            let (rows, c) = (self.head_rows().min(self.rows() - first), self.places.width);
            let (vocabulary, columns) = (self.places.vocabulary, self.places.columns());
            let sizes = CrossEntropy { rows, vocabulary, columns, slice: self.places.slice(self.gpu) };
            let block =
                Block { first, sizes, normed: normed.part(first * c, rows * c), logits: &values.logits };
            let (targets, nats) = (self.inputs.targets_of(first, rows), values.nats.part(first, rows));
            // The first block and the losses always run, because they replace those of the previous pass.
            let least_rows = if first == 0 { 0 } else { first + 1 };
            let optional = |mut dispatch: Dispatch| {
                dispatch.least_rows = least_rows;
                dispatch
            };
            dispatches.extend(self.logits(values, &block).into_iter().map(optional));
            dispatches.push(sizes.dispatch(
                self.gpu,
                block.logits_of(&(0..columns)),
                targets,
                nats,
                self.numbers,
                gradient,
            ));
            if gradient {
                dispatches.extend(self.logits_backward(values, &block).into_iter().map(optional));
            }
        }
        dispatches.extend(gradient.then(|| self.gather(places, &values.wide, &values.narrow)));
        dispatches
    }

    fn logits(&self, values: &Values, block: &Block<'_>) -> Vec<Dispatch> {
        let (gpu, rows, c) = (self.gpu, block.sizes.rows, self.places.width);
        let product = |columns, table, into| {
            Product::new(rows, columns, c).b_transposed().dispatch(
                gpu,
                block.normed,
                table,
                part_of_sum(true, into),
            )
        };
        let of_slice = |slice: Range<usize>| {
            product(
                slice.len(),
                self.matrix(values, self.places.head.rows(&slice, c)),
                block.logits_of(&slice),
            )
        };
        let mut dispatches: Vec<Dispatch> = self.slices().map(of_slice).collect();
        if let Some(trained) = self.token_rows() {
            let added = values.token_logits.part(0, rows * trained.padded());
            dispatches.push(product(trained.padded(), trained.places.head.of(&values.weights), added));
            dispatches.push(trained.scatter(
                gpu,
                block.sizes,
                added,
                block.logits_of(&(0..block.sizes.columns)),
            ));
        }
        dispatches
    }

    /// From the gradient of a block's logits, those of its inputs in `wide` and of the head's trained rows.
    fn logits_backward(&self, values: &Values, block: &Block<'_>) -> Vec<Dispatch> {
        let (gpu, rows, c) = (self.gpu, block.sizes.rows, self.places.width);
        let of_inputs = |logits: View<'_>, table, is_first| {
            let into = part_of_sum(is_first, values.wide.part(block.first * c, rows * c));
            Product::new(rows, c, logits.len / rows).dispatch(gpu, logits, table, into)
        };
        let of_table = |logits: View<'_>, place: Place| {
            let into = part_of_sum(block.first == 0, place.of(self.gradients));
            Product::new(logits.len / rows, c, rows).a_transposed().dispatch(gpu, logits, block.normed, into)
        };
        let mut dispatches = Vec::new();
        for slice in self.slices() {
            let (logits, place) = (block.logits_of(&slice), self.places.head.rows(&slice, c));
            dispatches.push(of_inputs(logits, self.matrix(values, place), slice.start == 0));
            dispatches.extend(self.base.is_none().then(|| of_table(logits, place)));
        }
        if let Some(trained) = self.token_rows() {
            let (own, place) =
                (values.token_logit_gradients.part(0, rows * trained.padded()), trained.places.head);
            dispatches.push(trained.gather(
                gpu,
                block.sizes,
                block.logits_of(&(0..block.sizes.columns)),
                own,
            ));
            dispatches.extend([of_inputs(own, place.of(&values.weights), false), of_table(own, place)]);
        }
        dispatches
    }

    /// Each row of `into` becomes the row of `source` that `indices` names, or zeros.
    fn gather(&self, indices: View<'_>, source: &Array, into: &Array) -> Dispatch {
        let (rows, vectors) = (self.rows(), self.places.width / 4);
        let [source, into] = [source, into].map(|array| array.part(0, 4 * rows * vectors));
        let kernel = Kernel::new("gather rows", &[driftless_shaders::GATHER_ROWS])
            .with("ROWS", rows)
            .with("VECTORS", vectors)
            .with_stored("source", source);
        self.gpu.dispatch(&kernel, &[indices, source, into], in_a_row((rows * vectors).div_ceil(256)))
    }

    /// The gradients of the tables, and of all norms' parameters.
    pub(super) fn inputs_backward(&self, values: &Values) -> Vec<Dispatch> {
        let (gpu, running, gradients) = (self.gpu, values.running.all(), self.gradients);
        let norms = &self.places.norms;
        let stride = norms[0].len.next_multiple_of(Array::F16_ALIGNMENT);
        let all = gradients.part(norms[0].offset, norms.len() * stride);
        let mut dispatches = Vec::new();
        for table in self.token_table(gradients) {
            if !self.places.is_tied() {
                dispatches.push(Embedding::clear(gpu, table.rows));
            }
            dispatches.push(self.embedding().backward(gpu, self.inputs, running, &table));
        }
        if let Positions::Learned(positions) = self.places.positions {
            dispatches.push(self.embedding().positions_backward(
                gpu,
                self.inputs,
                running,
                positions.of(gradients),
            ));
        }
        dispatches.push(self.norm().gradients(gpu, norms.len(), values.shares.all(), all, stride));
        dispatches
    }
}

/// The first part of a sum replaces what was there.
fn part_of_sum(first: bool, into: View<'_>) -> Epilogue<'_> {
    if first { Epilogue::Replace { into, scale: 1.0 } } else { Epilogue::Add { into } }
}
