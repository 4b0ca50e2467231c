//! The backward pass of a Llama-style model, from the last norm to the embeddings, into one flat gradient buffer.

use super::forward::recompute;
use super::{Decoder, heads};
use crate::cpu::activations::{Activations, Keep, Rows};
use crate::cpu::adapters::Outputs;
use crate::cpu::gradients::Gradients;
use crate::cpu::matmul::{Matrix, Write, multiply, multiply_transposed};
use crate::cpu::rms_norm::rms_norm_backward;
use crate::cpu::swiglu::swiglu_backward;
use crate::model::BlockAdapters;

/// Computes the gradients from that of the last norm in `narrow`, after a [`forward`](super::forward()) for
/// training. The embeddings' gradients are left in the rows of `running`.
pub(crate) fn backward(
    model: Decoder<'_>,
    rows: Rows,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let (c, r, layers) = (model.shape.width, rows.count(), model.shape.layers);
    debug_assert_ne!(a.keep, Keep::Latest, "the forward pass kept too little for a backward pass");
    a.running[..r * c].fill(0.0);
    for layer in (0..layers).rev() {
        stage_backward(model, 2 * layer + 2, r, a, gradients);
        recompute(model, layer, rows, a);
        feed_forward_branch(model, layer, r, a, gradients);
        stage_backward(model, 2 * layer + 1, r, a, gradients);
        attention_branch(model, layer, rows, a, gradients);
    }
    stage_backward(model, 0, r, a, gradients);
}

/// The norm of `stage`, whose output's gradient is in `narrow`: adds to `running`.
fn stage_backward(
    model: Decoder<'_>,
    stage: usize,
    r: usize,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let c = model.shape.width;
    let gain = model.gain(stage);
    let [mut of_gain] = gradients.of_vectors([gain]);
    rms_norm_backward(
        &a.residual[a.keep.stage(stage) * a.rows * c..][..r * c],
        &a.inverse[a.keep.stage(stage) * a.rows..][..r],
        model.get(gain),
        &a.narrow[..r * c],
        &mut a.running[..r * c],
        &mut of_gain,
    );
}

/// From `running`, the gradient of the branch's output, to `narrow`, that of its norm's output.
fn feed_forward_branch(
    model: Decoder<'_>,
    layer: usize,
    r: usize,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let (c, hidden) = (model.shape.width, model.shape.hidden);
    let block = &model.layout.blocks[layer];
    let wide = &mut a.wide_gradient[..r * 2 * hidden];
    let running = Matrix::new(&a.running, r, c, c);
    // Into the second half of each row, where the activation's backward pass expects it.
    let contract = model.matrix(&block.contract, hidden);
    multiply(&mut wide[hidden..], 2 * hidden, Write::Replace, 1.0, running, contract);
    if let Some(adapted) = model.adapted {
        let (contract, running) = (&adapted.blocks[layer].contract, Outputs::new(&a.running, r, c));
        adapted.back(contract, running, &mut wide[hidden..], 2 * hidden, &mut a.low);
    }
    let expanded = &a.expanded[a.keep.layer(layer) * a.rows * 2 * hidden..][..r * 2 * hidden];
    let active = &mut a.active[..r * hidden];
    swiglu_backward(expanded, hidden, active, wide);

    let active = Matrix::new(active, r, hidden, hidden);
    let normed = Matrix::new(&a.normed[a.keep.stage(2 * layer + 1) * a.rows * c..], r, c, c);
    let product = Matrix::new(wide, r, 2 * hidden, 2 * hidden);
    multiply(&mut a.narrow, c, Write::Replace, 1.0, product, model.matrix(&block.expand, c));
    match model.adapted {
        Some(adapted) => {
            let BlockAdapters { expand, contract, .. } = &adapted.blocks[layer];
            let (running, wide) = (Outputs::new(&a.running, r, c), Outputs::new(wide, r, 2 * hidden));
            adapted.gradients(contract, active, running, gradients, &mut a.low);
            adapted.back(expand, wide, &mut a.narrow, c, &mut a.low);
            adapted.gradients(expand, normed, wide, gradients, &mut a.low);
        }
        None => {
            let running = &a.running[..r * c];
            multiply_transposed(
                &mut gradients.of(&block.contract),
                Write::Replace,
                running,
                active,
                &mut a.transposed,
            );
            multiply_transposed(
                &mut gradients.of(&block.expand),
                Write::Replace,
                wide,
                normed,
                &mut a.transposed,
            );
        }
    }
}

/// As [`feed_forward_branch`], for attention.
fn attention_branch(
    model: Decoder<'_>,
    layer: usize,
    rows: Rows,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let (c, r, row) = (model.shape.width, rows.count(), model.shape.qkv_width());
    let (all, block) = (model.shape.attended(), &model.layout.blocks[layer]);
    let attended = Matrix::new(&a.attended[a.keep.layer(layer) * a.rows * all..], r, all, all);
    let running = Matrix::new(&a.running, r, c, c);
    multiply(&mut a.narrow, all, Write::Replace, 1.0, running, model.matrix(&block.projection, all));
    match model.adapted {
        Some(adapted) => {
            let (projection, running) = (&adapted.blocks[layer].projection, Outputs::new(&a.running, r, c));
            adapted.back(projection, running, &mut a.narrow, all, &mut a.low);
            adapted.gradients(projection, attended, running, gradients, &mut a.low);
        }
        None => {
            let running = &a.running[..r * c];
            multiply_transposed(
                &mut gradients.of(&block.projection),
                Write::Replace,
                running,
                attended,
                &mut a.transposed,
            );
        }
    }

    a.attend_backward(layer, rows);
    heads::complete_backward(model, layer, rows, a, gradients);
    let wide = &a.wide_gradient[..r * row];
    let normed = Matrix::new(&a.normed[a.keep.stage(2 * layer) * a.rows * c..], r, c, c);
    let product = Matrix::new(wide, r, row, row);
    multiply(&mut a.narrow, c, Write::Replace, 1.0, product, model.matrix(&block.qkv, c));
    match model.adapted {
        Some(adapted) => {
            let (qkv, wide) = (&adapted.blocks[layer].qkv, Outputs::new(wide, r, row));
            adapted.back(qkv, wide, &mut a.narrow, c, &mut a.low);
            adapted.gradients(qkv, normed, wide, gradients, &mut a.low);
        }
        None => multiply_transposed(
            &mut gradients.of(&block.qkv),
            Write::Replace,
            wide,
            normed,
            &mut a.transposed,
        ),
    }
}
