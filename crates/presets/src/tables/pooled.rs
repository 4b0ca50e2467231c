//! The default for private tables: FedAdam on a small ensemble of MLPs, which equals training on the pooled rows.

use driftless_protocol::agreed::manifest::{Optimizer, Preset, Schema, Training};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{FedAdam, Method};
use driftless_protocol::model::{EnsembleShape, Model};

use crate::presets::Overrides;

/// The rounds of the learning rate schedule.
const ROUNDS: u64 = 384;
/// The rows of each site in a round, and Adam's learning rate for so many.
const BATCH: u32 = 1024;
const RATE: f32 = 0.03;
/// A short session keeps its rounds by taking smaller batches, down to this size.
const LEAST_BATCH: u32 = 32;
/// The penalty fades from this strength to none, and validation picks the best state on the way.
const FIRST_PENALTY: f32 = 0.6;
/// The result of a session with an end is its last state, so it keeps a moderate penalty.
const FIXED_PENALTY: f32 = 0.2;

/// The ensemble for a table, whose members have so many `hidden` units in each layer.
pub(super) fn model(schema: &Schema, hidden: u32) -> Model {
    let (inputs, outputs) = (schema.inputs() as u32, schema.outputs() as u32);
    Model::Ensemble(EnsembleShape { inputs, members: 4, hidden, layers: 2, outputs })
}

/// The hyperparameters for sites that have so many training `rows` in all.
pub(super) fn preset(model: Model, rows: u64, given: Overrides) -> Preset {
    let fitting = |tokens: u64| (tokens / ROUNDS).clamp(LEAST_BATCH.into(), BATCH.into()) as u32;
    let batch = given.batch.or(given.budget_tokens.map(fitting)).unwrap_or(BATCH);
    let (first_penalty, last_penalty) =
        if given.budget_tokens.is_some() { (FIXED_PENALTY, FIXED_PENALTY) } else { (FIRST_PENALTY, 0.0) };
    let training = Training {
        batch,
        optimizer: Optimizer::Sgd,
        learning_rate: given.learning_rate.unwrap_or(RATE * (batch.min(BATCH) as f32 / BATCH as f32).sqrt()),
        warmup: 0.025,
        // A site that joins late should still have an effect.
        final_share: 0.03,
        weight_decay: 0.0,
        clip: 100.0,
        budget_tokens: given.budget_tokens.unwrap_or(ROUNDS * u64::from(batch)),
    };
    let codec = given.codec.unwrap_or(Codec::F32);
    Preset {
        model,
        method: Method::FedAdam(FedAdam { first_penalty, last_penalty, rows: rows.max(1), codec }),
        training,
    }
}
