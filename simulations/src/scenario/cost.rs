//! The `cost-model` table of a scenario, which describes a model too large to simulate.

use driftless_protocol::agreed::manifest::{Manifest, Preset};
use driftless_protocol::model::Model;
use serde::Deserialize;

use super::{ScenarioError, wrong};
use crate::engine::{CostModel, LossCurve};

/// The nominal model as a person writes it.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub(super) struct CostForm {
    parameters: u64,
    /// Points of the loss curve: counted tokens and nats.
    loss: Vec<(u64, f64)>,
}

/// The largest nominal model: lengths stay far from the ends of their types.
const MAX_PARAMETERS: u64 = 100_000_000_000_000;
/// No loss is larger.
const MAX_LOSS: f64 = 1_000.0;
/// The stand-in of a model with more parameters than this ...
const LARGE: u64 = 1 << 31;
/// ... has a layer for each so many of them, up to this many layers.
const PER_LAYER: u64 = 1 << 27;
const MAX_LAYERS: u64 = 64;

impl CostForm {
    /// The layers that the stand-in needs. Timeouts allow at most a second for each of its bytes, so too small a stand-in would
    /// abort transfers that the real session completes.
    pub(crate) fn least_layers(&self, fragments: u16) -> u16 {
        let layers = if self.parameters > LARGE { MAX_LAYERS.min(self.parameters / PER_LAYER) } else { 1 };
        (layers as u16).next_multiple_of(fragments.max(1))
    }

    pub(super) fn model(&self) -> Result<CostModel, ScenarioError> {
        if !(1..=MAX_PARAMETERS).contains(&self.parameters) {
            return Err(wrong("cost-model.parameters", format!("must be 1 to {MAX_PARAMETERS}")));
        }
        if !self.loss.iter().all(|(_, loss)| (0.0..=MAX_LOSS).contains(loss)) {
            return Err(wrong("cost-model.loss", format!("losses must be 0 to {MAX_LOSS} nats")));
        }
        let points: Vec<(u64, u64)> =
            self.loss.iter().map(|(tokens, loss)| (*tokens, (loss * 1e6).round() as u64)).collect();
        let losses = LossCurve::new(&points).ok_or_else(|| {
            wrong(
                "cost-model.loss",
                "must be one or more points [tokens, nats], in increasing order of tokens",
            )
        })?;
        Ok(CostModel { parameters: self.parameters, losses })
    }
}

/// The preset of a GPT with about this many parameters, which is 64 times as wide as it is deep unless a named model
/// has that size.
pub(super) fn nominal_preset(parameters: u64, context: u32) -> Result<Preset, ScenarioError> {
    let is_near = |model: Model| {
        matches!(model, Model::Gpt(_)) && model.parameters().abs_diff(parameters) <= parameters / 20
    };
    let named = Model::NAMES.into_iter().find(|name| Model::named(name).is_ok_and(is_near));
    let layers = (1..48).find(|layers: &u64| 12 * 64 * 64 * layers.pow(3) >= parameters).unwrap_or(48);
    let width = (parameters / (12 * layers)).isqrt().max(1);
    let name = named.map_or_else(|| format!("gpt:{layers}-1-{width}-{context}"), str::to_owned);
    let mut preset =
        Manifest::preset(&name).map_err(|error| wrong("cost-model.parameters", error.to_string()))?;
    if let Model::Gpt(shape) = &mut preset.model {
        // The planner must count the stand-in's tokens per step.
        shape.context = context;
    }
    Ok(preset)
}
