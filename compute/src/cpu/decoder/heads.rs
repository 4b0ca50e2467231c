//! Applies biases, per-head norms and RoPE to queries and keys before attention.

use super::Decoder;
use crate::cpu::activations::{Activations, Rows};
use crate::cpu::gradients::Gradients;
use crate::cpu::reduce::{add_bias, add_column_sums};
use crate::cpu::rms_norm::{rms_norm, rms_norm_backward};
use crate::cpu::rotary::Rotation;

/// Completes a layer's `qkv`.
pub(super) fn complete(model: Decoder<'_>, layer: usize, rows: Rows, a: &mut Activations) {
    let (shape, block, row) = (model.shape, &model.layout.blocks[layer], model.shape.qkv_width());
    let (place, r) = (a.keep.layer(layer), rows.count());
    let qkv = &mut a.qkv[place * a.rows * row..][..r * row];
    if shape.biases {
        add_bias(qkv, model.get(&block.qkv_bias));
    }
    let heads = shape.heads + shape.kv_heads;
    if shape.head_norms {
        let (d, normed) = (shape.head_width, heads * shape.head_width);
        let unnormed = &mut a.unnormed[place * a.rows * normed..][..r * normed];
        let inverse = &mut a.head_inverse[place * a.rows * heads..][..r * heads];
        let gains = model.get(&block.head_gains);
        let rows = qkv.chunks_exact_mut(row).zip(unnormed.chunks_exact_mut(normed));
        for ((qkv, unnormed), inverse) in rows.zip(inverse.chunks_exact_mut(heads)) {
            unnormed.copy_from_slice(&qkv[..normed]);
            for (part, gain) in [(0..shape.heads, &gains[..d]), (shape.heads..heads, &gains[d..])] {
                let values = part.start * d..part.end * d;
                let (from, into) = (&unnormed[values.clone()], &mut qkv[values]);
                rms_norm(from, gain, shape.norm_epsilon(), into, &mut inverse[part]);
            }
        }
    }
    if shape.rope.uses_rope(layer) {
        model.rotary.rotate(qkv, row, heads, rows, Rotation::Forward);
    }
}

/// From the gradient of what [`complete`] left, in `wide_gradient`, to that of the product.
pub(super) fn complete_backward(
    model: Decoder<'_>,
    layer: usize,
    rows: Rows,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let (shape, block, row) = (model.shape, &model.layout.blocks[layer], model.shape.qkv_width());
    let r = rows.count();
    let wide = &mut a.wide_gradient[..r * row];
    let heads = shape.heads + shape.kv_heads;
    if shape.rope.uses_rope(layer) {
        model.rotary.rotate(wide, row, heads, rows, Rotation::Back);
    }
    if shape.head_norms {
        let (d, normed) = (shape.head_width, heads * shape.head_width);
        let unnormed = &a.unnormed[a.keep.layer(layer) * a.rows * normed..][..r * normed];
        let inverse = &a.head_inverse[a.keep.layer(layer) * a.rows * heads..][..r * heads];
        let gains = model.get(&block.head_gains);
        let [mut of_gains] = gradients.of_vectors([&block.head_gains]);
        let (of_queries, of_keys) = of_gains.split_at_mut(d);
        let rows = wide.chunks_exact_mut(row).zip(unnormed.chunks_exact(normed));
        for ((wide, unnormed), inverse) in rows.zip(inverse.chunks_exact(heads)) {
            let outputs = &mut a.transposed[..normed];
            outputs.copy_from_slice(&wide[..normed]);
            wide[..normed].fill(0.0);
            let parts = [
                (0..shape.heads, &gains[..d], &mut *of_queries),
                (shape.heads..heads, &gains[d..], &mut *of_keys),
            ];
            for (part, gain, of_gain) in parts {
                let values = part.start * d..part.end * d;
                let (x, outputs) = (&unnormed[values.clone()], &outputs[values.clone()]);
                rms_norm_backward(x, &inverse[part], gain, outputs, &mut wide[values], of_gain);
            }
        }
    }
    if shape.biases {
        let [mut of_bias] = gradients.of_vectors([&block.qkv_bias]);
        add_column_sums(wide, &mut of_bias);
    }
}
