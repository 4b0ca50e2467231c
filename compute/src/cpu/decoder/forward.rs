//! The forward pass of a Llama-style model, up to the final norm.

use super::{Decoder, heads};
use crate::cpu::activations::{Activations, Keep, Rows, two_parts};
use crate::cpu::matmul::Matrix;
use crate::cpu::rms_norm::{residual_rms_norm, rms_norm};
use crate::cpu::swiglu::swiglu;

/// Runs the blocks on `tokens` (R). Leaves the final norm's output in stage 2L of `a`, and the activations that `keep`
/// asks for.
pub(crate) fn forward(model: Decoder<'_>, tokens: &[u32], rows: Rows, keep: Keep, a: &mut Activations) {
    a.keep = keep;
    let (c, r) = (model.shape.width, rows.count());
    let table = model.matrix(&model.layout.tokens, c);
    for (&token, out) in tokens.iter().zip(a.residual.chunks_exact_mut(c)) {
        table.copy_row(token as usize, out);
    }
    if let Some(added) = model.adapted.and_then(|adapted| adapted.embedding) {
        added.embed(tokens, &mut a.residual);
    }
    normalise_input(model, 0, r, a);
    for layer in 0..model.shape.layers {
        a.keep_input(layer, r * c);
        attention_branch(model, layer, rows, a);
        expand(model, layer, r, a);
        contract(model, layer, r, a);
    }
}

/// Restores what the backward pass needs of a block, if only its input was kept.
pub(super) fn recompute(model: Decoder<'_>, layer: usize, rows: Rows, a: &mut Activations) {
    if a.keep == Keep::Inputs {
        a.restore_input(layer, rows.count() * model.shape.width);
        normalise_input(model, layer, rows.count(), a);
        attention_branch(model, layer, rows, a);
        expand(model, layer, rows.count(), a);
    }
}

/// Normalises a block's input, which is in the first stage's buffer.
fn normalise_input(model: Decoder<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, gain, epsilon) =
        (model.shape.width, model.get(model.gain(2 * layer)), model.shape.norm_epsilon());
    rms_norm(&a.residual[..r * c], gain, epsilon, &mut a.normed[..r * c], &mut a.inverse[..r]);
}

fn attention_branch(model: Decoder<'_>, layer: usize, rows: Rows, a: &mut Activations) {
    let (c, r, row) = (model.shape.width, rows.count(), model.shape.qkv_width());
    let block = &model.layout.blocks[layer];
    let place = a.keep.layer(layer);
    let qkv = &mut a.qkv[place * a.rows * row..][..r * row];
    let normed = Matrix::new(&a.normed[a.keep.stage(2 * layer) * a.rows * c..], r, c, c);
    a.products.multiply(qkv, normed, model.matrix(&block.qkv, c).transposed());
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].qkv, normed, qkv, row, &mut a.low);
    }
    heads::complete(model, layer, rows, a);

    a.attend(layer, rows);
    let all = model.shape.attended();
    let attended = Matrix::new(&a.attended[place * a.rows * all..], r, all, all);
    a.products.multiply(&mut a.narrow, attended, model.matrix(&block.projection, all).transposed());
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].projection, attended, &mut a.narrow, c, &mut a.low);
    }
    add_branch(model, 2 * layer + 1, r, a);
}

/// The feed-forward part before its activation.
fn expand(model: Decoder<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, hidden) = (model.shape.width, model.shape.hidden);
    let block = &model.layout.blocks[layer];
    let stage = 2 * layer + 1;
    let expanded = &mut a.expanded[a.keep.layer(layer) * a.rows * 2 * hidden..][..r * 2 * hidden];
    let normed = Matrix::new(&a.normed[a.keep.stage(stage) * a.rows * c..], r, c, c);
    a.products.multiply(expanded, normed, model.matrix(&block.expand, c).transposed());
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].expand, normed, expanded, 2 * hidden, &mut a.low);
    }
}

/// The rest of the feed-forward part.
fn contract(model: Decoder<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, hidden) = (model.shape.width, model.shape.hidden);
    let block = &model.layout.blocks[layer];
    let expanded = &a.expanded[a.keep.layer(layer) * a.rows * 2 * hidden..][..r * 2 * hidden];
    swiglu(expanded, hidden, &mut a.active[..r * hidden]);
    let active = Matrix::new(&a.active, r, hidden, hidden);
    a.products.multiply(&mut a.narrow, active, model.matrix(&block.contract, hidden).transposed());
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].contract, active, &mut a.narrow, c, &mut a.low);
    }
    add_branch(model, 2 * layer + 2, r, a);
}

/// Adds the branch in `narrow` to the residual stream before `stage` and normalises the result.
fn add_branch(model: Decoder<'_>, stage: usize, r: usize, a: &mut Activations) {
    let c = model.shape.width;
    let (from, into) = (a.keep.stage(stage - 1), a.keep.stage(stage));
    let (before, after) = two_parts(&mut a.residual, [from, into], a.rows * c, r * c);
    let normed = &mut a.normed[into * a.rows * c..][..r * c];
    let inverse = &mut a.inverse[into * a.rows..][..r];
    let (gain, epsilon) = (model.get(model.gain(stage)), model.shape.norm_epsilon());
    residual_rms_norm(before, &a.narrow[..r * c], after, gain, epsilon, normed, inverse);
}
