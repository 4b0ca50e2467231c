//! Runs a session's stored model without training it.

pub(crate) mod generation;
mod pieces;
pub(crate) mod table;

use driftless_compute::{CpuEngine, EngineOptions, Optimizer, Shape, TrainedShape};
use driftless_protocol::agreed::state::State;

use crate::error::CommandError;
use driftless_runtime::engine::device::cores;
use driftless_runtime::engine::{parameters, trained_shape_of};
use driftless_runtime::offline::{self, Offline};

/// An engine that holds a state's outer parameters. The base model of LoRA adapters stays in its file.
pub(crate) fn evaluator(
    offline: &Offline,
    state: &State,
    threads: Option<usize>,
    batch: usize,
) -> Result<CpuEngine, CommandError> {
    let parameters = parameters::from_state(&offline.charter, state).map_err(offline::OfflineError::from)?;
    let trained = trained_shape_of(&offline.charter.manifest.model);
    let mut engine = reader(trained, &parameters, threads.unwrap_or_else(cores), batch)?;
    if let Some(base) = driftless_runtime::engine::map_base(offline.base().as_deref(), engine.shape())? {
        engine.map_base(base.into());
    }
    Ok(engine)
}

/// An inference-only engine, without optimizer state.
pub(crate) fn reader(
    shape: impl Into<TrainedShape>,
    parameters: &[f32],
    threads: usize,
    batch: usize,
) -> Result<CpuEngine, CommandError> {
    let mut engine = CpuEngine::new(shape, EngineOptions { threads, batch, optimizer: Optimizer::None })?;
    engine.write(0..parameters.len(), parameters);
    Ok(engine)
}

/// The error for an operation that needs a language model.
pub(crate) fn no_text(shape: &Shape, what: &str) -> CommandError {
    CommandError::Failed(format!(
        "this session trains a tabular model ({}), which cannot be {what}",
        shape.name()
    ))
}

/// Fails with this `remedy` if the session holds nothing out.
pub(crate) fn require_validation_set(
    data: &driftless_compute::Data,
    remedy: &str,
) -> Result<(), CommandError> {
    match data.validation_samples() {
        0 => Err(CommandError::Failed(format!("this session has no validation set; {remedy}"))),
        _ => Ok(()),
    }
}
