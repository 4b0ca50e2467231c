//! Softmax cross-entropy with its gradient, in one dispatch over rows of logits.

use driftless_shaders as shaders;

use super::kernel::in_a_row;
use super::update::NUMBERS;
use super::{Dispatch, Gpu, Kernel, View, lanes};

/// The target of a row that is ignored.
pub(crate) const NO_TARGET: u32 = u32::MAX;

/// Rows of logits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrossEntropy {
    pub rows: usize,
    pub vocabulary: usize,
    /// The places of a row, a multiple of four.
    pub columns: usize,
    /// The number of vocabulary entries per slice, a multiple of four. All rows of one slice come before the next.
    pub slice: usize,
}

impl CrossEntropy {
    /// Adds `logits.wgsl` to a kernel that defines ROWS.
    pub(super) fn layout(&self, kernel: Kernel, logits: View<'_>) -> Kernel {
        kernel
            .and(shaders::LOGITS)
            .with("VECTORS", self.columns / 4)
            .with("SLICE", self.slice / 4)
            .with_stored("logits", logits)
    }

    /// Writes each row's loss to `nats`. With `gradient`, it also replaces `logits` by their gradient times the `share` and
    /// the `scale` in `numbers`.
    pub(crate) fn dispatch(
        &self,
        gpu: &Gpu,
        logits: View<'_>,
        targets: View<'_>,
        nats: View<'_>,
        numbers: View<'_>,
        gradient: bool,
    ) -> Dispatch {
        let lanes = lanes::for_vectors(self.columns / 4);
        let files = [NUMBERS, shaders::CROSS_ENTROPY];
        let kernel = self
            .layout(lanes::kernel(gpu, "cross_entropy", lanes, &files), logits)
            .with("ROWS", self.rows)
            .with("COLUMNS", self.vocabulary)
            .with("GRADIENT", gradient.into());
        let groups = in_a_row(self.rows.div_ceil(256 / lanes));
        gpu.dispatch(&kernel, &[logits, targets, nats, numbers], groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::cross_entropy::loss_and_gradient;
    use crate::gpu::testing::{array, assert_close, gpu, random, values};

    /// exp and log differ by a few units in the last place; the largest error found is 1e-6.
    const TOLERANCE: f32 = 1e-5;

    #[test]
    fn losses_and_gradients_are_those_of_the_cpu() {
        for (rows, vocabulary) in [(1_usize, 2_usize), (13, 256), (5, 1003), (3, 9001)] {
            let width = vocabulary.next_multiple_of(4);
            let mut logits: Vec<f32> = random(1, rows * width).iter().map(|value| 20.0 * value).collect();
            let mut targets: Vec<u32> = (0..rows).map(|row| (row * 7919 % vocabulary) as u32).collect();
            targets[rows / 2] = vocabulary as u32 - 1;
            let (there, nats) = (array(&logits), array(&vec![0.0_f32; rows]));
            let (targets_there, numbers) = (array(&targets), array(&[[0.125_f32, 4.0]; 6].concat()));
            let sizes = CrossEntropy { rows, vocabulary, columns: width, slice: width };
            let dispatch = |gradient| {
                sizes.dispatch(gpu(), there.all(), targets_there.all(), nats.all(), numbers.all(), gradient)
            };
            gpu().run([&dispatch(false)]);
            let alone = values(&nats, rows);
            assert_eq!(values(&there, rows * width), logits);
            gpu().run([&dispatch(true)]);
            let (found, nats) = (values(&there, rows * width), values(&nats, rows));
            assert_eq!(alone, nats);
            for (row, logits) in logits.chunks_exact_mut(width).enumerate() {
                let (logits, behind) = logits.split_at_mut(vocabulary);
                behind.fill(0.0);
                let expected = loss_and_gradient(logits, vocabulary, &targets[row..=row], 0.5);
                assert_close(&nats[row..=row], &[expected as f32], TOLERANCE, "nats");
            }
            assert_close(&found, &logits, TOLERANCE, "the logits' gradient");
        }
    }

    #[test]
    fn a_row_without_a_target_is_ignored() {
        let (logits, nats) = (array(&random(1, 16)), array(&[7.0_f32; 2]));
        let (targets, numbers) = (array(&[NO_TARGET, 3]), array(&[1.0_f32; 12]));
        let sizes = CrossEntropy { rows: 2, vocabulary: 8, columns: 8, slice: 8 };
        gpu().run([&sizes.dispatch(gpu(), logits.all(), targets.all(), nats.all(), numbers.all(), true)]);
        assert_eq!(values(&logits, 8), [0.0; 8]);
        let nats = values(&nats, 2);
        assert!(nats[0] == 0.0 && nats[1] > 0.0);
    }

    /// Non-finite logits must not give a finite loss.
    #[test]
    fn infinite_logits_are_not_lost() {
        for broken in [f32::NAN, f32::INFINITY] {
            let (logits, nats) = (array(&[0.0, broken, 0.0, 0.0]), array(&[0.0_f32]));
            let (targets, numbers) = (array(&[0_u32]), array(&[1.0_f32; 12]));
            let sizes = CrossEntropy { rows: 1, vocabulary: 4, columns: 4, slice: 4 };
            gpu().run([&sizes.dispatch(gpu(), logits.all(), targets.all(), nats.all(), numbers.all(), true)]);
            assert!(!values(&nats, 1)[0].is_finite());
        }
    }
}
