//! The `[outer]` table of a scenario: a Python function that takes the place of the aggregation and the outer optimizer.

use std::sync::Arc;

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::Combine;
use driftless_protocol::method::codec::Codec;
use serde::Deserialize;

use super::function::{BUILT_IN, Named, tasks};
use super::{Duration, Scenario, ScenarioError, wrong};
use crate::setup::Setup;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table, such as { function = \"outer.py:adam\" }")]
pub(super) struct OuterForm {
    /// `FILE:NAME`.
    function: String,
    #[serde(default)]
    options: toml::Table,
    timeout: Option<Duration>,
}

impl OuterForm {
    pub(super) fn named(&self) -> Named<'_> {
        Named { field: "outer", function: &self.function, options: &self.options, timeout: self.timeout }
    }
}

/// Why a function cannot take the outer step of this session.
fn obstacle(manifest: &Manifest) -> Option<&'static str> {
    match manifest.method.averaged_codec() {
        _ if manifest.method.codec() == Some(Codec::Masked) => {
            Some("masked updates can only be summed; leave out secure aggregation")
        }
        _ if manifest.gradients().is_some() => Some(
            "the drift correction needs the built-in mean; create the session with drift_correction=False, or name a `method`",
        ),
        Some(_) if manifest.method.window() == 1 => (manifest.combine != Combine::Mean)
            .then_some("the function aggregates the updates itself; leave out `aggregation`"),
        _ => Some(
            "co2, ef21, fedcompass, spsa and fzoo consist of their own outer steps; choose another method",
        ),
    }
}

impl Scenario {
    fn own_outer_step(&self) -> Option<&OuterForm> {
        self.outer.as_ref().filter(|form| form.function != BUILT_IN)
    }

    /// Keeps the planner from choosing an encoded mean, if there is no mean to encode.
    pub(super) fn with_exact_updates(mut self) -> Scenario {
        if self.own_outer_step().is_some() && !self.sets("combine") {
            self.aggregation.get_or_insert_with(|| Combine::Mean.to_string());
        }
        self
    }

    /// Gives a configured setup the outer step. Its manifest stays, so that nothing else differs from the built-in one.
    pub(super) fn add_outer_step(&self, setup: &mut Setup) -> Result<(), ScenarioError> {
        let Some(form) = self.own_outer_step() else { return Ok(()) };
        if let Some(reason) = obstacle(&setup.manifest) {
            return Err(wrong("outer", reason));
        }
        let function = Arc::new(self.function(&form.named(), setup)?.0);
        tasks(setup).for_each(|task| task.outer_step = Some(function.clone()));
        Ok(())
    }
}
