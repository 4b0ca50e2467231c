//! Measures the validation loss of the certified model from outside, without any effect on the simulation.

use driftless_protocol::Hash;
use driftless_protocol::agreed::state::Array;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Evaluation};
use serde::Serialize;

use super::World;
use crate::engine::{EngineKind, SimEngine};

/// Where a simulation's losses come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LossSource {
    /// A real model is trained and evaluated.
    Measured,
    /// The stand-in's distance from its optimum, which says nothing about a real model.
    StandIn,
    /// A cost model's curve, which the scenario's author typed in.
    Assumed,
}

/// The certified model at one time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct Validation {
    pub seconds: f64,
    pub height: u64,
    pub tokens: u64,
    /// By all peers.
    pub bytes_sent: u64,
    /// `None` if the loss is not finite.
    pub loss: Option<f64>,
    pub accuracy: Option<f64>,
}

/// Evaluates the certified model with an engine of its own.
#[derive(Debug)]
pub(crate) struct Validator {
    /// The largest number of validation windows or rows.
    windows: Option<u64>,
    engine: Option<SimEngine>,
    /// The digests of the parameters that were evaluated last, and the result.
    last: Option<(Vec<Hash>, Evaluation)>,
}

impl World {
    pub(crate) fn loss_source(&self) -> LossSource {
        match self.peers[0].setup.engine {
            EngineKind::Cost(_) => LossSource::Assumed,
            EngineKind::StandIn { .. } => LossSource::StandIn,
            _ => LossSource::Measured,
        }
    }
}

impl Validator {
    pub(crate) fn new(windows: Option<u64>) -> Validator {
        Validator { windows, engine: None, last: None }
    }

    pub(crate) fn validate(&mut self, world: &World) -> Result<Validation, EngineFailure> {
        let evaluation = match self.evaluate(world) {
            Err(EngineFailure::NotFinite(_)) => None,
            other => Some(other?).filter(|evaluation| evaluation.loss.is_finite()),
        };
        let control = &world.certified().control;
        Ok(Validation {
            seconds: world.now.0 as f64 / 1e6,
            height: control.height,
            tokens: control.counted_tokens,
            bytes_sent: world.bytes_sent(),
            loss: evaluation.map(|evaluation| evaluation.loss),
            accuracy: evaluation.and_then(|evaluation| evaluation.accuracy),
        })
    }

    fn evaluate(&mut self, world: &World) -> Result<Evaluation, EngineFailure> {
        let (kind, state) = (&world.peers[0].setup.engine, world.certified());
        if let EngineKind::Cost(model) = kind {
            return Ok(Evaluation { loss: model.losses.at(state.control.counted_tokens), accuracy: None });
        }
        let digests: Vec<Hash> = state.arrays[0].iter().map(Array::digest).collect();
        let last = self.last.as_ref().filter(|(last, _)| *last == digests).map(|(_, found)| found);
        // Peers evaluate the final model on the whole validation set.
        if let Some(known) = last.or(world.evaluated.get(&digests).filter(|_| self.windows.is_none())) {
            return Ok(*known);
        }
        let engine = match &mut self.engine {
            Some(engine) => engine,
            none => none.insert(SimEngine::new(kind, &world.charter)?),
        };
        load(engine, world)?;
        let evaluation = engine.evaluate(self.windows)?;
        self.last = Some((digests, evaluation));
        Ok(evaluation)
    }
}

/// Writes the certified parameters into an engine.
fn load(engine: &mut SimEngine, world: &World) -> Result<(), EngineFailure> {
    let tensors = engine.tensors();
    let tensors: Vec<_> = tensors.iter().map(|(name, offset, len)| (name.as_str(), *offset, *len)).collect();
    let fragments = world.charter.layout.locate(&tensors);
    let fragments = fragments.map_err(|error| EngineFailure::Other(error.to_string()))?;
    for (fragment, ranges) in fragments.into_iter().enumerate() {
        let (values, mut at) = (world.certified().outer(fragment).to_vec(), 0);
        for range in ranges {
            let length = range.len();
            engine.write(range, &values[at..at + length])?;
            at += length;
        }
    }
    Ok(())
}
