//! Measures table models on a site's validation rows, and trains the model of a site by itself for comparison.

use driftless_compute::{
    AdamW, CpuEngine, Data, EngineError, EngineOptions, Optimizer, Schedule, Table, Trainer,
};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{self, Manifest, Schema, Target};
use driftless_protocol::model::Model;

use super::calibration::Calibration;
use super::predictor::Predictor;
use super::quality::Quality;
use super::{EngineSetupError, parameters, shape_of};

/// The batch size of inference.
const ROWS: usize = 256;
/// During training, at most this many rows are validated. They are in the order of their hashes, so they are a random sample.
pub(crate) const SAMPLE: usize = 4096;
/// How often a model is validated in one learning rate schedule.
pub(crate) const VALIDATIONS: u64 = 32;

/// Some validation rows, and an engine to run on them.
pub(crate) struct Validator {
    predictor: Predictor,
    features: Vec<f32>,
    labels: Vec<u32>,
}

/// How a model does on them.
pub struct Measured {
    pub rows: usize,
    /// Nats per row, or the mean squared error of the standardized label.
    pub loss: f64,
    pub quality: Quality,
    pub calibration: Calibration,
}

impl Validator {
    /// Copies at most `most` of the table's validation rows. See [`Predictor::new`] for `class_shares`.
    pub(crate) fn new(
        model: &Model,
        schema: &Schema,
        table: &Table,
        most: usize,
        class_shares: Option<Vec<f32>>,
    ) -> Result<Validator, EngineError> {
        let options = EngineOptions { threads: 1, batch: ROWS, optimizer: Optimizer::None };
        let predictor = Predictor::new(CpuEngine::new(shape_of(model), options)?, schema, class_shares);
        let first = table.training_rows() as usize;
        let rows = table.rows(first..first + most.min(table.validation_rows() as usize));
        Ok(Validator { predictor, labels: rows.labels.to_vec(), features: rows.features.into_owned() })
    }

    /// Measures parameters that are in the engine's order.
    pub(crate) fn measure(&mut self, parameters: &[f32]) -> Result<Measured, EngineError> {
        self.predictor.set_parameters(parameters);
        let predicted = self.predictor.predict(&self.features)?;
        let schema = self.predictor.schema();
        let loss_of = |(row, label): (&[f32], &u32)| match &schema.label.holds {
            Target::Classes(_) => -f64::from(row[*label as usize].max(f32::MIN_POSITIVE)).ln(),
            Target::Value(scale) => f64::from(scale.apply(row[0]) - f32::from_bits(*label)).powi(2),
        };
        let rows = self.labels.len();
        let loss =
            predicted.chunks(schema.outputs()).zip(&self.labels).map(loss_of).sum::<f64>() / rows as f64;
        let calibration = Calibration::of(&schema.label, &predicted, &self.labels);
        Ok(Measured { rows, loss, calibration, quality: self.predictor.quality(&predicted, &self.labels) })
    }
}

/// Trains a model on one site's rows alone, with the defaults for a shared table. Returns its state with the lowest validation
/// loss, measured on all validation rows.
pub fn train_alone(
    model: Model,
    schema: &Schema,
    class_shares: Option<Vec<f32>>,
    table: Table,
) -> Result<Measured, EngineSetupError> {
    let preset = Manifest::preset_of_rows(model);
    let training = preset.training.clone();
    let manifest = preset.manifest(
        Committee::SoleVoter { key: Default::default() },
        manifest::Data::Private { max_tokens_per_slot: 1 },
    );
    let invalid =
        |error: &dyn std::fmt::Display| driftless_compute::DataError::Other(error.to_string().into());
    let charter =
        Charter::new(Manifest { name: "alone".into(), ..manifest }).map_err(|error| invalid(&error))?;
    let mut values =
        parameters::from_state(&charter, &charter.genesis_state()).map_err(|error| invalid(&error))?;
    let (mut sample, mut all) = (
        Validator::new(&model, schema, &table, SAMPLE, None)?,
        Validator::new(&model, schema, &table, usize::MAX, class_shares)?,
    );
    let batch = u64::from(training.batch);
    let steps =
        (4 * table.samples()).clamp(training.budget_tokens, 8 * training.budget_tokens) / batch / VALIDATIONS;
    let adamw = AdamW { weight_decay: training.weight_decay, clip: training.clip, ..AdamW::default() };
    let options = EngineOptions { threads: 1, batch: batch as usize, optimizer: Optimizer::AdamW(adamw) };
    let mut trainer = Trainer::new(CpuEngine::new(shape_of(&model), options)?, Data::Rows(table))?;
    trainer.write(0..values.len(), &values);
    let schedule =
        Schedule { peak: training.learning_rate, warm_up: training.warmup, floor: training.final_share };
    let mut best = (f64::MAX, values.clone());
    for first in (0..VALIDATIONS).map(|part| part * steps) {
        let rate = |step: u64| schedule.learning_rate(step as f64 / (VALIDATIONS * steps) as f64);
        let positions: Vec<u64> = (first * batch..(first + steps) * batch).collect();
        trainer.train(&positions, &(first..first + steps).map(rate).collect::<Vec<f32>>())?;
        trainer.read(0..values.len(), &mut values)?;
        let loss = sample.measure(&values)?.loss;
        if loss < best.0 {
            best = (loss, values.clone());
        }
    }
    Ok(all.measure(&best.1)?)
}
