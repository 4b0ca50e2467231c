//! Splits a batch into shards, runs them on the worker threads, and combines their losses and gradients.

use super::passes::Passes;
use super::{Batch, CHUNK, CpuEngine, EngineError, passes};
use crate::cpu::matmul::mixed;
use crate::cpu::{self, Buffer, Gradients, Score, Sum};
use crate::ending;
use crate::model::Shape;
use crate::optimizer::muon::Scratch;

/// One part of the batch.
pub(super) struct Shard {
    /// The gradient of the embeddings' output.
    pub embedded: Buffer,
    pub nats: f64,
}

/// One thread's buffers.
pub(super) struct Worker {
    pub passes: Passes,
    pub scratch: Scratch,
    /// Scratch space for gradients before they are added to the batch's.
    pub scratch_space: Buffer,
}

impl CpuEngine {
    /// Computes this batch's contribution to the mean loss over `predictions`, and leaves its gradient in `gradients`.
    /// Returns that contribution and the gradient's norm. `with_penalty` includes the regularizer.
    pub(super) fn batch_gradient(
        &mut self,
        batch: Batch<'_>,
        samples: usize,
        predictions: usize,
        with_penalty: bool,
    ) -> Result<(f64, f64), EngineError> {
        let nats = self.run_shards(batch, samples, predictions);
        ending::check()?;
        let mut loss = nats / predictions as f64;
        if with_penalty {
            loss += self.penalty();
            self.add_penalty_gradient();
        }
        if !loss.is_finite() {
            return Err(EngineError::NonFinite("loss"));
        }
        let norm = self.sum_of_squares().sqrt();
        if norm.is_finite() { Ok((loss, norm)) } else { Err(EngineError::NonFinite("gradient")) }
    }

    /// Forward and backward of every part of the batch, in turn by the workers: returns the sum of nats.
    fn run_shards(&mut self, batch: Batch<'_>, samples: usize, predictions: usize) -> f64 {
        let scale = 1.0 / predictions as f32;
        let kernel = self.mixed;
        let CpuEngine { trained, tensors, parameters, base, gradients, shards, workers, pool, .. } = self;
        let values = base.with(parameters);
        let parts = shards.len().min(samples);
        let of = |part: usize| batch.part(part * samples / parts..(part + 1) * samples / parts, samples);
        let sum = Sum::new(tensors, gradients);
        let is_frozen = !values.adapters.is_empty();
        pool.run_jobs(workers, shards[..parts].iter_mut().enumerate(), |worker, (part, shard)| {
            let (Worker { passes, scratch_space, .. }, Shard { embedded, nats }) = (worker, shard);
            let mut gradients = Gradients { sum: &sum, part, scratch_space, is_frozen };
            *nats =
                mixed::with(kernel, || passes.gradient(values, of(part), scale, &mut gradients, embedded));
        });
        if passes::embedded(trained) > 0 {
            let embedded =
                shards[..parts].iter().enumerate().map(|(part, shard)| (of(part), &*shard.embedded));
            workers[0].passes.embed(embedded, gradients);
        }
        shards[..parts].iter().map(|shard| shard.nats).sum()
    }

    /// The gradient's sum of squares.
    fn sum_of_squares(&mut self) -> f64 {
        let CpuEngine { gradients, squares, pool, .. } = self;
        pool.run(gradients.chunks(CHUNK).zip(&mut *squares), |(gradients, square)| {
            *square = cpu::reduce::sum_of_squares(gradients);
        });
        squares.iter().sum()
    }

    /// The summed loss of the batch without the regularizer, by forward passes only.
    pub(crate) fn score(&mut self, batch: Batch<'_>) -> Result<Score, EngineError> {
        let samples = batch.check(self.shape())?;
        // Groups are as large as a shard, whatever the number of threads.
        let group = self.options.batch.div_ceil(self.shards.len());
        let mut scores = vec![Score::default(); samples.div_ceil(group)];
        let CpuEngine { parameters, base, workers, pool, .. } = self;
        let values = base.with(parameters);
        pool.run_jobs(workers, scores.iter_mut().enumerate(), |worker, (place, score)| {
            let range = place * group..((place + 1) * group).min(samples);
            *score = worker.passes.score(values, batch.part(range, samples));
        });
        ending::check()?;
        let total = scores.into_iter().fold(Score::default(), |total, score| total + score);
        let total = Score { predictions: batch.learned(self.shape()) as u64, ..total };
        if total.nats.is_finite() { Ok(total) } else { Err(EngineError::NonFinite("loss")) }
    }

    /// The mean loss of `score`, including the regularizer.
    pub(crate) fn mean_loss(&self, score: Score) -> f64 {
        score.mean() + self.penalty()
    }

    /// What the regularizer adds to every mean loss.
    fn penalty(&self) -> f64 {
        match self.shape() {
            Shape::Logistic(shape) => cpu::penalty(shape.regularization, &self.parameters),
            _ => 0.0,
        }
    }

    /// Adds the regularizer's gradient.
    fn add_penalty_gradient(&mut self) {
        if let Shape::Logistic(shape) = *self.shape() {
            cpu::add_penalty_gradient(shape.regularization, &self.parameters, &mut self.gradients);
        }
    }
}
