//! Inference with a session's tabular model.

use driftless_compute::{CpuEngine, EngineError};
use driftless_datasets::Layer;
use driftless_protocol::agreed::manifest::{Schema, Target};

use super::quality::{Classes, Quality, Values, likeliest};

/// The latest model of a session that has a table schema.
pub struct Predictor {
    engine: CpuEngine,
    schema: Schema,
    class_shares: Option<Vec<f32>>,
}

impl Predictor {
    /// Wraps an engine that holds the parameters. With the classes' frequencies, it chooses the class whose probability is
    /// highest relative to its frequency. That maximizes the balanced accuracy.
    pub fn new(engine: CpuEngine, schema: &Schema, class_shares: Option<Vec<f32>>) -> Predictor {
        Predictor { engine, schema: schema.clone(), class_shares }
    }

    /// The predicted class of a row with these probabilities.
    pub fn class(&self, probabilities: &[f32]) -> usize {
        match &self.class_shares {
            Some(shares) => likeliest(
                &probabilities.iter().zip(shares).map(|(one, share)| one / share).collect::<Vec<_>>(),
            ),
            None => likeliest(probabilities),
        }
    }

    /// The table schema.
    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    pub(crate) fn set_parameters(&mut self, parameters: &[f32]) {
        self.engine.write(0..parameters.len(), parameters);
    }

    /// Predicts each row: a probability for each class, or a value.
    pub fn predict(&mut self, features: &[f32]) -> Result<Vec<f32>, EngineError> {
        let mut given = self.engine.predict(features)?;
        match &self.schema.label.holds {
            Target::Classes(names) => given.chunks_mut(names.len()).for_each(softmax),
            Target::Value(scale) => given.iter_mut().for_each(|value| *value = scale.undo(*value)),
        }
        Ok(given)
    }

    /// Computes metrics from predictions and labels.
    pub fn quality(&self, predicted: &[f32], labels: &[u32]) -> Quality {
        match &self.schema.label.holds {
            Target::Classes(names) => {
                Quality::Classes(Classes::of(names, predicted, labels, |row| self.class(row)))
            }
            Target::Value(scale) => {
                let truth: Vec<f32> = labels.iter().map(|bits| scale.undo(f32::from_bits(*bits))).collect();
                Quality::Values(Values::of(predicted, &truth))
            }
        }
    }

    /// The model's layers, for ONNX export.
    pub fn layers(&self) -> Vec<Layer> {
        driftless_presets::export::layers(self.engine.shape(), self.engine.parameters())
    }
}

fn softmax(row: &mut [f32]) {
    let largest = row.iter().copied().fold(f32::NEG_INFINITY, f32::max);
    row.iter_mut().for_each(|logit| *logit = (*logit - largest).exp());
    let sum: f32 = row.iter().sum();
    row.iter_mut().for_each(|value| *value /= sum);
}
