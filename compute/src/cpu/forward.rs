//! The forward pass of a GPT, up to the final norm.

use super::Values;
use super::activations::{Activations, Keep, Rows, two_parts};
use super::adapters::Adapted;
use super::gelu::bias_gelu;
use super::matmul::Matrix;
use super::norm::{norm, residual_norm};
use super::reduce::{add, add_bias};
use crate::model::{GptShape, Layout};
use std::ops::Range;

/// A model's parameters and the offsets of its tensors.
#[derive(Clone, Copy)]
pub(crate) struct Model<'a> {
    pub shape: &'a GptShape,
    pub layout: &'a Layout,
    pub values: Values<'a>,
    pub adapted: Option<Adapted<'a>>,
}

impl<'a> Model<'a> {
    pub(crate) fn get(&self, range: &Range<usize>) -> &'a [f32] {
        self.values.vector(range)
    }

    /// A weight matrix (in, out).
    pub(crate) fn matrix(&self, range: &Range<usize>, rows: usize) -> Matrix<'a> {
        self.values.matrix(range, range.len() / rows)
    }

    /// Gain and bias of the norm of a stage.
    pub(crate) fn norm_of_stage(&self, stage: usize) -> (&'a [f32], &'a [f32]) {
        let (gain, bias) = norm_ranges(self.layout, stage);
        (self.get(&gain), self.get(&bias))
    }
}

/// Where gain and bias of a stage's norm lie; they are neighbours.
pub(crate) fn norm_ranges(layout: &Layout, stage: usize) -> (Range<usize>, Range<usize>) {
    match layout.blocks.get(stage / 2) {
        None => (layout.norm_gain.clone(), layout.norm_bias.clone()),
        Some(block) if stage.is_multiple_of(2) => (block.norm1_gain.clone(), block.norm1_bias.clone()),
        Some(block) => (block.norm2_gain.clone(), block.norm2_bias.clone()),
    }
}

/// Runs the blocks on `tokens` (R). Leaves the final norm's output in stage 2L of `a`, and the activations that `keep`
/// asks for.
pub(crate) fn forward(model: Model<'_>, tokens: &[u32], rows: Rows, keep: Keep, a: &mut Activations) {
    a.keep = keep;
    embed(model, tokens, rows, a);
    normalise_input(model, 0, rows.count(), a);
    for layer in 0..model.shape.layers {
        a.keep_input(layer, rows.count() * model.shape.width);
        attention_branch(model, layer, rows, a);
        expand(model, layer, rows.count(), a);
        contract(model, layer, rows.count(), a);
    }
}

/// Restores what the backward pass needs of a block, if only its input was kept.
pub(super) fn recompute(model: Model<'_>, layer: usize, rows: Rows, a: &mut Activations) {
    if a.keep == Keep::Inputs {
        a.restore_input(layer, rows.count() * model.shape.width);
        normalise_input(model, layer, rows.count(), a);
        attention_branch(model, layer, rows, a);
        expand(model, layer, rows.count(), a);
    }
}

/// Normalises a block's input, which is in the first stage's buffer.
fn normalise_input(model: Model<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, (gain, bias)) = (model.shape.width, model.norm_of_stage(2 * layer));
    norm(&a.residual[..r * c], gain, bias, &mut a.normed[..r * c], &mut a.mean[..r], &mut a.inverse[..r]);
}

/// Stage 0 of the residual stream: token plus position embedding.
fn embed(model: Model<'_>, tokens: &[u32], rows: Rows, a: &mut Activations) {
    let c = model.shape.width;
    let [table, positions] =
        [&model.layout.tokens, &model.layout.positions].map(|range| model.values.matrix(range, c));
    for ((&token, position), out) in tokens.iter().zip(rows.positions()).zip(a.residual.chunks_exact_mut(c)) {
        table.copy_row(token as usize, out);
        positions.copy_row(position, &mut a.narrow[..c]);
        add(out, &a.narrow);
    }
    if let Some(added) = model.adapted.and_then(|adapted| adapted.embedding) {
        added.embed(tokens, &mut a.residual);
    }
}

fn attention_branch(model: Model<'_>, layer: usize, rows: Rows, a: &mut Activations) {
    let (c, r) = (model.shape.width, rows.count());
    let block = &model.layout.blocks[layer];
    let stage = 2 * layer;
    let place = a.keep.layer(layer);
    let qkv = &mut a.qkv[place * a.rows * 3 * c..][..r * 3 * c];
    let normed = Matrix::new(&a.normed[a.keep.stage(stage) * a.rows * c..], r, c, c);
    a.products.multiply(qkv, normed, model.matrix(&block.qkv, c));
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].qkv, normed, qkv, 3 * c, &mut a.low);
    }
    add_bias(qkv, model.get(&block.qkv_bias));

    a.attend(layer, rows);
    let attended = &a.attended[place * a.rows * c..];
    let attended = Matrix::new(attended, r, c, c);
    a.products.multiply(&mut a.narrow, attended, model.matrix(&block.projection, c));
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].projection, attended, &mut a.narrow, c, &mut a.low);
    }
    add_branch(model, stage + 1, &block.projection_bias, r, a);
}

/// The feed-forward part up to its activation.
fn expand(model: Model<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, block) = (model.shape.width, &model.layout.blocks[layer]);
    let stage = 2 * layer + 1;
    let expanded = &mut a.expanded[a.keep.layer(layer) * a.rows * 4 * c..][..r * 4 * c];
    let normed = Matrix::new(&a.normed[a.keep.stage(stage) * a.rows * c..], r, c, c);
    a.products.multiply(expanded, normed, model.matrix(&block.expand, c));
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].expand, normed, expanded, 4 * c, &mut a.low);
    }
    bias_gelu(expanded, model.get(&block.expand_bias), &mut a.active[..r * 4 * c]);
}

/// The rest of the feed-forward part.
fn contract(model: Model<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, block) = (model.shape.width, &model.layout.blocks[layer]);
    let active = Matrix::new(&a.active, r, 4 * c, 4 * c);
    a.products.multiply(&mut a.narrow, active, model.matrix(&block.contract, 4 * c));
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].contract, active, &mut a.narrow, c, &mut a.low);
    }
    add_branch(model, 2 * layer + 2, &block.contract_bias, r, a);
}

/// Adds the branch in `narrow` to the residual stream before `stage` and normalises the result.
fn add_branch(model: Model<'_>, stage: usize, bias: &Range<usize>, r: usize, a: &mut Activations) {
    let c = model.shape.width;
    let (gain, norm_bias) = model.norm_of_stage(stage);
    let (from, into) = (a.keep.stage(stage - 1), a.keep.stage(stage));
    let (before, after) = two_parts(&mut a.residual, [from, into], a.rows * c, r * c);
    residual_norm(
        before,
        &a.narrow[..r * c],
        model.get(bias),
        after,
        gain,
        norm_bias,
        &mut a.normed[into * a.rows * c..][..r * c],
        &mut a.mean[into * a.rows..][..r],
        &mut a.inverse[into * a.rows..][..r],
    );
}
