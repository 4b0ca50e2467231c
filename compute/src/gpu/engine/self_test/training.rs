//! Trains a small model on both engines, and compares the results tensor by tensor.

use super::small_model::{self, BATCH};
use super::*;
use crate::checkpoint::Layout;
use crate::cpu::{CpuEngine, Score};
use crate::data::Gathered;
use crate::model::LanguageShape;

/// The largest error in a tensor's gradient, relative to its own largest value. Those of queries and keys may be far smaller
/// than the largest of a model.
const TOLERANCE: f32 = 0.02;
/// What rounding may add to that, relative to the model's largest value, with operands in 32 and in 16 bits.
const ROUNDING: [f32; 2] = [1e-4, 3e-3];
/// The largest error in a step, relative to its tensor's largest. Optimizers magnify the errors of small gradients.
const STEP_TOLERANCE: f32 = 0.3;

/// The two engines, and what they start from.
pub(super) struct Trial {
    cpu: CpuEngine,
    pub there: GpuEngine,
    start: Vec<f32>,
    samples: Gathered,
    /// The CPU's results for `start`. There is no gradient without an optimizer.
    score: Score,
    gradient: Vec<f32>,
}

/// Initial parameters, of which none has a special value such as zero.
fn varied(initial: &[f32], len: usize) -> Vec<f32> {
    let initial = initial.iter().chain(std::iter::repeat(&0.0));
    random(len).into_iter().zip(initial).map(|(noise, value)| value + 0.2 * noise).collect()
}

impl Trial {
    pub(super) fn new(gpu: &Arc<Gpu>, real: &TrainedShape, optimizer: Optimizer) -> Tested<Trial> {
        let (trained, samples) = small_model::like(real);
        let (shape, options) = (*trained.shape(), EngineOptions { threads: 1, batch: BATCH, optimizer });
        let keep = if optimizer == Optimizer::None { Keep::Latest } else { Keep::Everything };
        let start = varied(&rng::initialise(shape, 1), trained.parameter_count());
        let mut cpu = CpuEngine::new(trained.clone(), options)?.in_f32();
        // A batch takes two passes, as it does when memory is short.
        let engine = |gpu: &Arc<Gpu>| GpuEngine::in_parts(gpu, trained.clone(), options, BATCH - 1, keep);
        gpu.precompile(engine)?;
        let mut there = GpuEngine { may_widen: false, ..engine(gpu)? };
        if let Some(language) = shape.language().filter(|language| language.adapters.is_some()) {
            let base = varied(&rng::initialise(LanguageShape::whole(language.family), 2), shape.base_count());
            there.set_base(&base);
            cpu.set_base(base.into());
        }
        cpu.write(0..start.len(), &start);
        let (score, mut gradient) = (cpu.score(samples.batch())?, Vec::new());
        if keep == Keep::Everything {
            gradient.resize(start.len(), 0.0);
            cpu.gradient(samples.batch(), &mut gradient)?;
        }
        Ok(Trial { cpu, there, start, samples, score, gradient })
    }

    /// Compares the forward and the backward pass.
    pub(super) fn passes(&mut self) -> Tested {
        self.there.write(0..self.start.len(), &self.start);
        let score = self.there.score(self.samples.batch())?;
        compare("a loss", &[score.mean() as f32], &[self.score.mean() as f32])?;
        require(score.correct == self.score.correct, "an accuracy")?;
        if self.gradient.is_empty() {
            return Ok(());
        }
        let mut found = vec![0.0; self.gradient.len()];
        self.there.gradient(self.samples.batch(), &mut found)?;
        self.compare_tensors("the gradient", &found, &self.gradient)
    }

    fn rounding(&self) -> f32 {
        ROUNDING[usize::from(self.there.gpu.f16)]
    }

    fn compare_tensors(&self, what: &str, found: &[f32], expected: &[f32]) -> Tested {
        let rounding = self.rounding() * largest(expected);
        self.cpu.tensors().iter().try_for_each(|tensor| {
            let (found, expected) = (&found[tensor.range()], &expected[tensor.range()]);
            let error = TOLERANCE * largest(expected) + rounding;
            compare_within(error, &format!("{what} of {}", tensor.name), found, expected)
        })
    }

    /// Compares a step of the optimizer, and checks that one with a NaN changes nothing.
    pub(super) fn step(&mut self) -> Tested {
        let expected = self.cpu.step(self.samples.batch(), 1e-2)?;
        self.there.begin_step(self.samples.batch(), 1e-2)?;
        let found = self.there.finish_steps().map_err(|(_, error)| error)?[0];
        compare("a step's loss", &[found.loss], &[expected.loss])?;
        compare("a gradient's norm", &[found.gradient_norm], &[expected.gradient_norm])?;

        let mut saved = Vec::new();
        self.there.save_to(&mut |bytes| saved.extend_from_slice(bytes))?;
        let (found, expected) = (self.arrays(&saved)?, self.arrays(&self.cpu.save())?);
        self.compare_tensors("the first moment", &found[1], &expected[1])?;
        self.compare_tensors("the second moment", &found[2], &expected[2])?;
        let least = 10.0 * self.rounding() * largest(&self.gradient);
        for tensor in self.cpu.tensors() {
            // AdamW turns a gradient that is only a rounding error into a full step.
            let places = || tensor.range().filter(|at| self.gradient[*at].abs() > least);
            let [found, expected] = [&found[0], &expected[0]]
                .map(|after| places().map(|at| after[at] - self.start[at]).collect::<Vec<_>>());
            let what = format!("the step of {}", tensor.name);
            compare_within(STEP_TOLERANCE * largest(&expected), &what, &found, &expected)?;
        }
        self.guard(&found[0])
    }

    /// The parameters and both moments in a checkpoint.
    fn arrays(&self, checkpoint: &[u8]) -> Result<[Vec<f32>; 3], CheckpointError> {
        let mut arrays = [(); 3].map(|()| vec![0.0; self.start.len()]);
        let read = |at: usize, into: &mut [u8]| {
            into.copy_from_slice(&checkpoint[at..at + into.len()]);
            Ok::<(), CheckpointError>(())
        };
        let layout = Layout::of(self.there.trained(), self.there.options());
        layout.load(checkpoint.len(), read, |array, range, values| {
            arrays[array][range].copy_from_slice(values)
        })?;
        Ok(arrays)
    }

    /// A compiler with fast math may assume that there is no NaN.
    fn guard(&mut self, parameters: &[f32]) -> Tested {
        let last = self.cpu.tensors().last().map_or(0..0, Tensor::range);
        self.there.write(last.clone(), &vec![f32::NAN; last.len()]);
        self.there.begin_step(self.samples.batch(), 1e-2)?;
        let is_noticed = matches!(self.there.finish_steps(), Err((0, EngineError::NonFinite(_))));
        let mut found = vec![0.0; last.start];
        self.there.read(0..last.start, &mut found)?;
        require(is_noticed && found == parameters[..last.start], "a step with a NaN")
    }

    /// All peers must get the same perturbations, bit for bit.
    pub(super) fn perturbations(&mut self) -> Tested {
        [false, true].into_iter().try_for_each(|normal| {
            let (by, mut found) = (Perturbation { key: [7; 32], normal, size: 0.01 }, self.start.clone());
            self.there.perturb(&by)?;
            self.there.read(0..found.len(), &mut found)?;
            require(found == by.applied_to(&self.start), "a perturbation")
        })
    }
}
