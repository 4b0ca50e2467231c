//! The [`Engine`] trait that a training backend implements, and default implementations of its optional
//! operations.

use std::ops::Range;

use crate::agreed::state::PAGE_VALUES;
use crate::method::codec::{Codec, CodecError};
use crate::method::one_byte::Direction;
use crate::method::streaming_diloco;

/// What a session needs of a training engine. Parameters are one flat buffer of f32.
pub trait Engine {
    /// Name, offset and length of every tensor in the flat buffer.
    fn tensors(&self) -> Vec<(String, usize, usize)>;
    /// The tensors as error messages name them, without any gradients. An external model has only one in [`Engine::tensors`].
    fn named_tensors(&self) -> Vec<(String, usize, usize)> {
        self.tensors()
    }
    /// An update that this engine encoded cannot be represented, so training stops. An engine in another process passes that on.
    fn update_refused(&mut self, _failure: &EngineFailure) {}
    /// One inner step per entry of `progress` (share of the token budget, 0 to 1, which decides
    /// the learning rate). Returns the loss of each step in nats per token. After an error the
    /// parameters are those of the last good step.
    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure>;
    /// The learning rate of a step at this share of the budget, for terms that are no part of the loss.
    fn learning_rate(&self, _progress: f32) -> Option<f32> {
        None
    }
    /// From now on, multiplies the schedule's learning rates by `factor`. That follows the owner's changes and the number of members.
    /// If it fails, the peer warns and trains on.
    fn scale_learning_rates(&mut self, _factor: f32) -> Result<(), EngineFailure> {
        Err(EngineFailure::Other("this engine cannot scale its learning rate".into()))
    }
    /// Replaces the inner optimizer's state by a fresh one, before the next step. The parameters stay. It is called after a rollback
    /// and after a damaged update. The default does nothing, which suits an optimizer without state.
    fn reset_optimizer(&mut self) -> Result<(), EngineFailure> {
        Ok(())
    }
    /// The mean loss of the samples at the current parameters, using forward passes only.
    fn loss(&mut self, samples: &Samples) -> Result<f32, EngineFailure>;
    /// The mean loss of the samples at the parameters perturbed by `by`. The parameters are left
    /// unchanged.
    fn loss_along(&mut self, samples: &Samples, by: &Perturbation<'_>) -> Result<f32, EngineFailure> {
        perturbed_loss(self, samples, by)
    }
    /// The mean loss of one batch of `samples` at the present parameters, in nats per token, and its gradient
    /// in `into`, which is as long as the parameters and laid out as they are. Nothing moves.
    fn gradient(&mut self, samples: &Samples, into: &mut [f32]) -> Result<f32, EngineFailure>;
    /// The number of records that record-level differential privacy protects one by one, if the engine supports that.
    fn records(&self) -> Option<u64> {
        None
    }
    /// Like [`Engine::gradient`], for the record with this index.
    fn record_gradient(&mut self, _record: u64, _into: &mut [f32]) -> Result<f32, EngineFailure> {
        Err(EngineFailure::Other("this engine cannot compute the gradient of one record".into()))
    }
    /// Takes one optimizer step with this gradient, at this share of the token budget. It must not read any data.
    fn apply_gradient(&mut self, _gradient: &[f32], _progress: f32) -> Result<(), EngineFailure> {
        Err(EngineFailure::Other("this engine cannot apply a given gradient".into()))
    }
    /// Copies a range of the parameters out.
    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure>;
    /// Replaces a range of the parameters.
    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure>;
    /// Copies the parameters at `ranges` out, concatenated. Training waits for this in every exchange.
    fn read_fragment(&mut self, ranges: &[Range<usize>], into: &mut [f32]) -> Result<(), EngineFailure> {
        read_into(self, ranges, into)
    }
    /// Adds concatenated values to the parameters at `ranges`. Training waits for this in every exchange.
    fn add_correction(&mut self, ranges: &[Range<usize>], correction: &[f32]) -> Result<(), EngineFailure> {
        corrected(self, ranges, correction)
    }
    /// Like [`Engine::add_correction`], for values that `complete` has yet to finish. It takes each page's index and values, once.
    /// An engine in another process can add one page while the next is finished.
    fn add_pages(
        &mut self,
        ranges: &[Range<usize>],
        correction: &mut [f32],
        complete: &mut dyn FnMut(usize, &mut [f32]),
    ) -> Result<(), EngineFailure> {
        correction.chunks_mut(PAGE_VALUES).enumerate().for_each(|(index, page)| complete(index, page));
        self.add_correction(ranges, correction)
    }
    /// `outer` minus the parameters at `ranges`, encoded as [`Codec::encode`] does.
    fn encode(
        &mut self,
        ranges: &[Range<usize>],
        outer: Vec<f32>,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, EngineFailure> {
        encoded_difference(self, ranges, outer, codec, noise)
    }
    /// `theta <- alpha theta + (1 - alpha) outer` at `ranges`.
    fn merge(&mut self, ranges: &[Range<usize>], outer: &[f32], alpha: f32) -> Result<(), EngineFailure> {
        merged(self, ranges, outer, alpha)
    }
    /// For each sample of its own data that it has drawn since the last call, the numbers of its row and of that row's record.
    /// Without this, all samples count as different ones.
    fn drawn(&mut self) -> Option<Vec<[u64; 2]>> {
        None
    }
    /// Whether [`Engine::evaluate`] may be called.
    fn has_validation_set(&self) -> bool {
        true
    }
    /// Evaluates the current parameters on at most `windows` validation windows or rows.
    fn evaluate(&mut self, windows: Option<u64>) -> Result<Evaluation, EngineFailure>;
    /// Parameters and optimizer as bytes.
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure>;
    /// Restores what `save` returned.
    fn load(&mut self, bytes: &[u8]) -> Result<(), EngineFailure>;
    /// Whether a checkpoint is ever loaded into this engine. If not, the method's own arrays are left out of it.
    fn loads_checkpoints(&self) -> bool {
        true
    }
    /// Like [`Engine::save`], with the method's own arrays. An engine that writes to a file can avoid copying them. The bytes are
    /// valid only after the returned function has succeeded, if there is one.
    fn start_saving(&mut self, arrays: &[&[f32]]) -> Result<(Vec<u8>, Option<Flush>), EngineFailure> {
        Ok((saved_with(self, arrays)?, None))
    }
    /// Restores what `start_saving` returned, and returns its arrays, which have these lengths.
    fn load_with(&mut self, bytes: &[u8], lengths: &[usize]) -> Result<Vec<Vec<f32>>, EngineFailure> {
        loaded_with(self, bytes, lengths)
    }
}

/// Makes a checkpoint's file durable, on any thread.
pub type Flush = Box<dyn FnOnce() -> Result<(), EngineFailure> + Send>;

/// The default implementation of [`Engine::add_correction`].
pub fn corrected(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
    correction: &[f32],
) -> Result<(), EngineFailure> {
    let mut theta = read(engine, ranges)?;
    theta.iter_mut().zip(correction).for_each(|(theta, correction)| *theta += correction);
    write(engine, ranges, &theta)
}

/// The default implementation of [`Engine::start_saving`]: the engine's bytes, followed by the arrays.
pub fn saved_with(engine: &mut (impl Engine + ?Sized), arrays: &[&[f32]]) -> Result<Vec<u8>, EngineFailure> {
    let mut bytes = engine.save()?;
    bytes.reserve_exact(arrays.iter().map(|array| size_of_val(*array)).sum());
    arrays.iter().for_each(|array| bytes.extend_from_slice(bytemuck::cast_slice(array)));
    Ok(bytes)
}

/// The default implementation of [`Engine::load_with`].
pub fn loaded_with(
    engine: &mut (impl Engine + ?Sized),
    bytes: &[u8],
    lengths: &[usize],
) -> Result<Vec<Vec<f32>>, EngineFailure> {
    let other = |reason: &str| EngineFailure::Other(reason.into());
    let at = bytes.len().checked_sub(4 * lengths.iter().sum::<usize>());
    let (own, mut rest) = bytes.split_at(at.ok_or_else(|| other("it is too short"))?);
    let next =
        |length: &usize| bytemuck::pod_collect_to_vec(rest.split_off(..4 * length).unwrap_or_default());
    let arrays: Vec<Vec<f32>> = lengths.iter().map(next).collect();
    if arrays.iter().flatten().any(|value| !value.is_finite()) {
        return Err(other("its residual is not finite"));
    }
    engine.load(own).map(|()| arrays)
}

/// A step along a direction.
pub struct Perturbation<'a> {
    /// All parameters, in the order of the direction's values.
    pub ranges: &'a [Range<usize>],
    /// The present ones, in that order.
    pub theta: &'a [f32],
    /// The direction.
    pub direction: Direction,
    /// What it is multiplied with.
    pub size: f32,
}

