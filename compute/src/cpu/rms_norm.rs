//! RMS norm (Zhang and Sennrich 2019, arXiv 1910.07467), fused with the residual addition before it.

use super::math::{dot, fused};
use super::tasks;

/// `out` (R, C) = norm of `x` (R, C); `inverse` (R) is kept for the backward pass.
pub(crate) fn rms_norm(x: &[f32], gain: &[f32], epsilon: f32, out: &mut [f32], inverse: &mut [f32]) {
    let rows = tasks::rows_each(inverse.len());
    let each = rows * gain.len();
    let pieces = x.chunks(each).zip(out.chunks_mut(each)).zip(inverse.chunks_mut(rows));
    tasks::run(pieces, |((x, out), inverse)| forward_rows(x, gain, epsilon, out, inverse));
}

/// `sum_out` = `residual` + `branch`, and `out` = norm of it: one pass over (R, C).
pub(crate) fn residual_rms_norm(
    residual: &[f32],
    branch: &[f32],
    sum_out: &mut [f32],
    gain: &[f32],
    epsilon: f32,
    out: &mut [f32],
    inverse: &mut [f32],
) {
    let rows = tasks::rows_each(inverse.len());
    let each = rows * gain.len();
    let inputs = residual.chunks(each).zip(branch.chunks(each));
    let outputs = sum_out.chunks_mut(each).zip(out.chunks_mut(each)).zip(inverse.chunks_mut(rows));
    tasks::run(inputs.zip(outputs), |((residual, branch), ((sum_out, out), inverse))| {
        residual_rows(residual, branch, sum_out, gain, epsilon, out, inverse);
    });
}

/// Adds the gradient of `x` to `running` (R, C) and that of the gain to `gain_gradient` (C), given `out_gradient` (R, C)
/// of the norm's output.
pub(crate) fn rms_norm_backward(
    x: &[f32],
    inverse: &[f32],
    gain: &[f32],
    out_gradient: &[f32],
    running: &mut [f32],
    gain_gradient: &mut [f32],
) {
    let rows = tasks::rows_each(inverse.len());
    let each = rows * gain.len();
    let pieces =
        x.chunks(each).zip(inverse.chunks(rows)).zip(out_gradient.chunks(each).zip(running.chunks_mut(each)));
    tasks::run_adding(pieces, gain_gradient, |((x, inverse), (out_gradient, running)), gain_gradient| {
        backward_rows(x, inverse, gain, out_gradient, running, gain_gradient);
    });
}

/// Scales one row of C values into `out` and returns 1 / root mean square, to which `epsilon` is added under the root.
#[inline(always)]
fn scale_row<const FMA: bool>(x: &[f32], gain: &[f32], epsilon: f32, out: &mut [f32]) -> f32 {
    let c = gain.len();
    let (x, out) = (&x[..c], &mut out[..c]);
    let inverse = 1.0 / (dot::<FMA>(x, x) / c as f32 + epsilon).sqrt();
    for i in 0..c {
        out[i] = x[i] * inverse * gain[i];
    }
    inverse
}

vectorised! {
    fn forward_rows(x: &[f32], gain: &[f32], epsilon: f32, out: &mut [f32], inverse: &mut [f32]) {
        let c = gain.len();
        for ((x, out), inverse) in x.chunks_exact(c).zip(out.chunks_exact_mut(c)).zip(inverse) {
            *inverse = scale_row::<FMA>(x, gain, epsilon, out);
        }
    }
}

vectorised! {
    fn residual_rows(
        residual: &[f32],
        branch: &[f32],
        sum_out: &mut [f32],
        gain: &[f32],
        epsilon: f32,
        out: &mut [f32],
        inverse: &mut [f32],
    ) {
        let c = gain.len();
        let inputs = residual.chunks_exact(c).zip(branch.chunks_exact(c));
        let outputs = sum_out.chunks_exact_mut(c).zip(out.chunks_exact_mut(c)).zip(inverse);
        for ((residual, branch), ((sum_out, out), inverse)) in inputs.zip(outputs) {
            for i in 0..c {
                sum_out[i] = residual[i] + branch[i];
            }
            *inverse = scale_row::<FMA>(sum_out, gain, epsilon, out);
        }
    }
}

vectorised! {
    fn backward_rows(
        x: &[f32],
        inverse: &[f32],
        gain: &[f32],
        out_gradient: &[f32],
        running: &mut [f32],
        gain_gradient: &mut [f32],
    ) {
        let c = gain.len();
        let gain_gradient = &mut gain_gradient[..c];
        let rows = x.chunks_exact(c).zip(out_gradient.chunks_exact(c)).zip(running.chunks_exact_mut(c));
        for (((x, out_gradient), running), inverse) in rows.zip(inverse) {
            // The dot product of (gain x gradient) with x, in the lane order of `dot`.
            let (x16, x_rest) = x.as_chunks::<16>();
            let (g16, g_rest) = gain.as_chunks::<16>();
            let (o16, o_rest) = out_gradient.as_chunks::<16>();
            let mut lanes = [0.0_f32; 16];
            for ((x, gain), out_gradient) in x16.iter().zip(g16).zip(o16) {
                for i in 0..16 {
                    lanes[i] = fused::<FMA>(out_gradient[i] * gain[i], x[i], lanes[i]);
                }
            }
            let mut projected = super::math::sum_lanes(lanes);
            for i in 0..x_rest.len() {
                projected = fused::<FMA>(o_rest[i] * g_rest[i], x_rest[i], projected);
            }
            let back = -projected * inverse * inverse / c as f32;
            for i in 0..c {
                gain_gradient[i] = fused::<FMA>(out_gradient[i] * inverse, x[i], gain_gradient[i]);
                let direct = fused::<FMA>(out_gradient[i], gain[i], back * x[i]);
                running[i] = fused::<FMA>(*inverse, direct, running[i]);
            }
        }
    }
}
