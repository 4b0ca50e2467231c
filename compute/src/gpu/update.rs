//! The optimizer step on the GPU: the gradient norm, the check for non-finite values, and the parameter update.

use std::ops::Range;

use driftless_shaders as shaders;

use super::kernel::in_a_row;
use super::lanes::{self, SUMS};
use super::{Array, Dispatch, Gpu, GpuError, Kernel, View};
use crate::optimizer::{Coefficients, SgdStep};

pub(super) const NUMBERS: &str = shaders::NUMBERS;

/// The number of steps whose results the GPU can hold before they are read. An overflow wastes at most so many.
pub(crate) const MOST_STEPS: usize = 32;

/// The workgroups that sum the squares of one binding.
const SQUARE_GROUPS: usize = 256;

/// The hyperparameters of a pass, in the order in which `numbers.wgsl` describes them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Numbers {
    pub share: f32,
    pub scale: f32,
    pub place: usize,
    pub clip: f32,
    pub beta1: f32,
    pub beta2: f32,
    pub epsilon: f32,
    pub step: f32,
    pub root: f32,
    pub keep: f32,
    pub muon_step: f32,
    pub muon_keep: f32,
}

impl Numbers {
    /// For a pass without an optimizer step.
    pub(crate) fn of_gradient(share: f32) -> Numbers {
        Numbers {
            share,
            scale: 1.0,
            place: 0,
            clip: f32::INFINITY,
            beta1: 0.0,
            beta2: 0.0,
            epsilon: 0.0,
            step: 0.0,
            root: 0.0,
            keep: 1.0,
            muon_step: 0.0,
            muon_keep: 1.0,
        }
    }

    /// For an AdamW step. `c` assumes that the gradient needs no clipping.
    pub(crate) fn with_adamw(self, c: &Coefficients) -> Numbers {
        let Coefficients { beta1, beta2, epsilon, step, root, keep, .. } = *c;
        Numbers { beta1, beta2, epsilon, step, root, keep, ..self }
    }

    /// For an SGD step, assuming that the gradient needs no clipping.
    pub(crate) fn with_sgd(self, step: &SgdStep) -> Numbers {
        Numbers { step: step.rate, keep: step.keep, ..self }
    }

    fn values(&self) -> [f32; 12] {
        let Numbers {
            share,
            scale,
            place,
            clip,
            beta1,
            beta2,
            epsilon,
            step,
            root,
            keep,
            muon_step,
            muon_keep,
        } = *self;
        [share, scale, place as f32, clip, beta1, beta2, epsilon, step, root, keep, muon_step, muon_keep]
    }
}

/// The GPU buffers for a step's hyperparameters and results.
#[derive(Debug)]
pub(crate) struct Outcomes {
    numbers: Array,
    outcomes: Array,
    squares: Array,
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Outcome {
    pub loss: f32,
    /// The L2 norm of the gradient, before clipping.
    pub norm: f32,
}

impl Outcome {
    pub(crate) fn is_finite(self) -> bool {
        self.loss.is_finite() && self.norm.is_finite()
    }
}

impl Outcomes {
    /// For a model with these parameters.
    pub(crate) fn new(gpu: &Gpu, parameters: &Array) -> Outcomes {
        Outcomes {
            numbers: gpu.array("numbers", 12),
            outcomes: gpu.array("outcomes", 2 + 2 * MOST_STEPS),
            squares: gpu
                .array("squares", SQUARE_GROUPS * gpu.bindable(parameters, 0..parameters.len()).count()),
        }
    }

    /// Uploads the hyperparameters of the next pass.
    pub(crate) fn begin(&self, gpu: &Gpu, numbers: &Numbers) {
        gpu.write(&self.numbers, 0, &numbers.values());
    }

