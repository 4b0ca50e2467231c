//! Evaluates a model on the validation set.

use super::Data;
use crate::cpu::Score;
use crate::engine::{Engine, EngineError};

/// Samples that one call of the engine evaluates.
const GROUP: u64 = 64;

/// Validation metrics.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Evaluation {
    /// The mean loss in nats per token or row, including the regularizer. For regression it is the mean squared error.
    pub loss: f64,
    /// The accuracy of a classifier.
    pub accuracy: Option<f64>,
    /// Samples evaluated.
    pub samples: u64,
}

/// Evaluates the engine on all validation samples, or on `most` evenly spaced ones.
///
/// # Errors
/// Fails if the data does not fit the model, none of the tokens is learned, or the loss is not finite.
pub fn evaluate(engine: &mut Engine, data: &Data, most: Option<u64>) -> Result<Evaluation, EngineError> {
    data.check(engine.shape())?;
    let all = data.validation_samples();
    let count = most.map_or(all, |most| most.max(1).min(all));
    let mut sample_buffer = data.sample_buffer();
    let (mut total, mut done) = (Score::default(), 0);
    while done < count {
        let group = GROUP.min(count - done);
        let place = |index: u64| (u128::from(index) * u128::from(all) / u128::from(count)) as u64;
        data.gather_validation((done..done + group).map(place), &mut sample_buffer);
        total = total + engine.score(sample_buffer.batch())?;
        done += group;
    }
    if total.predictions == 0 {
        return Err(EngineError::NoSamples);
    }
    let is_classifier = engine.shape().rows().is_some_and(|rows| !rows.is_of_values());
    Ok(Evaluation {
        loss: engine.mean_loss(total),
        accuracy: is_classifier.then(|| total.correct as f64 / count as f64),
        samples: count,
    })
}
