//! Saves the last certified model of a run, in the formats of `driftless export`.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{self, Companions, ExportOptions};
use driftless_compute::{Shape, Tokenizer};
use driftless_datasets::{Dialect, Reading, onnx};
use driftless_presets::{export, parameters};
use serde_json::json;

use crate::engine::task::Source;
use crate::engine::{EngineKind, shape_of};
use crate::world::{LossSource, World};

/// The model's folder within that of a run.
pub(crate) const MODEL_FOLDER: &str = "final-model";
const ONNX: &str = "model.onnx";
const DESCRIPTION: &str = "model.json";

/// What a scenario says about saving its model.
#[derive(Debug, Default)]
pub(crate) struct ModelOutput {
    pub is_skipped: bool,
    /// The folder of the model that was fine-tuned.
    pub pretrained: Option<PathBuf>,
}

impl ModelOutput {
    /// Writes the model into a run's folder, if a real one was trained.
    pub(crate) fn save(&self, world: &World, run: &Path) -> Result<(), String> {
        if self.is_skipped || world.loss_source() != LossSource::Measured {
            return Ok(());
        }
        let path = run.join(MODEL_FOLDER);
        let saved = fs::create_dir(&path).map_err(Box::from).and_then(|()| self.export(world, &path));
        saved.map_err(|error| format!("cannot save the model to {}: {error}", path.display()))
    }

    fn export(&self, world: &World, into: &Path) -> Result<(), Box<dyn Error>> {
        let manifest = &world.charter().manifest;
        if manifest.model.is_external() {
            return Ok(world.save_script_model(into)?);
        }
        let parameters = parameters::from_state(world.charter(), world.certified())?;
        let shape = shape_of(&manifest.model);
        if shape.text().is_none() {
            return export_tabular(world, &shape, &parameters, into);
        }
        let tokenizer = match &world.peers()[0].setup.engine {
            EngineKind::CpuWith(part) if let Source::Tokenized { tokenizer, .. } = &part.task.source => {
                Some(tokenizer.as_path())
            }
            _ => None,
        };
        let mut companions =
            self.pretrained.as_deref().map(Companions::of_folder).transpose()?.unwrap_or_default();
        if let Some(tokenizer) = tokenizer {
            companions = companions.with_end_of_text(&Tokenizer::load(tokenizer)?);
        }
        let options = ExportOptions { tokenizer, companions, ..ExportOptions::default() };
        match self.pretrained.as_ref().filter(|_| manifest.origin.base().is_some()) {
            Some(base) => {
                let base = std::path::absolute(base)?;
                huggingface::export_adapters(
                    into,
                    &shape.into(),
                    &parameters,
                    None,
                    &base.to_string_lossy(),
                    &options,
                )?;
            }
            None => huggingface::export(into, &shape, &parameters, &options)?,
        }
        Ok(())
    }
}

fn export_tabular(
    world: &World,
    shape: &Shape,
    parameters: &[f32],
    into: &Path,
) -> Result<(), Box<dyn Error>> {
    let (manifest, state) = (&world.charter().manifest, world.certified());
    let (schema, digest) = (manifest.data.schema(), state.digest().to_string());
    let description = json!({ "height": state.control.height, "digest": digest, "model": manifest.model, "schema": schema });
    fs::write(into.join(DESCRIPTION), format!("{description:#}\n"))?;
    fs::write(into.join("model.safetensors"), export::weights(shape, parameters)?)?;
    if let Some(schema) = schema {
        let reading = Reading { dialect: Dialect::Rules5, ..Reading::default() };
        let layers = export::layers(shape, parameters);
        fs::write(into.join(ONNX), onnx(schema, &reading, &layers, None, &[("digest", digest)]))?;
    }
    Ok(())
}
