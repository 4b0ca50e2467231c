//! The local files from which this peer trains a session that has a recipe.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use driftless_protocol::agreed::manifest::Recipe;
use driftless_runtime::store::SessionFolder;
use serde::{Deserialize, Serialize};

use crate::error::CommandError;
use crate::terminal::files;

const FILE: &str = "pytorch-inputs.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Inputs {
    /// The pretrained model's folder.
    pub model: PathBuf,
    /// The dataset. A peer that joins a session with a shared one has none.
    pub data: Vec<PathBuf>,
    pub columns: Vec<String>,
    /// The value of `--validation`.
    pub validation: Option<String>,
}

fn flag(name: &str, value: impl AsRef<OsStr>) -> OsString {
    [OsStr::new(&format!("--{name}=")), value.as_ref()].into_iter().collect()
}

/// The trainer's flags for the settings that all peers have. Zero stands for the default.
pub(crate) fn model_flags(recipe: &Recipe) -> Vec<OsString> {
    let numbers = [
        ("lora", recipe.lora.map(f64::from)),
        ("base-bits", recipe.base_bits.map(f64::from)),
        ("context", Some(recipe.context.into())),
        ("learning-rate", Some(recipe.learning_rate.into())),
    ];
    numbers
        .into_iter()
        .filter_map(|(name, value)| Some(flag(name, value.filter(|value| *value > 0.0)?.to_string())))
        .collect()
}

impl Inputs {
    /// `None` unless `new` or `join` has prepared the session for the trainer.
    pub(crate) fn read(session: &SessionFolder) -> Option<Inputs> {
        serde_json::from_slice(&std::fs::read(session.path().join(FILE)).ok()?).ok()
    }

    /// Stores them with absolute paths.
    pub(crate) fn write(&self, session: &SessionFolder) -> Result<(), CommandError> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(files::failed(path));
        let data = self.data.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?;
        let text = serde_json::to_vec(&Inputs { model: absolute(&self.model)?, data, ..self.clone() });
        Ok(session.put(FILE, &text.map_err(|error| CommandError::Failed(error.to_string()))?)?)
    }

    pub(crate) fn flags(&self) -> Vec<OsString> {
        let columns = (!self.columns.is_empty()).then(|| flag("column", self.columns.join(",")));
        let mut flags: Vec<OsString> = self.data.iter().map(|path| flag("data", path)).collect();
        flags
            .extend(columns.into_iter().chain(self.validation.iter().map(|value| flag("validation", value))));
        flags.push(flag("from", &self.model));
        flags
    }
}
