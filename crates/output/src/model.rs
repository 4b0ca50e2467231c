//! A folder with one model: a complete one, an adapter or a tabular model.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::destination::{hash, list};
use crate::{Destination, Inputs, OutputFolder};

const CARD: &str = "README.md";

/// Whether a file of this name holds a model or an adapter, as Driftless, `transformers` and PEFT save them.
fn is_weights(name: &str) -> bool {
    let name = name.strip_suffix(".index.json").unwrap_or(name);
    let Some((stem, extension)) = name.rsplit_once('.') else { return false };
    let stem = stem.split_once("-0").filter(|_| stem.contains("-of-")).map_or(stem, |(stem, _)| stem);
    matches!(
        (stem, extension),
        ("model", "safetensors" | "onnx" | "json")
            | ("pytorch_model", "bin")
            | ("adapter_model", "safetensors" | "bin")
            | ("adapter_config", "json")
    )
}

/// Whether `transformers` or llama.cpp reads a file of this name together with the weights.
fn is_setting(name: &str) -> bool {
    const NAMES: &str = "config.json generation_config.json tokenizer.json tokenizer_config.json special_tokens_map.json \
        added_tokens.json tekken.json spiece.model sentencepiece.bpe.model vocab.json vocab.txt merges.txt \
        chat_template.jinja chat_template.json";
    NAMES.split(' ').any(|known| known == name)
        || name.starts_with("tokenizer.model")
        || name.starts_with("additional_chat_templates/")
        || (name.ends_with("processor_config.json") && !name.contains('/'))
}

/// Whether a file of this name is a part of a model.
#[must_use]
pub fn is_model_file(name: &str) -> bool {
    is_weights(name) || is_setting(name)
}

/// An [`OutputFolder`] that never ends up with parts of two models.
#[derive(Debug)]
pub struct ModelFolder {
    folder: OutputFolder,
    inputs: Inputs,
}

impl ModelFolder {
    /// Prepares to write to the folder at `path`, which need not exist.
    ///
    /// # Errors
    /// It has weights that are one of `inputs` or that Driftless has not written, or it cannot be written.
    pub fn new(path: &Path, inputs: Inputs) -> io::Result<ModelFolder> {
        let destination = open(path)?;
        destination.check(&inputs, is_weights)?;
        Ok(ModelFolder { folder: OutputFolder::at(destination)?, inputs })
    }

    /// Where to write the files.
    #[must_use]
    pub fn staging(&self) -> &Path {
        self.folder.staging()
    }

    /// Moves the files into place. A model card or a licence that is the user's stays; those that differ from the new ones are
    /// returned.
    ///
    /// # Errors
    /// As [`OutputFolder::commit`].
    pub fn commit(self) -> io::Result<Vec<PathBuf>> {
        let (written, destination) = (list(self.staging())?, &self.folder.destination);
        let mut kept = Vec::new();
        for name in written.intersection(&destination.foreign).filter(|name| !is_model_file(name)) {
            let (new, old) = (self.staging().join(name), destination.path.join(name));
            if hash(&old).ok() != Some(hash(&new)?) {
                kept.push(old);
            }
            fs::remove_file(new)?;
        }
        // Bare weights are meant to be completed by the user's settings.
        let is_complete = written.iter().any(|name| is_setting(name) || name == "adapter_config.json");
        self.folder.commit(&self.inputs, |name| is_complete && is_setting(name)).map(|()| kept)
    }
}

/// Releases without a record wrote a model card after all other files.
fn open(path: &Path) -> io::Result<Destination> {
    let modified = |name: &str| path.join(name).metadata().and_then(|file| file.modified()).ok();
    let card = if path.join(CARD).is_file() {
        fs::read_to_string(path.join(CARD)).unwrap_or_default()
    } else {
        String::new()
    };
    let is_ours = card.contains("`driftless export` writes this file")
        || (card.contains("Trained with Driftless") && path.join("model.onnx").exists());
    let exported = modified(CARD).filter(|_| is_ours);
    let is_own = |name: &str| {
        (name == CARD || is_model_file(name)) && exported.is_some() && modified(name) <= exported
    };
    Ok(Destination::open(path)?.with_earlier(is_own))
}