    /// Reads the results of `steps` steps. From the first that is not finite on, they changed nothing. It then clears
    /// the failure flag, so that later steps run.
    pub(crate) fn read(&self, gpu: &Gpu, steps: usize) -> Result<Vec<Outcome>, GpuError> {
        let mut values = vec![0.0_f32; 2 + 2 * steps];
        gpu.read(&self.outcomes, 0..values.len(), &mut values)?;
        if values[0] != 0.0 {
            gpu.write(&self.outcomes, 0, &[0.0_f32]);
        }
        Ok(values[2..].chunks_exact(2).map(|pair| Outcome { loss: pair[0], norm: pair[1] }).collect())
    }

    pub(crate) fn numbers(&self) -> View<'_> {
        self.numbers.all()
    }

    pub(crate) fn outcomes(&self) -> View<'_> {
        self.outcomes.all()
    }

    /// The dispatches that find the loss of `rows` rows and the norm of the gradient.
    pub(crate) fn measure(&self, gpu: &Gpu, gradients: &Array, nats: View<'_>, rows: usize) -> Vec<Dispatch> {
        let mut dispatches = Vec::new();
        for (index, part) in gpu.bindable(gradients, 0..gradients.len()).enumerate() {
            let files = [SUMS, shaders::SQUARES];
            let kernel = lanes::kernel(gpu, "squares", 256, &files)
                .with("VECTORS", part.len() / 4)
                .with("GROUPS", SQUARE_GROUPS);
            let shares = self.squares.part(index * SQUARE_GROUPS, SQUARE_GROUPS);
            let values = gradients.part(part.start, part.len());
            dispatches.push(gpu.dispatch(&kernel, &[values, shares], [SQUARE_GROUPS as u32, 1, 1]));
        }
        let files = [SUMS, NUMBERS, shaders::OUTCOME];
        let outcome =
            lanes::kernel(gpu, "outcome", 256, &files).with("ROWS", rows).with("SQUARES", self.squares.len());
        let buffers = [self.squares.all(), nats, self.numbers(), self.outcomes()];
        dispatches.push(gpu.dispatch(&outcome, &buffers, [1; 3]));
        dispatches
    }

    /// AdamW over the values in `range` of parameters, first and second moments and gradients; those before `decayed` are
    /// matrices.
    pub(crate) fn adamw(
        &self,
        gpu: &Gpu,
        arrays: [&Array; 4],
        range: Range<usize>,
        decayed: usize,
    ) -> Vec<Dispatch> {
        self.optimizer(gpu, "adamw", shaders::ADAMW, &arrays, range, decayed)
    }

    /// Gradient descent over the values in `range` of parameters and gradients; those before `decayed` are matrices.
    pub(crate) fn sgd(
        &self,
        gpu: &Gpu,
        arrays: [&Array; 2],
        range: Range<usize>,
        decayed: usize,
    ) -> Vec<Dispatch> {
        self.optimizer(gpu, "sgd", shaders::SGD, &arrays, range, decayed)
    }

    fn optimizer(
        &self,
        gpu: &Gpu,
        name: &'static str,
        file: &str,
        arrays: &[&Array],
        range: Range<usize>,
        decayed: usize,
    ) -> Vec<Dispatch> {
        let dispatch = |part: Range<usize>| {
            let kernel = Kernel::new(name, &[NUMBERS, file])
                .with("VECTORS", part.len() / 4)
                .with("DECAYED", decayed.saturating_sub(part.start) / 4);
            let mut buffers: Vec<View<'_>> =
                arrays.iter().map(|array| array.part(part.start, part.len())).collect();
            buffers.extend([self.numbers(), self.outcomes()]);
            gpu.dispatch(&kernel, &buffers, in_a_row((part.len() / 4).div_ceil(256)))
        };
        gpu.bindable(arrays[0], range).map(dispatch).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::{array, assert_close, gpu, random, values};
    use crate::optimizer::{AdamW, Decay, Moments, Sgd, descend};

    /// Relative to 1 + the value, after three steps; the largest error found is 2e-7.
    const TOLERANCE: f32 = 1e-6;

    fn numbers(c: &Coefficients, clip: f32, place: usize) -> Numbers {
        Numbers { clip, place, ..Numbers::of_gradient(0.5).with_adamw(c) }
    }

    #[test]
    fn adamw_is_that_of_the_cpu_and_broken_steps_move_nothing() {
        const N: usize = 1100;
        let adamw = AdamW { clip: 5.0, ..AdamW::default() };
        let (mut p, mut m, mut v) = (random(1, N), vec![0.0; N], vec![0.0; N]);
        let there = [array(&p), array(&m), array(&v), array(&random(2, N))];
        let nats = array(&[1.0_f32, 2.0, 3.0]);
        let outcomes = Outcomes::new(gpu(), &there[0]);
        let mut step_of = outcomes.measure(gpu(), &there[3], nats.all(), 3);
        // The first 64 and the last 300 values belong to another optimizer, and values 500 to 800 get no weight decay.
        step_of.extend(outcomes.adamw(gpu(), there.each_ref(), 64..800, 500));
        for step in 1..=3 {
            let gradients = random(10 + step, N);
            let norm = gradients.iter().map(|value| f64::from(value * value)).sum::<f64>().sqrt();
            let c = Coefficients::new(&adamw, step, 0.01, norm);
            for (range, decays) in [(64..500, true), (500..800, false)] {
                let values = Moments {
                    parameters: &mut p[range.clone()],
                    first: &mut m[range.clone()],
                    second: &mut v[range.clone()],
                    gradients: &gradients[range.clone()],
                };
                Decay::of(0..range.len(), decays).update(&c, 0, values);
            }
            gpu().write(&there[3], 0, &gradients);
            outcomes.begin(gpu(), &numbers(&c, adamw.clip, step as usize - 1));
            gpu().run(&step_of);
            let found = outcomes.read(gpu(), step as usize).unwrap();
            assert_close(&[found[step as usize - 1].loss], &[3.0], TOLERANCE, "loss");
            assert_close(&[found[step as usize - 1].norm], &[norm as f32], TOLERANCE, "norm");
        }
        for (found, expected) in there.iter().zip([&p, &m, &v]) {
            assert_close(&values(found, N), expected, TOLERANCE, "adamw");
        }

        let before = values(&there[0], N);
        let c = Coefficients::new(&adamw, 4, 0.01, 1.0);
        for (step, broken) in [(0, f32::NAN), (1, 0.5)] {
            gpu().write(&there[3], 7, &[broken]);
            outcomes.begin(gpu(), &numbers(&c, adamw.clip, step));
            gpu().run(&step_of);
        }
        assert!(!outcomes.read(gpu(), 2).unwrap()[0].is_finite());
        assert_eq!(values(&there[0], N), before);
        outcomes.begin(gpu(), &numbers(&c, adamw.clip, 0));
        gpu().run(&step_of);
        assert!(outcomes.read(gpu(), 1).unwrap()[0].is_finite());
        assert_ne!(values(&there[0], N), before);
    }

    #[test]
    fn gradient_descent_is_that_of_the_cpu() {
        const N: usize = 300;
        let sgd = Sgd { weight_decay: 0.1, clip: 2.0 };
        let (mut p, gradients) = (random(1, N), random(2, N));
        let (there, gradients_there, nats) = (array(&p), array(&gradients), array(&[1.0_f32]));
        let outcomes = Outcomes::new(gpu(), &there);
        let mut step_of = outcomes.measure(gpu(), &gradients_there, nats.all(), 1);
        step_of.extend(outcomes.sgd(gpu(), [&there, &gradients_there], 0..N, 128));
        let step = SgdStep::new(&sgd, 0.1, 0.0);
        outcomes.begin(gpu(), &Numbers { clip: sgd.clip, ..Numbers::of_gradient(1.0).with_sgd(&step) });
        gpu().run(&step_of);
        let norm = gradients.iter().map(|value| f64::from(value * value)).sum::<f64>().sqrt();
        let step = SgdStep::new(&sgd, 0.1, norm);
        descend(&mut p[..128], &gradients[..128], step, step.keep);
        descend(&mut p[128..], &gradients[128..], step, 1.0);
        assert_close(&values(&there, N), &p, TOLERANCE, "gradient descent");
    }
}
