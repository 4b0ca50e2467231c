//! SwiGLU (Shazeer 2020, arXiv 2002.05202): silu(gate) x up.

use super::math::{fused, sigmoid};
use super::tasks;

/// `out` (R, I) = silu(gate) x up, of rows (gate, up) of 2I values each.
pub(crate) fn swiglu(expanded: &[f32], hidden: usize, out: &mut [f32]) {
    tasks::by_rows((expanded, 2 * hidden), (out, hidden), |expanded, out| {
        forward_rows(expanded, hidden, out)
    });
}

/// Recomputes `out` (R, I), and turns `gradient` (R, 2I) into that of `expanded` (R, 2I): before, the second half of
/// each row is the gradient of `out`, and the first is not read.
pub(crate) fn swiglu_backward(expanded: &[f32], hidden: usize, out: &mut [f32], gradient: &mut [f32]) {
    let each = tasks::rows_each(out.len() / hidden) * hidden;
    let pieces = expanded.chunks(2 * each).zip(out.chunks_mut(each)).zip(gradient.chunks_mut(2 * each));
    tasks::run(pieces, |((expanded, out), gradient)| backward_rows(expanded, hidden, out, gradient));
}

vectorised! {
    fn forward_rows(expanded: &[f32], hidden: usize, out: &mut [f32]) {
        for (row, out) in expanded.chunks_exact(2 * hidden).zip(out.chunks_exact_mut(hidden)) {
            let (gate, up) = row.split_at(hidden);
            for i in 0..hidden {
                out[i] = gate[i] * sigmoid::<FMA>(gate[i]) * up[i];
            }
        }
    }
}

vectorised! {
    fn backward_rows(expanded: &[f32], hidden: usize, out: &mut [f32], gradient: &mut [f32]) {
        let rows = expanded.chunks_exact(2 * hidden).zip(gradient.chunks_exact_mut(2 * hidden));
        for ((row, gradient), out) in rows.zip(out.chunks_exact_mut(hidden)) {
            let (gate, up) = row.split_at(hidden);
            let (gate_gradient, up_gradient) = gradient.split_at_mut(hidden);
            for i in 0..hidden {
                let share = sigmoid::<FMA>(gate[i]);
                let silu = gate[i] * share;
                let derivative = fused::<FMA>(silu, 1.0 - share, share);
                out[i] = silu * up[i];
                gate_gradient[i] = up_gradient[i] * up[i] * derivative;
                up_gradient[i] *= silu;
            }
        }
    }
}
