//! Loads a session's dataset for the trainer.

use std::path::{Path, PathBuf};

use driftless_compute::{Corpus, Data, DataError};
use driftless_datasets::preparation::load_tokenizer;
use driftless_engine_config::shape_of;
use driftless_protocol::agreed::charter::Charter;

use super::table::TableReader;
use crate::store::SessionFolder;

/// Opens the dataset that a session trains on, with the settings and the token cache of its folder.
pub fn data_in(
    folder: &SessionFolder,
    charter: &Charter,
    files: &[PathBuf],
    tokenizer: Option<&Path>,
) -> Result<Data, DataError> {
    let shape = shape_of(&charter.manifest.model);
    let seed = charter.manifest.seed;
    if let Some(reader) = TableReader::of(&charter.manifest, folder)? {
        return reader.open(files);
    }
    match (tokenizer, shape.text()) {
        (Some(path), Some(text)) => {
            let is_pretrained = charter.manifest.origin.companions().is_some();
            let tokenizer = load_tokenizer(path, is_pretrained, |text| tracing::info!("{text}"))?;
            Ok(Corpus::tokenised(files, &tokenizer, &folder.path().join("tokens"), text.context, seed)?
                .into())
        }
        _ => Data::open(files, &shape, seed),
    }
}
