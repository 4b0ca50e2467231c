//! The backward pass of a GPT, from the last norm to the embeddings, into one flat gradient buffer.

use super::activations::{Activations, Keep, Rows};
use super::adapters::Outputs;
use super::forward::{Model, norm_ranges, recompute};
use super::gelu::bias_gelu_backward;
use super::gradients::Gradients;
use super::matmul::{Matrix, Write, multiply, multiply_transposed};
use super::norm::{NormGradients, norm_backward};
use super::reduce::add_column_sums;
use crate::model::BlockAdapters;
use std::ops::Range;

/// Computes the gradients from that of the last norm in `narrow`, after a [`forward`](super::forward()) for
/// training. The embeddings' gradients are left in the rows of `running`.
pub(crate) fn backward(model: Model<'_>, rows: Rows, a: &mut Activations, gradients: &mut Gradients<'_, '_>) {
    let (c, r, layers) = (model.shape.width, rows.count(), model.shape.layers);
    debug_assert_ne!(a.keep, Keep::Latest, "the forward pass kept too little for a backward pass");
    a.running[..r * c].fill(0.0);
    for layer in (0..layers).rev() {
        let block = &model.layout.blocks[layer];
        stage_backward(model, 2 * layer + 2, &block.contract_bias, r, a, gradients);
        recompute(model, layer, rows, a);
        feed_forward_branch(model, layer, r, a, gradients);
        stage_backward(model, 2 * layer + 1, &block.projection_bias, r, a, gradients);
        attention_branch(model, layer, rows, a, gradients);
    }
    stage_backward(model, 0, &(0..0), r, a, gradients);
}

/// The norm of `stage`, whose output's gradient is in `narrow`: adds to `running` and to the bias of the branch that
/// was added just before that stage.
fn stage_backward(
    model: Model<'_>,
    stage: usize,
    branch_bias: &Range<usize>,
    r: usize,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let c = model.shape.width;
    let (gain, bias) = norm_ranges(model.layout, stage);
    let [mut of_branch, mut of_gain, mut of_bias] = gradients.of_vectors([branch_bias, &gain, &bias]);
    norm_backward(
        &a.residual[a.keep.stage(stage) * a.rows * c..][..r * c],
        &a.mean[a.keep.stage(stage) * a.rows..][..r],
        &a.inverse[a.keep.stage(stage) * a.rows..][..r],
        model.get(&gain),
        &a.narrow[..r * c],
        &mut a.running[..r * c],
        NormGradients { gain: &mut of_gain, bias: &mut of_bias },
        &mut of_branch,
    );
}

/// From `running`, the gradient of the branch's output, to `narrow`, that of its norm's output.
fn feed_forward_branch(
    model: Model<'_>,
    layer: usize,
    r: usize,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let c = model.shape.width;
    let block = &model.layout.blocks[layer];
    let running = Matrix::new(&a.running, r, c, c);
    let wide = &mut a.wide_gradient[..r * 4 * c];
    multiply(wide, 4 * c, Write::Replace, 1.0, running, model.matrix(&block.contract, 4 * c).transposed());
    if let Some(adapted) = model.adapted {
        let contract = &adapted.blocks[layer].contract;
        adapted.back(contract, Outputs::new(&a.running, r, c), wide, 4 * c, &mut a.low);
    }
    let expanded = &a.expanded[a.keep.layer(layer) * a.rows * 4 * c..][..r * 4 * c];
    let active = &mut a.active[..r * 4 * c];
    let [mut of_bias] = gradients.of_vectors([&block.expand_bias]);
    bias_gelu_backward(expanded, active, wide, &mut of_bias);
    drop(of_bias);

    let normed = &a.normed[a.keep.stage(2 * layer + 1) * a.rows * c..][..r * c];
    let product = Matrix::new(wide, r, 4 * c, 4 * c);
    multiply(&mut a.narrow, c, Write::Replace, 1.0, product, model.matrix(&block.expand, c).transposed());
    match model.adapted {
        Some(adapted) => {
            let BlockAdapters { expand, contract, .. } = &adapted.blocks[layer];
            let (active, normed) = (Matrix::new(active, r, 4 * c, 4 * c), Matrix::new(normed, r, c, c));
            let (running, wide) = (Outputs::new(&a.running, r, c), Outputs::new(wide, r, 4 * c));
            adapted.gradients(contract, active, running, gradients, &mut a.low);
            adapted.back(expand, wide, &mut a.narrow, c, &mut a.low);
            adapted.gradients(expand, normed, wide, gradients, &mut a.low);
        }
        None => {
            multiply_transposed(
                &mut gradients.of(&block.contract),
                Write::Replace,
                active,
                running,
                &mut a.transposed,
            );
            multiply_transposed(
                &mut gradients.of(&block.expand),
                Write::Replace,
                normed,
                product,
                &mut a.transposed,
            );
        }
    }
}

/// As [`feed_forward_branch`], for attention.
fn attention_branch(
    model: Model<'_>,
    layer: usize,
    rows: Rows,
    a: &mut Activations,
    gradients: &mut Gradients<'_, '_>,
) {
    let (c, r) = (model.shape.width, rows.count());
    let block = &model.layout.blocks[layer];
    let running = Matrix::new(&a.running, r, c, c);
    let attended = Matrix::new(&a.attended[a.keep.layer(layer) * a.rows * c..], r, c, c);
    multiply(&mut a.narrow, c, Write::Replace, 1.0, running, model.matrix(&block.projection, c).transposed());
    match model.adapted {
        Some(adapted) => {
            let (projection, running) = (&adapted.blocks[layer].projection, Outputs::new(&a.running, r, c));
            adapted.back(projection, running, &mut a.narrow, c, &mut a.low);
            adapted.gradients(projection, attended, running, gradients, &mut a.low);
        }
        None => {
            let into = &mut gradients.of(&block.projection);
            multiply(into, c, Write::Replace, 1.0, attended.transposed(), running);
        }
    }

    a.attend_backward(layer, rows);
    let wide = &a.wide_gradient[..r * 3 * c];
    let [mut of_bias] = gradients.of_vectors([&block.qkv_bias]);
    add_column_sums(wide, &mut of_bias);
    drop(of_bias);

    let normed = &a.normed[a.keep.stage(2 * layer) * a.rows * c..][..r * c];
    let product = Matrix::new(wide, r, 3 * c, 3 * c);
    multiply(&mut a.narrow, c, Write::Replace, 1.0, product, model.matrix(&block.qkv, c).transposed());
    match model.adapted {
        Some(adapted) => {
            let (qkv, wide) = (&adapted.blocks[layer].qkv, Outputs::new(wide, r, 3 * c));
            adapted.back(qkv, wide, &mut a.narrow, c, &mut a.low);
            adapted.gradients(qkv, Matrix::new(normed, r, c, c), wide, gradients, &mut a.low);
        }
        None => multiply_transposed(
            &mut gradients.of(&block.qkv),
            Write::Replace,
            normed,
            product,
            &mut a.transposed,
        ),
    }
}
