//! Submits training steps and collects their results. A step that overflows f16 changes nothing, and is repeated with a smaller
//! loss scale. If that cannot help, the engine goes on in f32.

use super::*;
use crate::data::Gathered;

/// The number of steps in flight. Two keep the GPU busy without making callers wait long.
const AHEAD: usize = 2;

/// The steps that have been started since the last [`GpuEngine::finish_steps`].
#[derive(Default)]
pub(super) struct Started {
    /// The samples and learning rates of those whose results have not been read.
    pending: VecDeque<(Gathered, f32)>,
    /// The results of earlier ones, and why the next of them failed.
    done: Vec<StepReport>,
    failure: Option<EngineError>,
    /// The latest submissions, the oldest first.
    under_way: VecDeque<wgpu::SubmissionIndex>,
}

impl GpuEngine {
    /// Starts a training step on a batch of B samples. [`GpuEngine::finish_steps`] returns its result.
    pub(crate) fn begin_step(&mut self, batch: Batch<'_>, learning_rate: f32) -> Result<(), EngineError> {
        self.options.check_step(self.shape(), batch, learning_rate)?;
        self.monitor()?;
        if self.started.pending.len() == MOST_STEPS {
            self.started.failure = self.collect().err();
        }
        if self.started.failure.is_some() {
            return Ok(());
        }
        let submission = self.submit_step(batch, learning_rate, self.started.pending.len());
        let Started { pending, under_way, .. } = &mut self.started;
        pending.push_back((batch.into(), learning_rate));
        under_way.extend(submission);
        if under_way.len() > AHEAD {
            self.gpu.wait_for(under_way.pop_front())?;
        }
        Ok(())
    }

    /// Returns the results of the started steps, or the index of the first that was not finite. That step and all
    /// later ones changed nothing.
    pub(crate) fn finish_steps(&mut self) -> Result<Vec<StepReport>, (usize, EngineError)> {
        let collected = self.started.failure.take().map_or_else(|| self.collect(), Err);
        let Started { done, .. } = std::mem::take(&mut self.started);
        collected.map_err(|error| (done.len(), error)).map(|()| done)
    }

    /// Reads the results of the pending steps, and repeats those after an overflow.
    fn collect(&mut self) -> Result<(), EngineError> {
        let mut pending = std::mem::take(&mut self.started.pending);
        let mut submitted = pending.len();
        loop {
            let outcomes = self.state.outcomes.read(&self.gpu, submitted)?;
            let good = outcomes.iter().take_while(|outcome| outcome.is_finite()).count();
            let reports =
                outcomes[..good].iter().map(|it| StepReport { loss: it.loss, gradient_norm: it.norm });
            self.started.done.extend(reports);
            self.steps -= (submitted - good) as u64;
            self.loss_scale.succeed(good);
            pending.drain(..good);
            submitted = match outcomes.get(good) {
                None if pending.is_empty() => return Ok(()),
                None => pending.len(),
                // It may overflow again, so the later steps wait.
                Some(failed) if self.make_room_for(failed.loss)? => 1,
                Some(_) => return Err(EngineError::NonFinite("loss or its gradient")),
            };
            for (place, (samples, learning_rate)) in pending.iter().take(submitted).enumerate() {
                self.submit_step(samples.batch(), *learning_rate, place);
            }
        }
    }

    /// Submits a step, in several passes if its samples do not fit into one. Its result will be at `place`.
    fn submit_step(
        &mut self,
        batch: Batch<'_>,
        learning_rate: f32,
        place: usize,
    ) -> Option<wgpu::SubmissionIndex> {
        self.steps += 1;
        let ramp = if self.ramp == 0 { 1.0 } else { (self.steps as f32 / self.ramp as f32).min(1.0) };
        self.state.outcomes.begin(&self.gpu, &Numbers { place, ..self.numbers(batch, learning_rate * ramp) });
        if self.program.parts.is_none() {
            self.send(batch);
            return self.gpu.run(self.program.step());
        }
        self.gpu.run(&self.program.passes.prepare);
        for (index, part) in self.split(batch, self.options.batch).enumerate() {
            self.send(part);
            let Program { parts, passes, .. } = &self.program;
            let sums = parts.iter().flat_map(|parts| if index == 0 { &parts.put } else { &parts.add });
            self.gpu.run(self.program.pass(&passes.backward).chain(sums));
        }
        self.gpu.run(&self.program.update)
    }

    /// The hyperparameters of the current step. The GPU applies clipping itself, because only it knows the norm.
    fn numbers(&self, batch: Batch<'_>, learning_rate: f32) -> Numbers {
        let plain = self.gradient_numbers(batch);
        let of_adamw = |adamw: &AdamW| {
            let coefficients = Coefficients::new(adamw, self.steps, learning_rate, 0.0);
            Numbers { clip: adamw.clip, ..plain.with_adamw(&coefficients) }
        };
        match &self.options.optimizer {
            Optimizer::AdamW(adamw) => of_adamw(adamw),
            Optimizer::Muon { muon, adamw } => {
                let rate = muon.rate * learning_rate;
                let muon_keep = 1.0 - rate * adamw.weight_decay;
                Numbers { muon_step: rate * SCALE, muon_keep, ..of_adamw(adamw) }
            }
            Optimizer::None => plain,
            Optimizer::Sgd(sgd) => {
                Numbers { clip: sgd.clip, ..plain.with_sgd(&SgdStep::new(sgd, learning_rate, 0.0)) }
            }
        }
    }

    /// Those of a pass without an optimizer step.
    pub(super) fn gradient_numbers(&self, batch: Batch<'_>) -> Numbers {
        let predictions = batch.predictions(self.shape()) as f32;
        let scale = if self.gpu.f16 { self.loss_scale.value * predictions } else { 1.0 };
        Numbers { scale, ..Numbers::of_gradient(1.0 / predictions) }
    }

    /// Reacts to a pass with this loss in which something was not finite. Returns whether it is worth repeating.
    pub(super) fn make_room_for(&mut self, loss: f32) -> Result<bool, EngineError> {
        // The loss scale does not affect the forward pass.
        if self.gpu.f16 && loss.is_finite() && self.loss_scale.back_off() {
            return Ok(true);
        }
        let can_widen = self.gpu.f16 && self.may_widen;
        if can_widen {
            self.widen().map_err(|error| match error {
                GpuError::Lost { .. } => error,
                _ => self
                    .gpu
                    .failed(&format!("values exceed the range of float16, and float32 failed ({error})")),
            })?;
        }
        Ok(can_widen)
    }

    /// Replaces the program by one in f32, with passes that keep half as much, so that they fit the same memory.
    fn widen(&mut self) -> Result<(), GpuError> {
        let Program { sequences, keep, .. } = self.program;
        let (sequences, keep) = sizing::smaller(sequences, keep).unwrap_or((sequences, keep));
        self.program.release();
        let Gpu { share, sleep, ref tuner, .. } = *self.gpu;
        self.gpu = self
            .gpu
            .with(|gpu| (gpu.f16, gpu.share, gpu.sleep, gpu.tuner) = (false, share, sleep, tuner.clone()));
        self.gpu.wait()?;
        let program = |gpu: &Arc<Gpu>| {
            gpu.allocating(|| self.state.program(gpu, self.shape(), self.options, sequences, keep))
        };
        self.gpu.precompile(program)?;
        self.program = program(&self.gpu)?;
        self.has_widened = true;
        Ok(())
    }
}
