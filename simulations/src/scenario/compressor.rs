//! The `[compressor]` table of a scenario: a Python function that takes the place of the method's codec.

use std::path::{Path, PathBuf};

use driftless_compute::Example;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::codec::Codec;
use serde::Deserialize;

use super::script::modules_beside;
use super::{Duration, Scenario, ScenarioError, wrong};
use crate::engine::task::{Source, Weights};
use crate::engine::{EngineKind, shape_of};
use crate::own_code::Compressor;
use crate::setup::Setup;

/// The `function` that leaves the method's codec in place, for a sweep's baseline.
const BUILT_IN: &str = "built-in";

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
    pub(super) fn compressor_files(&self) -> Vec<PathBuf> {
        let named = self.compressor.iter().filter_map(|form| form.function.rsplit_once(':'));
        named.flat_map(|(file, _)| modules_beside(&self.path(file.as_ref()))).collect()
    }

    /// Replaces the codec of a configured setup by the compressor. All other settings stay, so that only the compression differs.
    pub(super) fn add_compressor(&self, setup: &mut Setup) -> Result<(), ScenarioError> {
        let Some(form) = self.compressor.as_ref().filter(|form| form.function != BUILT_IN) else {
            return Ok(());
        };
        let Some((file, function)) = form.function.rsplit_once(':') else {
            let reason = format!(
                "must name a file and its function, such as \"top_k.py:compress\", or be \"{BUILT_IN}\""
            );
            return Err(wrong("compressor.function", reason));
        };
        if matches!(setup.peers[0].engine, EngineKind::StandIn { .. } | EngineKind::Cost(_)) {
            return Err(wrong("compressor", "needs real training; add `model`, `data` or a `[script]`"));
        }
        if let Some(reason) = form.obstacle(&setup.manifest) {
            return Err(wrong("compressor", reason));
        }
        let mut extensions = setup.manifest.extensions();
        extensions.fast_rounds = None;
        setup.manifest.set_extensions(extensions);
        setup.manifest.method.set_codec(Codec::F32);
        let failed = |error: String| wrong("compressor", error);
        let charter = Charter::new(setup.sealed_manifest()).map_err(|error| failed(error.to_string()))?;

        let program = self.program("compressor", Path::new(""), file.as_ref(), form.timeout)?;
        if setup.peers[0].engine == EngineKind::Cpu
            && let Some(example) = Example::of(&shape_of(&setup.manifest.model))
        {
            self.assign_to_all(setup, Source::Embedded(example.bytes), Weights::Random, None)
                .map_err(failed)?;
        }
        let compressor = Compressor {
            program,
            function: function.into(),
            options: serde_json::json!(form.options),
            has_feedback: form.error_feedback,
            seed: self.seed,
            shapes: Vec::new(),
            paced_lengths: Vec::new(),
        };
        let table = setup.peers[0].engine.script().map(|script| &script.table);
        let compressor = compressor.prepared(&charter, table).map_err(failed)?;
        for peer in &mut setup.peers {
            if let EngineKind::CpuWith(part) = &mut peer.engine {
                part.compressor = Some(compressor.clone());
            }
        }
        Ok(())
    }
}
