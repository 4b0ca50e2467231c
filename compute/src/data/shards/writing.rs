//! Writes a dataset as shards. The result depends only on its samples, so anyone who has the dataset can repeat it.

use super::encode;
use super::index::{Index, MAX_TOKENS, Shard, folder_for};
use crate::data::order::Epoch;
use crate::data::text::io_error;
use crate::data::{Corpus, DataError};
use rayon::prelude::*;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The least tokens of a full shard. A lease of a real model covers several such shards.
const MIN_TOKENS: u64 = 1 << 17;
/// Shards grow to keep their number below this, and so the index below 3 MB.
const SHARDS: u64 = 1 << 16;
/// A shard is made of runs of about this many tokens from all over the dataset, so that a batch from one shard is mixed.
const RUN_TOKENS: u64 = 512;
/// Runs that are read before their pages are released. The system maps many pages around each.
const RUNS_AT_ONCE: u64 = 64;
/// The most tokens of the validation samples, which every peer downloads.
const VALIDATION_TOKENS: u64 = 1 << 18;

/// Writes the shards of a corpus on all cores, and then their index at `path`. The validation samples are an evenly spaced
/// subset of the corpus's. `progress` gets the numbers of written and of all shards.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn write(corpus: &Corpus, path: &Path, progress: impl Fn(usize, usize) + Sync) -> Result<(), DataError> {
    let (samples, width) = (corpus.samples(), corpus.context() as u64 + 1);
    let held_out = corpus.validation_windows();
    let mut index = Index {
        context: corpus.context(),
        samples,
        samples_each: (samples * width / SHARDS).clamp(MIN_TOKENS, MAX_TOKENS) / width,
        shards: Vec::new(),
        validation_samples: held_out.min(VALIDATION_TOKENS / width),
        validation: Vec::new(),
        folder: folder_for(path),
    };
    for folder in path.parent().into_iter().chain([index.folder.as_path()]) {
        fs::create_dir_all(folder).map_err(|error| io_error(folder, error))?;
    }
    let run = (RUN_TOKENS / width).max(1);
    let (runs, written) = (samples / run, AtomicUsize::new(0));
    let (order, count) = (Epoch::new([0; 32], 0, runs, 1), samples.div_ceil(index.samples_each) as usize);
    let shard = |number: usize| {
        let bytes = gather(corpus, index.samples_in(number), run * RUNS_AT_ONCE, |at, into| {
            let at = number as u64 * index.samples_each + at;
            let sample = if at / run < runs { order.sample(at / run) * run + at % run } else { at };
            corpus.fill_stored(sample, 0, into);
        });
        let root = blake3::hash(&bytes);
        put(&index.folder.join(root.to_hex().as_str()), &bytes)?;
        progress(written.fetch_add(1, Ordering::Relaxed) + 1, count);
        Ok(Shard { root: root.into(), length: bytes.len() as u64 })
    };
    index.shards = (0..count).into_par_iter().map(shard).collect::<Result<_, DataError>>()?;
    index.validation = gather(corpus, index.validation_samples, RUNS_AT_ONCE, |at, into| {
        corpus.fill_validation(at * held_out / index.validation_samples, into);
    });
    put(path, &index.to_bytes())
}

/// Encodes the `count` samples that `fill` gives, and releases the corpus's pages after every `at_once` of them.
fn gather(corpus: &Corpus, count: u64, at_once: u64, fill: impl Fn(u64, &mut [u32])) -> Vec<u8> {
    let mut tokens = vec![0; count as usize * (corpus.context() + 1)];
    for (at, into) in (0..).zip(tokens.chunks_exact_mut(corpus.context() + 1)) {
        fill(at, into);
        if (at + 1) % at_once == 0 {
            corpus.release();
        }
    }
    encode(&tokens)
}

/// Writes a file durably, since a session links to it.
fn put(path: &Path, bytes: &[u8]) -> Result<(), DataError> {
    let written =
        File::create(path).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written.map_err(|error| io_error(path, error))
}
