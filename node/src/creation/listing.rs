//! Builds the data section of a manifest: file names, lengths, hashes and the sample count.

use std::path::{Path, PathBuf};

use driftless_compute::{Corpus, Tokenizer};
use driftless_protocol::agreed::manifest::{Data, DataFile};
use driftless_protocol::model::Model;

use super::config::TermsError;
use driftless_runtime::engine::shape_of;

/// The data section for these text files or tables.
pub(crate) fn list_data(
    paths: &[PathBuf],
    tokenizer: Option<&Path>,
    model: &Model,
    seed: [u8; 32],
) -> Result<Data, TermsError> {
    let tokenizer = tokenizer.map(Tokenizer::load).transpose()?;
    list_data_as(paths, tokenizer.as_ref(), model, seed)
}

/// The same with a tokenizer that is read already.
pub(crate) fn list_data_as(
    paths: &[PathBuf],
    tokenizer: Option<&Tokenizer>,
    model: &Model,
    seed: [u8; 32],
) -> Result<Data, TermsError> {
    if paths.is_empty() {
        return Err(TermsError::NoData);
    }
    let samples = match tokenizer {
        None => {
            let shape = shape_of(model);
            let data = driftless_compute::Data::open(paths, &shape, seed)?;
            data.check(&shape)?;
            data.samples()
        }
        Some(tokenizer) => {
            let cache = std::env::temp_dir().join(format!("driftless-tokens-{}", std::process::id()));
            let counted = count_tokenised(paths, tokenizer, &cache, model, seed);
            // Only a cache: the session makes its own.
            let _ = std::fs::remove_dir_all(&cache);
            counted?
        }
    };
    Ok(Data::Public { files: list_files(paths)?, samples_per_epoch: samples })
}

/// Lists files for a manifest, renaming those that share a name.
pub(crate) fn list_files(paths: &[PathBuf]) -> Result<Vec<DataFile>, TermsError> {
    let mut files: Vec<DataFile> = Vec::new();
    for path in paths {
        let file = list_file(path)?;
        let (stem, extension) = match file.name.rsplit_once('.') {
            Some((stem, extension)) if !stem.is_empty() => (stem, format!(".{extension}")),
            _ => (file.name.as_str(), String::new()),
        };
        let others = (2..).map(|number| format!("{stem} ({number}){extension}"));
        let names = std::iter::once(file.name.clone()).chain(others);
        let name = names.into_iter().find(|name| files.iter().all(|known| known.name != *name));
        files.push(DataFile { name: name.unwrap_or_default(), ..file });
    }
    Ok(files)
}

fn count_tokenised(
    paths: &[PathBuf],
    tokenizer: &Tokenizer,
    cache: &Path,
    model: &Model,
    seed: [u8; 32],
) -> Result<u64, TermsError> {
    std::fs::create_dir_all(cache).map_err(|source| TermsError::Read { path: cache.to_owned(), source })?;
    check_vocabulary(tokenizer, model)?;
    Ok(Corpus::tokenised(paths, tokenizer, cache, model.context() as usize, seed)?.samples())
}

/// Checks that the model has a row for every token.
pub(crate) fn check_vocabulary(tokenizer: &Tokenizer, model: &Model) -> Result<(), TermsError> {
    let (tokens, vocabulary) = (tokenizer.vocabulary(), model.vocabulary().unwrap_or(0) as usize);
    match tokens > vocabulary {
        true => Err(TermsError::Tokenizer { path: tokenizer.path().to_owned(), tokens, vocabulary }),
        false => Ok(()),
    }
}

/// A file as a manifest lists it.
pub(crate) fn list_file(path: &Path) -> Result<DataFile, TermsError> {
    let name = path.file_name().and_then(|name| name.to_str());
    let name = name.ok_or_else(|| TermsError::FileName(path.to_owned()))?;
    let failed = |source| TermsError::Read { path: path.to_owned(), source };
    let file = std::fs::File::open(path).map_err(failed)?;
    let length = file.metadata().map_err(failed)?.len();
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file).map_err(failed)?;
    Ok(DataFile { name: name.to_owned(), length, root: hasher.finalize().into() })
}
