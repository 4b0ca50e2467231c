//! The product's CPU engine as a simulated session's engine.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use driftless_compute::{
    CpuEngine as ComputeEngine, Data, DataError, Engine as AnyEngine, EngineError, EngineOptions, Example,
    TrainError, Trainer,
};
use driftless_engine_config::{LearningRates, optimizer_of, shape_of, trained_shape_of};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Evaluation, Samples};

use super::task::{PeerTask, Weights};
use crate::random::Random;

/// The warm-up of a fresh optimizer, as in the node.
const WARM_UP_STEPS: u32 = 20;

/// A trainer with the session's learning-rate schedule.
#[derive(Debug)]
pub struct CpuEngine {
    trainer: Trainer,
    schedule: LearningRates,
    /// Samples taken of private data so far.
    own: u64,
    /// The peer's part of a split dataset.
    shard: Option<Shard>,
    /// The frozen base model of LoRA.
    base: Option<Arc<Vec<f32>>>,
}

/// A peer's own samples, which it shuffles before each pass.
#[derive(Debug)]
struct Shard {
    samples: Vec<u64>,
    random: Random,
}

impl Shard {
    /// The peer's sample at `position`. Positions must be requested in order, from 0.
    fn sample(&mut self, position: u64) -> u64 {
        let place = (position % self.samples.len() as u64) as usize;
        if place == 0 {
            self.samples =
                self.random.order(self.samples.len()).into_iter().map(|at| self.samples[at]).collect();
        }
        self.samples[place]
    }
}

impl CpuEngine {
    /// An engine on one thread and the data that the program carries for such a model; its parameters are still
    /// to be written.
    ///
    /// # Errors
    /// A model that the engine cannot have, or for which there is no such data.
    pub fn new(charter: &Charter) -> Result<CpuEngine, EngineFailure> {
        let shape = shape_of(&charter.manifest.model);
        let example =
            Example::of(&shape).ok_or_else(|| other("the simulator has no dataset for this model"))?;
        CpuEngine::on(charter, Data::embedded(example.bytes, &shape, charter.manifest.seed).map(Arc::new), 1)
    }

    /// The same with `threads` threads on the files of a real session. Text is read as byte tokens.
    ///
    /// # Errors
    /// The engine does not support the model, or the files cannot be read.
    pub(crate) fn on_files(
        charter: &Charter,
        files: &[PathBuf],
        threads: usize,
    ) -> Result<CpuEngine, EngineFailure> {
        let shape = shape_of(&charter.manifest.model);
        CpuEngine::on(charter, Data::open(files, &shape, charter.manifest.seed).map(Arc::new), threads)
    }

    /// An engine for a peer's part of a scenario's task. All peers validate on the same samples.
    pub(super) fn on_task(charter: &Charter, part: &PeerTask) -> Result<CpuEngine, EngineFailure> {
        let dataset =
            part.task.dataset(&shape_of(&charter.manifest.model), charter.manifest.seed).map_err(other)?;
        let mut engine = CpuEngine::on(charter, Ok(dataset.data.clone()), 1)?;
        engine.shard = part.shard.as_ref().map(|samples| {
            let random = Random::new(samples.first().copied().unwrap_or(0), "order of a shard");
            Shard { samples: dataset.positions(samples), random }
        });
        if let Weights::Frozen(base) = &part.task.weights {
            engine.trainer.engine_mut().set_base(base.clone());
            engine.base = Some(base.clone());
        }
        Ok(engine)
    }

    fn on(
        charter: &Charter,
        data: Result<Arc<Data>, DataError>,
        threads: usize,
    ) -> Result<CpuEngine, EngineFailure> {
        let data = data.map_err(other)?;
        let (batch, optimizer) = (charter.manifest.training.batch, optimizer_of(&charter.manifest));
        let options = EngineOptions { threads, batch: batch as usize, optimizer };
        let engine =
            ComputeEngine::new(trained_shape_of(&charter.manifest.model), options).map_err(failure)?;
        let trainer = Trainer::with_shared_data(engine.into(), data).map_err(other)?;
        let schedule = LearningRates::of(&charter.manifest);
        Ok(CpuEngine { trainer, schedule, own: 0, shard: None, base: None })
    }

