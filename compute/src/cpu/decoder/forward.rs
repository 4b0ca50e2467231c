//! The forward pass of a Llama-style model, up to the final norm.

use super::{Decoder, heads};
use crate::cpu::activations::{Activations, Keep, Rows, part, two_parts};
use crate::cpu::matmul::Matrix;
use crate::cpu::rms_norm::{residual_rms_norm, rms_norm};
use crate::cpu::swiglu::swiglu;

/// Runs the blocks on `tokens` (R). Leaves the final norm's output in stage 2L of `a`, and the activations that `keep`
/// asks for.
pub(crate) fn forward(model: Decoder<'_>, tokens: &[u32], rows: Rows, keep: Keep, a: &mut Activations) {
    a.keep = keep;
    let (c, r) = (model.shape.width, rows.count());
    let table = model.get(&model.layout.tokens);
    for (&token, out) in tokens.iter().zip(a.residual.chunks_exact_mut(c)) {
        out.copy_from_slice(&table[part(token as usize, c)]);
    }
    if let Some(added) = model.adapted.and_then(|adapted| adapted.embedding) {
        added.embed(tokens, &mut a.residual);
    }
    let (gain, epsilon) = (model.get(model.gain(0)), model.shape.norm_epsilon());
    rms_norm(&a.residual[..r * c], gain, epsilon, &mut a.normed[..r * c], &mut a.inverse[..r]);
    for layer in 0..model.shape.layers {
        attention_branch(model, layer, rows, a);
        feed_forward_branch(model, layer, r, a);
    }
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

fn feed_forward_branch(model: Decoder<'_>, layer: usize, r: usize, a: &mut Activations) {
    let (c, hidden) = (model.shape.width, model.shape.hidden);
    let block = &model.layout.blocks[layer];
    let stage = 2 * layer + 1;
    let expanded = &mut a.expanded[a.keep.layer(layer) * a.rows * 2 * hidden..][..r * 2 * hidden];
    let normed = Matrix::new(&a.normed[a.keep.stage(stage) * a.rows * c..], r, c, c);
    a.products.multiply(expanded, normed, model.matrix(&block.expand, c).transposed());
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].expand, normed, expanded, 2 * hidden, &mut a.low);
    }
    swiglu(expanded, hidden, &mut a.active[..r * hidden]);

    let active = Matrix::new(&a.active, r, hidden, hidden);
    a.products.multiply(&mut a.narrow, active, model.matrix(&block.contract, hidden).transposed());
    if let Some(adapted) = model.adapted {
        adapted.forward(&adapted.blocks[layer].contract, active, &mut a.narrow, c, &mut a.low);
    }
    add_branch(model, stage + 1, r, a);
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