/// The default implementation of [`Engine::loss_along`]: perturbs the parameters and restores them.
pub fn perturbed_loss(
    engine: &mut (impl Engine + ?Sized),
    samples: &Samples,
    by: &Perturbation<'_>,
) -> Result<f32, EngineFailure> {
    if by.size == 0.0 {
        return engine.loss(samples);
    }
    let mut moved = by.theta.to_vec();
    by.direction.clone().add(by.size, &mut moved);
    write(engine, by.ranges, &moved)?;
    drop(moved);
    let loss = engine.loss(samples);
    write(engine, by.ranges, by.theta)?;
    loss
}

/// The default implementation of [`Engine::encode`]: reads the parameters and encodes them on the CPU.
pub fn encoded_difference(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
    outer: Vec<f32>,
    codec: Codec,
    noise: u64,
) -> Result<Vec<u8>, EngineFailure> {
    let delta = difference(engine, ranges, outer)?;
    let mut bytes = Vec::with_capacity(codec.encoded_len(delta.len()) as usize);
    codec.encode(&delta, noise, &mut bytes)?;
    Ok(bytes)
}

/// `outer - theta` at `ranges`.
pub fn difference(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
    outer: Vec<f32>,
) -> Result<Vec<f32>, EngineFailure> {
    let mut delta = read(engine, ranges)?;
    streaming_diloco::to_difference(&mut delta, &outer);
    Ok(delta)
}

