//! What the tables `[compressor]` and `[outer]` of a scenario have in common: each names a Python function.

use std::path::{Path, PathBuf};

use driftless_compute::Example;
use driftless_protocol::agreed::charter::Charter;

use super::script::modules_beside;
use super::{Duration, Scenario, ScenarioError, wrong};
use crate::engine::task::{Source, Weights};
use crate::engine::{EngineKind, PeerTask, shape_of};
use crate::own_code::Function;
use crate::setup::Setup;

/// The `function` that leaves the method as it is, for a sweep's baseline.
pub(super) const BUILT_IN: &str = "built-in";

/// A table's common fields.
pub(super) struct Named<'a> {
    /// The table's name.
    pub field: &'static str,
    /// `FILE:NAME`.
    pub function: &'a str,
    pub options: &'a toml::Table,
    pub timeout: Option<Duration>,
}

impl Named<'_> {
    /// Splits `function`, and checks that the peers of this setup train a real model.
    fn file_and_name(&self, setup: &Setup) -> Result<(&str, &str), ScenarioError> {
        let Some(parts) = self.function.rsplit_once(':') else {
            let reason =
                format!("must name a file and its function, such as \"own.py:apply\", or be \"{BUILT_IN}\"");
            return Err(wrong(&format!("{}.function", self.field), reason));
        };
        if matches!(setup.peers[0].engine, EngineKind::StandIn { .. } | EngineKind::Cost(_)) {
            return Err(wrong(self.field, "needs real training; add `model`, `data` or a `[script]`"));
        }
        Ok(parts)
    }
}

/// The tasks of a setup's peers, which hold its functions.
pub(super) fn tasks(setup: &mut Setup) -> impl Iterator<Item = &mut PeerTask> {
    setup.peers.iter_mut().filter_map(|peer| match &mut peer.engine {
        EngineKind::CpuWith(task) => Some(task),
        _ => None,
    })
}

impl Scenario {
    /// The files of the functions, and the modules beside them.
    pub(super) fn function_files(&self) -> Vec<PathBuf> {
        let functions =
            self.compressor.iter().map(|form| form.named()).chain(self.outer.iter().map(|form| form.named()));
        let files = functions.filter_map(|named| named.function.rsplit_once(':'));
        files.flat_map(|(file, _)| modules_beside(&self.path(file.as_ref()))).collect()
    }

    /// The function for a configured setup, and that setup's charter. Afterwards every peer has one of the [`tasks`].
    pub(super) fn function(
        &self,
        named: &Named<'_>,
        setup: &mut Setup,
    ) -> Result<(Function, Charter), ScenarioError> {
        let ((file, name), failed) = (named.file_and_name(setup)?, |error: String| wrong(named.field, error));
        let charter = Charter::new(setup.sealed_manifest()).map_err(|error| failed(error.to_string()))?;
        let program = self.program(named.field, Path::new(""), file.as_ref(), named.timeout)?;
        if setup.peers[0].engine == EngineKind::Cpu
            && let Some(example) = Example::of(&shape_of(&setup.manifest.model))
        {
            self.assign_to_all(setup, Source::Embedded(example.bytes), Weights::Random, None)
                .map_err(failed)?;
        }
        let options = serde_json::json!(named.options);
        let function = Function { program, name: name.into(), options, seed: self.seed, shapes: Vec::new() };
        let table = setup.peers[0].engine.script().map(|script| &script.table);
        Ok((function.with_shapes(&charter, table).map_err(failed)?, charter))
    }
}