    fn positions(&mut self, samples: &Samples, steps: usize) -> Vec<u64> {
        let count = (steps * self.trainer.engine().batch()) as u64;
        let from = self.own;
        self.own += count;
        match (samples, &mut self.shard) {
            (Samples::Leased(positions), _) => positions.clone(),
            (Samples::Own, Some(shard)) => {
                (from..from + count).map(|position| shard.sample(position)).collect()
            }
            (Samples::Own, None) => (from..from + count).collect(),
        }
    }

    /// The flat parameters.
    #[must_use]
    pub(crate) fn parameters(&self) -> &[f32] {
        match self.trainer.engine() {
            AnyEngine::Cpu(engine) => engine.parameters(),
            AnyEngine::Gpu(_) => &[],
        }
    }
}

fn other(error: impl ToString) -> EngineFailure {
    EngineFailure::Other(error.to_string())
}

fn failure(error: EngineError) -> EngineFailure {
    match error {
        EngineError::NonFinite(what) => EngineFailure::NotFinite(format!("the {what}")),
        other => EngineFailure::Other(other.to_string()),
    }
}

impl Engine for CpuEngine {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        let tensors = self.trainer.tensors().iter();
        tensors.map(|tensor| (tensor.name.clone(), tensor.offset, tensor.len())).collect()
    }

    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        let rates: Vec<f32> =
            progress.iter().map(|progress| self.schedule.learning_rate(f64::from(*progress))).collect();
        let positions = self.positions(samples, rates.len());
        let report = self.trainer.train(&positions, &rates).map_err(|error| match error {
            TrainError::Step { error, .. } => failure(error),
            other => EngineFailure::Other(other.to_string()),
        })?;
        Ok(report.losses)
    }

    fn scale_learning_rates(&mut self, factor: f32) -> Result<(), EngineFailure> {
        self.schedule.scale(factor);
        Ok(())
    }

    fn reset_optimizer(&mut self) -> Result<(), EngineFailure> {
        let old = self.trainer.engine();
        let mut new: AnyEngine =
            ComputeEngine::new(old.trained().clone(), *old.options()).map_err(failure)?.into();
        self.base.iter().for_each(|base| new.set_base(base.clone()));
        new.write(0..old.parameter_count(), self.parameters());
        new.set_ramp(WARM_UP_STEPS);
        self.trainer.set_engine(new);
        Ok(())
    }

    fn learning_rate(&self, progress: f32) -> Option<f32> {
        Some(self.schedule.learning_rate(f64::from(progress)))
    }

    fn loss(&mut self, samples: &Samples) -> Result<f32, EngineFailure> {
        let positions = self.positions(samples, 1);
        self.trainer.loss(&positions).map_err(failure)
    }

    fn gradient(&mut self, samples: &Samples, into: &mut [f32]) -> Result<f32, EngineFailure> {
        let positions = self.positions(samples, 1);
        self.trainer.gradient(&positions, into).map_err(failure)
    }

    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        self.trainer.read(range, into).map_err(failure)
    }

    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        self.trainer.write(range, values);
        Ok(())
    }

    fn evaluate(&mut self, windows: Option<u64>) -> Result<Evaluation, EngineFailure> {
        let found = self.trainer.evaluate(windows).map_err(failure)?;
        Ok(Evaluation { loss: found.loss, accuracy: found.accuracy })
    }

    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        self.trainer.save().map_err(failure)
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), EngineFailure> {
        self.trainer.load(bytes).map_err(|error| EngineFailure::Other(error.to_string()))
    }
}