/// The default implementation of [`Engine::merge`].
pub fn merged(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
    outer: &[f32],
    alpha: f32,
) -> Result<(), EngineFailure> {
    let mut theta = read(engine, ranges)?;
    streaming_diloco::merge(&mut theta, outer, alpha);
    write(engine, ranges, &theta)
}

/// Why an engine command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineFailure {
    /// The loss, a gradient or a parameter is NaN or infinite.
    #[error("{0} is not finite")]
    NotFinite(String),
    /// The device was lost, with the parameters and optimizer state. The engine has switched to another
    /// device and needs new parameters.
    #[error("{0}")]
    Lost(String),
    /// This peer's differential privacy budget is used up.
    #[error("{0}")]
    Spent(String),
    /// Anything else: data, device, memory.
    #[error("{0}")]
    Other(String),
}

impl From<CodecError> for EngineFailure {
    fn from(error: CodecError) -> EngineFailure {
        EngineFailure::NotFinite(format!("the update ({error})"))
    }
}

/// Metrics on the validation set.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Evaluation {
    /// Mean loss in nats per predicted token, or per row.
    pub loss: f64,
    /// The accuracy, for classification.
    pub accuracy: Option<f64>,
}

/// Which samples to train on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Samples {
    /// Positions of the session's sample order, `batch` per step.
    Leased(Vec<u64>),
    /// Private data: the engine walks its own order.
    Own,
}

/// The parameters at these ranges, concatenated.
pub(super) fn read(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
) -> Result<Vec<f32>, EngineFailure> {
    let mut values = vec![0.0; ranges.iter().map(Range::len).sum()];
    read_into(engine, ranges, &mut values).map(|()| values)
}

fn read_into(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
    values: &mut [f32],
) -> Result<(), EngineFailure> {
    let mut at = 0;
    for range in ranges {
        engine.read(range.clone(), &mut values[at..at + range.len()])?;
        at += range.len();
    }
    Ok(())
}

/// Writes concatenated values to the parameters at these ranges.
pub(super) fn write(
    engine: &mut (impl Engine + ?Sized),
    ranges: &[Range<usize>],
    values: &[f32],
) -> Result<(), EngineFailure> {
    let mut at = 0;
    for range in ranges {
        engine.write(range.clone(), &values[at..at + range.len()])?;
        at += range.len();
    }
    Ok(())
}
