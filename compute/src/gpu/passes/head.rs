//! The dispatches of the output head, and the gradients of the embeddings and norms.

use super::{PassBuilder, Values};
use crate::gpu::cross_entropy::CrossEntropy;
use crate::gpu::embedding::{Embedding, Slice};
use crate::gpu::epilogue::Epilogue;
use crate::gpu::kernel::in_a_row;
use crate::gpu::matmul::Product;
use crate::gpu::places::Positions;
use crate::gpu::{Array, Dispatch, Kernel, View};
use std::ops::Range;

/// Logits that are in memory at once, in bytes: a large vocabulary's head runs in several parts.
const HEAD_BYTES: usize = 256 << 20;

impl PassBuilder<'_> {
    /// Rows of the head at once: a multiple of what can be bound.
    pub(super) fn head_rows(&self) -> usize {
        let row = 4 * self.places.columns();
        let most = HEAD_BYTES.min(4 * self.gpu.most_bound()) / row;
        (most / Array::ALIGNMENT * Array::ALIGNMENT)
            .clamp(Array::ALIGNMENT, self.rows().max(Array::ALIGNMENT))
    }

    /// Runs the head on the learned rows, in blocks of rows and slices of the vocabulary. It computes the losses and, with `gradient`, the
    /// gradients of the head's matrix and of the last norm's output, in `narrow`.
    pub(super) fn head(&self, values: &Values, gradient: bool) -> Vec<Dispatch> {
        let (gpu, c, vocabulary) = (self.gpu, self.places.width, self.places.vocabulary);
        let (table, added) = (self.places.head, self.token_rows().map(|rows| rows.places.head));
        // The backward pass does not need these two buffers before the head is done.
        let (normed, normed_gradient) = (&values.running, &values.wide);
        let [learned_rows, places] = self.inputs.learned_rows();
        let mut dispatches =
            vec![self.gather(learned_rows, &values.stages[2 * self.layers()].normed, normed)];
        // A frozen table is widened again only if another slice has taken its place.
        let mut latest: Option<Slice<'_>> = None;
        let mut weights_of = |tokens: &Range<usize>, before: &mut Vec<Dispatch>| {
            latest.take_if(|slice| slice.tokens != *tokens);
            latest.get_or_insert_with(|| self.table(table, added, tokens.clone(), before)).rows
        };
        for first in (0..self.rows()).step_by(self.head_rows()) {
            let (rows, before) = (self.head_rows().min(self.rows() - first), dispatches.len());
            let normed = normed.part(first * c, rows * c);
            let (targets, nats) = (self.inputs.targets_of(first, rows), values.nats.part(first, rows));
            let logits_of = |slice: &Range<usize>| values.logits.part(rows * slice.start, rows * slice.len());
            for slice in self.slices() {
                let (into, table) = (logits_of(&slice), weights_of(&slice, &mut dispatches));
                let product = Product::new(rows, slice.len(), c).b_transposed();
                dispatches.push(product.dispatch(gpu, normed, table, Epilogue::Replace { into, scale: 1.0 }));
            }
            let cross_entropy = CrossEntropy { rows, vocabulary, slice: self.places.slice(gpu) };
            let logits = logits_of(&(0..self.places.columns()));
            let losses = dispatches.len();
            dispatches.push(cross_entropy.dispatch(gpu, logits, targets, nats, self.numbers, gradient));
            for slice in self.slices().filter(|_| gradient) {
                let (logits, place) = (logits_of(&slice), table.rows(&slice, c));
                let into = part_of_sum(slice.start == 0, normed_gradient.part(first * c, rows * c));
                let product = Product::new(rows, c, slice.len());
                let table = weights_of(&slice, &mut dispatches);
                dispatches.push(product.dispatch(gpu, logits, table, into));
                if self.base.is_some() {
                    continue;
                }
                let weights = Product::new(slice.len(), c, rows).a_transposed();
                let into = part_of_sum(first == 0, place.of(self.gradients));
                dispatches.push(weights.dispatch(gpu, logits, normed, into));
            }
            if let Some(token_rows) = self.token_rows().filter(|_| gradient) {
                dispatches.push(token_rows.head_gradient(
                    gpu,
                    cross_entropy,
                    logits,
                    normed,
                    first > 0,
                    self.gradients,
                ));
            }
            // The first block and the losses always run, because they replace those of the previous pass.
            let least_rows = if first == 0 { 0 } else { first + 1 };
            dispatches[before..].iter_mut().for_each(|dispatch| dispatch.least_rows = least_rows);
            dispatches[losses].least_rows = 0;
        }
        dispatches.extend(gradient.then(|| self.gather(places, normed_gradient, &values.narrow)));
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
        let stride = norms[0].len.next_multiple_of(Array::ALIGNMENT);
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
    if first { Epilogue::Replace { into, scale: 1.0 } } else { Epilogue::Add { into, scale: 1.0 } }
}
