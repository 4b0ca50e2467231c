//! The companion files that are copied unread: other forms of the vocabulary, and the model's licence.
//!
//! Every peer receives them, and a model's folder may hold anything, so only files with well-known names are taken.
//! `python/driftless/_companions.py` has the same rule.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use flate2::Compression;
use flate2::read::{ZlibDecoder, ZlibEncoder};
use serde_json::json;

use crate::huggingface::TOKENIZER;
use crate::huggingface::error::{HuggingFaceError, read_bytes};
use crate::huggingface::file::{put, remove};

/// What other programs, such as llama.cpp, read instead of `tokenizer.json`. The first have priority for the room.
const VOCABULARIES: [&str; 11] = [
    "added_tokens.json",
    "tokenizer.model",
    "tokenizer.model.v1",
    "tokenizer.model.v3",
    "tokenizer.model.v7",
    "spiece.model",
    "sentencepiece.bpe.model",
    "vocab.txt",
    "vocab.json",
    "merges.txt",
    "tekken.json",
];
const LICENCES: [&str; 7] =
    ["LICENSE", "LICENCE", "LICENSE-MODEL", "MODEL_LICENSE", "NOTICE", "USE_POLICY", "USAGE_POLICY"];
const MAX_FILE_BYTES: u64 = 32 << 20;
/// The room for all copies once they are encoded.
const MAX_ENCODED_BYTES: usize = 32 << 20;

/// Whether a file of this name holds a tokenizer's vocabulary in another form than `tokenizer.json`.
#[must_use]
pub fn is_vocabulary(name: &str) -> bool {
    VOCABULARIES.contains(&name)
}

/// Whether a file of this name holds the terms under which a model may be used and passed on.
#[must_use]
pub fn is_licence(name: &str) -> bool {
    licences().any(|licence| licence == name)
}

fn licences() -> impl Iterator<Item = String> {
    LICENCES.into_iter().flat_map(|stem| ["", ".txt", ".md"].map(|extension| format!("{stem}{extension}")))
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Copies {
    /// The files by name, as Base64 of zlib.
    encoded: BTreeMap<String, String>,
    /// The files that cannot be carried, each with the reason.
    pub left_out: BTreeMap<String, String>,
}

impl Copies {
    pub(super) fn of_folder(directory: &Path) -> Copies {
        let mut copies = Copies::default();
        licences().for_each(|name| copies.add(directory, &name));
        copies.replace_vocabularies(Some(directory));
        copies
    }

    /// Forgets the vocabularies, and takes those of `directory` instead.
    pub(super) fn replace_vocabularies(&mut self, directory: Option<&Path>) {
        self.encoded.retain(|name, _| !is_vocabulary(name));
        self.left_out.retain(|name, _| !is_vocabulary(name));
        if let Some(directory) = directory {
            VOCABULARIES.iter().for_each(|name| self.add(directory, name));
        }
    }

    pub(super) fn add_tokenizer(&mut self, path: &Path) {
        // Without it, exports get the adapted one, which `transformers` loads alike.
        self.add_file(path.into(), TOKENIZER);
        self.left_out.remove(TOKENIZER);
    }

    fn add(&mut self, directory: &Path, name: &str) {
        self.add_file(directory.join(name), name);
    }

    fn add_file(&mut self, path: PathBuf, name: &str) {
        if path.is_file() {
            let used: usize = self.encoded.values().map(String::len).sum();
            match encode(&path, MAX_ENCODED_BYTES.saturating_sub(used)) {
                Ok(text) => self.encoded.insert(name.into(), text),
                Err(reason) => self.left_out.insert(name.into(), reason),
            };
        }
    }

    pub(super) fn save(&self, path: &Path) -> Result<(), HuggingFaceError> {
        match self.encoded.is_empty() {
            true => remove(path),
            false => put(path, |path| fs::write(path, json!(self.encoded).to_string())),
        }
    }

    pub(super) fn load(path: &Path) -> Result<Copies, HuggingFaceError> {
        let wrong = |reason: String| HuggingFaceError::Config { path: path.into(), reason };
        let bytes = read_bytes(path, 2 * MAX_ENCODED_BYTES as u64)?;
        let encoded = serde_json::from_slice(&bytes).map_err(|error| wrong(error.to_string()))?;
        Ok(Copies { encoded, ..Copies::default() })
    }

    /// Writes the copies with known names, whatever else a creator has sent. It removes stale vocabularies, and keeps a
    /// licence that is already there.
    pub(super) fn write(&self, directory: &Path) -> Result<(), HuggingFaceError> {
        let absent = licences().filter(|name| !directory.join(name).exists());
        for name in VOCABULARIES.into_iter().chain([TOKENIZER]).map(String::from).chain(absent) {
            let path = directory.join(&name);
            match self.encoded.get(&name) {
                Some(text) => put(&path, |path| fs::write(path, decode(text)?))?,
                None if is_vocabulary(&name) => remove(&path)?,
                None => {}
            }
        }
        Ok(())
    }
}

/// Whether this is a link to some other file, which may be private. The Hub's cache consists of links into `blobs`.
pub(super) fn is_foreign_link(path: &Path) -> bool {
    path.is_symlink()
        && !fs::canonicalize(path).is_ok_and(|target| {
            target.file_name() == path.file_name() || target.iter().any(|part| part == "blobs")
        })
}

fn encode(path: &Path, room: usize) -> Result<String, String> {
    if is_foreign_link(path) {
        return Err("it is a link to a file with another name".into());
    }
    let bytes = read_bytes(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let mut compressed = Vec::new();
    let mut encoder = ZlibEncoder::new(bytes.as_slice(), Compression::default());
    encoder.read_to_end(&mut compressed).map_err(|error| error.to_string())?;
    let text = BASE64.encode(&compressed);
    if text.len() <= room { Ok(text) } else { Err("it is too large".into()) }
}

fn decode(text: &str) -> io::Result<Vec<u8>> {
    let compressed = BASE64.decode(text.as_bytes()).map_err(io::Error::other)?;
    let mut bytes = Vec::new();
    ZlibDecoder::new(compressed.as_slice()).take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("the session's copy of this file is too large"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_are_written_whatever_the_creator_sent() {
        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().join("out");
        fs::create_dir(&out).unwrap();
        fs::write(out.join("vocab.json"), "stale").unwrap();
        // Python's `base64.b64encode(zlib.compress(b"abc"))`.
        let abc = "eJxLTEoGAAJNASc=";
        let sent = json!({ "tokenizer.model": abc, "../LICENSE": abc, "modeling.py": abc });
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, sent.to_string()).unwrap();
        Copies::load(file.path()).unwrap().write(&out).unwrap();
        assert_eq!(fs::read(out.join("tokenizer.model")).unwrap(), b"abc");
        assert_eq!([folder.path(), out.as_path()].map(|one| fs::read_dir(one).unwrap().count()), [1, 1]);
    }

    #[test]
    fn another_tokenizer_keeps_only_the_licence_and_a_huge_file_is_reported() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["LICENSE.txt", "tokenizer.model"] {
            fs::write(folder.path().join(name), name).unwrap();
        }
        fs::File::create(folder.path().join("tekken.json")).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();
        let mut copies = Copies::of_folder(folder.path());
        assert!(copies.encoded.keys().eq(["LICENSE.txt", "tokenizer.model"]));
        assert!(copies.left_out.keys().eq(["tekken.json"]));
        copies.replace_vocabularies(None);
        assert!(copies.encoded.keys().eq(["LICENSE.txt"]) && copies.left_out.is_empty());
    }
}
