//! The `[compressor]` table of a scenario: a Python function that takes the place of the method's codec.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::codec::Codec;
use serde::Deserialize;

use super::function::{BUILT_IN, Named, tasks};
use super::{Duration, Scenario, ScenarioError, wrong};
use crate::own_code::Compressor;
use crate::setup::Setup;

#[derive(Debug, Clone, Deserialize)]
#[serde(
    rename_all = "kebab-case",
    deny_unknown_fields,
    expecting = "a table, such as { function = \"top_k.py:compress\" }"
)]
pub(super) struct CompressorForm {
    /// `FILE:NAME`.
    function: String,
    #[serde(default)]
    options: toml::Table,
    #[serde(default)]
    error_feedback: bool,
    timeout: Option<Duration>,
}

impl CompressorForm {
    pub(super) fn named(&self) -> Named<'_> {
        Named { field: "compressor", function: &self.function, options: &self.options, timeout: self.timeout }
    }

    /// Why it cannot be used in this session.
    fn obstacle(&self, manifest: &Manifest) -> Option<&'static str> {
        let method = &manifest.method;
        match method.codec() {
            None => Some("spsa and fzoo send no values to compress; choose another method"),
            Some(Codec::Masked) => Some("masked updates cannot be compressed; leave out secure aggregation"),
            _ if manifest.gradients().is_some() => Some(
                "the drift correction needs its own codec; create the session with drift_correction=False, or name a `method`",
            ),
            _ if self.error_feedback && method.sends_gradients() => {
                Some("ef21 has its own error feedback; remove `error-feedback`")
            }
            _ if self.error_feedback && method.window() != 1 => Some(
                "error feedback needs each slot to close before the next update, unlike in co2 and fedcompass; remove `error-feedback`",
            ),
            _ => None,
        }
    }
}

impl Scenario {
    /// Replaces the codec of a configured setup by the compressor. All other settings stay, so that only the compression differs.
    pub(super) fn add_compressor(&self, setup: &mut Setup) -> Result<(), ScenarioError> {
        let Some(form) = self.compressor.as_ref().filter(|form| form.function != BUILT_IN) else {
            return Ok(());
        };
        if let Some(reason) = form.obstacle(&setup.manifest) {
            return Err(wrong("compressor", reason));
        }
        setup.manifest.fast_rounds = None;
        setup.manifest.method.set_codec(Codec::F32);
        let (function, charter) = self.function(&form.named(), setup)?;
        let compressor = Compressor::new(function, form.error_feedback, &charter)
            .map_err(|error| wrong("compressor", error))?;
        tasks(setup).for_each(|task| task.compressor = Some(compressor.clone()));
        Ok(())
    }
}
