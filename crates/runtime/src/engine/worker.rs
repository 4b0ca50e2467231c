//! Implements the protocol's `worker::Engine` trait for the trainer.

use std::ops::Range;

use driftless_compute::{Data, Engine, EngineError, Tensor, TrainError};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::one_byte::Directions;
use driftless_protocol::planner;
use driftless_protocol::session::contribute::worker::{
    self, EngineFailure, Evaluation, Flush, Perturbation, Samples,
};

use super::{TrainerEngine, encoding};
use crate::store::EngineFile;

impl worker::Engine for TrainerEngine {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        let tensor = |tensor: &Tensor| (tensor.name.clone(), tensor.offset, tensor.shape.iter().product());
        self.trainer.tensors().iter().map(tensor).collect()
    }

    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        self.unchanged()?;
        let samples = self.samples(samples, progress.len())?;
        let rates: Vec<f32> =
            progress.iter().map(|progress| self.schedule.learning_rate(f64::from(*progress))).collect();
        let report = self.trainer.train(&samples, &rates).map_err(|error| match error {
            TrainError::Step { error: EngineError::NonFinite(_), .. } => {
                EngineFailure::NotFinite("the loss or its gradient".into())
            }
            TrainError::Step { error, .. } => self.failed(error),
            other => EngineFailure::Other(other.to_string()),
        })?;
        self.report_widening();
        Ok(report.losses)
    }

    fn scale_learning_rates(&mut self, factor: f32) -> Result<(), EngineFailure> {
        self.schedule.scale(factor);
        Ok(())
    }

    fn reset_optimizer(&mut self) -> Result<(), EngineFailure> {
        tracing::info!("the inner optimizer starts afresh");
        let mut parameters = vec![0.0; self.trainer.engine().parameter_count()];
        self.read(0..parameters.len(), &mut parameters)?;
        self.renew(matches!(self.trainer.engine(), Engine::Gpu(_))).map_err(other)?;
        self.write(0..parameters.len(), &parameters)
    }

    fn learning_rate(&self, progress: f32) -> Option<f32> {
        Some(self.schedule.learning_rate(f64::from(progress)))
    }

    fn loss(&mut self, samples: &Samples) -> Result<f32, EngineFailure> {
        self.unchanged()?;
        let samples = self.samples(samples, 1)?;
        let loss = self.trainer.loss(&samples);
        loss.map_err(|error| self.failed(error))
    }

    fn loss_along(&mut self, samples: &Samples, by: &Perturbation<'_>) -> Result<f32, EngineFailure> {
        let all = 0..self.trainer.engine().parameter_count();
        let engine = match self.trainer.engine_mut() {
            // The GPU generates the perturbation itself if it covers all parameters in engine order and
            // 32-bit indices suffice.
            Engine::Gpu(engine) if all.end < 1 << 31 && *by.ranges == [all] => engine,
            _ => return worker::perturbed_loss(self, samples, by),
        };
        let (key, normal) = (by.direction.key(), by.direction.from() == Directions::Gaussian);
        let step = |size| driftless_compute::Perturbation { key, normal, size };
        let moved = engine.perturb(&step(by.size));
        let loss = moved.map_err(|error| self.failed(error)).and_then(|()| self.loss(samples));
        if let Engine::Gpu(engine) = self.trainer.engine_mut() {
            engine.perturb(&step(0.0)).map_err(|error| self.failed(error))?;
        }
        loss
    }

    fn gradient(&mut self, samples: &Samples, into: &mut [f32]) -> Result<f32, EngineFailure> {
        self.unchanged()?;
        self.check(&(0..into.len()), self.trainer.engine().parameter_count())?;
        let samples = self.samples(samples, 1)?;
        let loss = self.trainer.gradient(&samples, into).map_err(|error| self.failed(error))?;
        self.report_widening();
        Ok(loss)
    }

    fn records(&self) -> Option<u64> {
        if let Data::Rows(table) = self.trainer.data() { Some(table.records() as u64) } else { None }
    }

    fn record_gradient(&mut self, record: u64, into: &mut [f32]) -> Result<f32, EngineFailure> {
        let loss = self.trainer.record_gradient(record as usize, into);
        // That is the mean over the record's rows, but every row must count alike, as it does without noise.
        if let Data::Rows(table) = self.trainer.data()
            && table.records() as u64 != table.training_rows()
        {
            let weight = table.record(record as usize).len() as f32 * table.records() as f32
                / table.training_rows() as f32;
            into.iter_mut().for_each(|value| *value *= weight);
        }
        loss.map_err(|error| self.failed(error))
    }

    fn apply_gradient(&mut self, gradient: &[f32], progress: f32) -> Result<(), EngineFailure> {
        let Engine::Cpu(engine) = self.trainer.engine_mut() else {
            return Err(EngineFailure::Other("DP-SGD runs on the CPU only".into()));
        };
        let done = engine.apply_gradient(gradient, self.schedule.learning_rate(f64::from(progress)));
        done.map_err(|error| self.failed(error))
    }

    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        self.check(&range, into.len())?;
        self.trainer.engine_mut().make_room();
        self.trainer.read(range, into).map_err(|error| self.failed(error))
    }

    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        self.check(&range, values.len())?;
        self.trainer.write(range, values);
        Ok(())
    }

    fn read_fragment(&mut self, ranges: &[Range<usize>], into: &mut [f32]) -> Result<(), EngineFailure> {
        // The next step would take longer to get its memory back than a smaller copy does.
        if 2 * into.len() > self.trainer.engine().parameter_count() {
            self.trainer.engine_mut().make_room();
        }
        self.trainer.engine_mut().read_ranges(ranges, into).map_err(|error| self.failed(error))
    }

    fn add_correction(&mut self, ranges: &[Range<usize>], correction: &[f32]) -> Result<(), EngineFailure> {
        self.trainer.engine_mut().add(ranges, correction);
        Ok(())
    }

    fn encode(
        &mut self,
        ranges: &[Range<usize>],
        outer: Vec<f32>,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, EngineFailure> {
        let (Engine::Gpu(engine), Some(encoding)) = (self.trainer.engine(), encoding::of(codec, noise))
        else {
            return worker::encoded_difference(self, ranges, outer, codec, noise);
        };
        let bytes = engine.encode(ranges, &outer, encoding).map_err(|error| self.failed(error.into()))?;
        codec.check(&bytes, outer.len())?;
        Ok(bytes)
    }

    fn merge(&mut self, ranges: &[Range<usize>], outer: &[f32], alpha: f32) -> Result<(), EngineFailure> {
        match self.trainer.engine_mut() {
            Engine::Gpu(engine) => engine.merge(ranges, outer, alpha),
            Engine::Cpu(_) => worker::merged(self, ranges, outer, alpha)?,
        }
        Ok(())
    }

    fn drawn(&mut self) -> Option<Vec<[u64; 2]>> {
        let positions = self.unreported.take().unwrap_or(self.own)..self.own;
        Some(positions.map(|position| self.trainer.data().row_at(position)).collect())
    }

    fn has_validation_set(&self) -> bool {
        self.trainer.data().validation_samples() > 0
    }

    fn evaluate(&mut self, windows: Option<u64>) -> Result<Evaluation, EngineFailure> {
        self.unchanged()?;
        let found = self
            .trainer
            .evaluate(windows.or_else(|| super::evaluated_windows(self.trainer.engine().shape())));
        let found = found.map_err(|error| self.failed(error))?;
        Ok(Evaluation { loss: found.loss, accuracy: found.accuracy })
    }

    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        self.trainer.save().map_err(|error| self.failed(error))
    }

    fn start_saving(&mut self, arrays: &[&[f32]]) -> Result<(Vec<u8>, Option<Flush>), EngineFailure> {
        let is_large = self.trainer.engine().parameter_count() as u64 >= planner::CHECKPOINTS_IN_FILES;
        let Some(files) = self.files.as_ref().filter(|_| is_large) else {
            return Ok((worker::saved_with(self, arrays)?, None));
        };
        let mut saved = Ok(());
        let (reference, flush) =
            files.start_writing(|put| saved = self.trainer.engine().save_to(put), arrays)?;
        saved.map_err(|error| self.failed(error))?;
        Ok((reference, Some(Box::new(|| Ok(flush()?)))))
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), EngineFailure> {
        match self.files.as_ref().map(|files| files.open(bytes)).transpose().map_err(other)?.flatten() {
            Some(file) => self.load_file(&file),
            None => self.trainer.load(bytes).map_err(other),
        }
    }

    fn load_with(&mut self, bytes: &[u8], lengths: &[usize]) -> Result<Vec<Vec<f32>>, EngineFailure> {
        let opened = self.files.as_ref().map(|files| files.open_with(bytes, lengths));
        match opened.transpose().map_err(other)?.flatten() {
            Some(file) => self.load_file(&file).map(|()| file.arrays),
            None => worker::loaded_with(self, bytes, lengths),
        }
    }
}

impl TrainerEngine {
    fn load_file(&mut self, file: &EngineFile) -> Result<(), EngineFailure> {
        let read = |at, into: &mut [u8]| file.read_at(at, into).map_err(Box::<dyn std::error::Error>::from);
        self.trainer.engine_mut().load_from(file.length, read).map_err(other)
    }
}

pub(super) fn other(error: impl ToString) -> EngineFailure {
    EngineFailure::Other(error.to_string())
}
