//! Stores a large dataset as shards of ready samples, so that a peer needs only those that it trains on.
//!
//! A shard is a file that is named by its BLAKE3 hash. It holds samples of T + 1 little-endian tokens, each in 1, 2 or 4
//! bytes. An [`Index`] lists the shards, and holds the validation samples. The shards are in the folder `shards` beside
//! the index's folder.
//!
//! Each epoch visits the full shards in a new random order, and then the last one if it is shorter. It visits the samples
//! of a shard in a new random order too. So consecutive positions, which is what leases are made of, lie in few shards.

mod index;
#[cfg(test)]
mod tests;
mod writing;

pub use index::{Index, Shard, is_index};
pub use writing::write;

use super::DataError;
use super::text::io_error;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The samples of an index.
#[derive(Debug)]
pub(super) struct Sharded {
    index: Index,
    path: PathBuf,
    /// The shards in use, by their numbers.
    loaded: Mutex<BTreeMap<usize, Vec<u8>>>,
}

impl Sharded {
    pub(super) fn open(path: &Path, context: usize) -> Result<Sharded, DataError> {
        let index = Index::open(path)?;
        if index.context != context {
            let reason = format!("its samples have a context length of {}, not {context}", index.context);
            return Err(invalid(path, &reason));
        }
        Ok(Sharded { index, path: path.into(), loaded: Mutex::default() })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The numbers of training and of validation samples.
    pub(super) fn counts(&self) -> [u64; 2] {
        [self.index.samples, self.index.validation_samples]
    }

    pub(super) fn sample_at(&self, seed: [u8; 32], position: u64) -> u64 {
        self.index.sample_at(seed, position)
    }

    /// Keeps exactly the shards of these positions in memory.
    pub(super) fn load(&self, seed: [u8; 32], positions: &[u64]) -> Result<(), DataError> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *loaded);
        for number in self.index.shards_at(seed, positions) {
            loaded.insert(number, before.remove(&number).map_or_else(|| self.read(number), Ok)?);
        }
        Ok(())
    }

    fn read(&self, number: usize) -> Result<Vec<u8>, DataError> {
        let (shard, path) = (self.index.shards()[number], self.index.path_of(number));
        let bytes = std::fs::read(&path).map_err(|error| io_error(&path, error))?;
        match bytes.len() as u64 == shard.length && blake3::hash(&bytes) == shard.root {
            true => Ok(bytes),
            false => Err(invalid(&path, "this shard of the dataset is damaged")),
        }
    }

    /// # Panics
    /// If the sample's shard is not loaded and cannot be read.
    pub(super) fn fill(&self, sample: u64, into: &mut [u32]) {
        let number = (sample / self.index.samples_each) as usize;
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if !loaded.contains_key(&number) {
            *loaded = [(number, self.read(number).unwrap_or_else(|error| panic!("{error}")))].into();
        }
        decode(&loaded[&number], self.index.samples_in(number), sample % self.index.samples_each, into);
    }

    pub(super) fn fill_validation(&self, sample: u64, into: &mut [u32]) {
        decode(&self.index.validation, self.index.validation_samples, sample, into);
    }
}

fn invalid(path: &Path, reason: &str) -> DataError {
    DataError::Other(format!("{}: {reason}", path.display()).into())
}

/// Stores tokens in as few bytes as the largest of them needs.
fn encode(tokens: &[u32]) -> Vec<u8> {
    let width = match tokens.iter().max() {
        Some(0x1_0000..) => 4,
        Some(0x100..) => 2,
        _ => 1,
    };
    tokens.iter().flat_map(|token| token.to_le_bytes().into_iter().take(width)).collect()
}

/// Copies one of `count` encoded samples.
fn decode(bytes: &[u8], count: u64, sample: u64, into: &mut [u32]) {
    let length = bytes.len() / count as usize;
    let tokens = bytes[sample as usize * length..][..length].chunks_exact(length / into.len());
    for (into, token) in into.iter_mut().zip(tokens) {
        *into = token.iter().rev().fold(0, |high, byte| high << 8 | u32::from(*byte));
    }
}
