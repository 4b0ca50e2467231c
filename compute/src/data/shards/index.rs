//! The file that lists a dataset's shards, and the order in which they are visited.
//!
//! The layout is little-endian: 16 magic bytes; the context length, the training samples, those of a full shard and the
//! validation samples, as u64; each shard's BLAKE3 hash and its length as u64; and the validation samples, encoded like a
//! shard.

use super::invalid;
use crate::data::DataError;
use crate::data::corpus::MAX_CONTEXT;
use crate::data::order::Epoch;
use crate::data::text::Text;
use std::io::Read;
use std::path::{Path, PathBuf};

const MAGIC: [u8; 16] = *b"\0driftless idx 1";
/// The most tokens in a shard.
pub(super) const MAX_TOKENS: u64 = 1 << 21;

/// Whether this is an index of shards.
#[must_use]
pub fn is_index(path: &Path) -> bool {
    let mut start = [0; MAGIC.len()];
    path.is_file()
        && std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == MAGIC
}

/// An entry of an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// BLAKE3 of its bytes.
    pub root: [u8; 32],
    /// The number of its bytes.
    pub length: u64,
}

/// The list of a dataset's shards.
#[derive(Debug)]
pub struct Index {
    pub(super) context: usize,
    pub(super) samples: u64,
    /// The samples of every shard but the last.
    pub(super) samples_each: u64,
    pub(super) shards: Vec<Shard>,
    pub(super) validation_samples: u64,
    pub(super) validation: Vec<u8>,
    pub(super) folder: PathBuf,
}

/// The folder of the shards that the index at this path lists.
pub(super) fn folder_for(path: &Path) -> PathBuf {
    path.ancestors().nth(2).unwrap_or(Path::new("")).join("shards")
}

impl Index {
    /// Reads an index, which may come from an untrusted peer.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn open(path: &Path) -> Result<Index, DataError> {
        let index = Index::parse(&Text::open(path)?, folder_for(path));
        index.ok_or_else(|| invalid(path, "this is not a valid index of a dataset's shards"))
    }

    fn parse(bytes: &[u8], folder: PathBuf) -> Option<Index> {
        let (numbers, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk::<32>()?;
        let [context, samples, samples_each, validation_samples] =
            std::array::from_fn(|at| u64::from_le_bytes(numbers.as_chunks().0[at]));
        let context = usize::try_from(context).ok().filter(|context| (1..=MAX_CONTEXT).contains(context))?;
        let is_bounded = |samples: &u64| (1..=MAX_TOKENS / (context as u64 + 1)).contains(samples);
        if samples == 0 || ![samples_each, validation_samples.max(1)].iter().all(is_bounded) {
            return None;
        }
        let listed = usize::try_from(samples.div_ceil(samples_each)).ok()?.checked_mul(40)?;
        let (entries, validation) = rest.split_at_checked(listed)?;
        let shard = |entry: &[u8]| {
            Some(Shard { root: *entry.first_chunk()?, length: u64::from_le_bytes(*entry.last_chunk()?) })
        };
        let (shards, validation) =
            (entries.chunks(40).map(shard).collect::<Option<_>>()?, validation.to_vec());
        let index = Index { context, samples, samples_each, shards, validation_samples, validation, folder };
        let holds =
            |length, samples| [1, 2, 4].map(|width| width * samples * (context as u64 + 1)).contains(&length);
        let is_valid = holds(index.validation.len() as u64, validation_samples)
            && index
                .shards
                .iter()
                .enumerate()
                .all(|(number, shard)| holds(shard.length, index.samples_in(number)));
        is_valid.then_some(index)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let numbers = [self.context as u64, self.samples, self.samples_each, self.validation_samples];
        let mut bytes = [&MAGIC[..], &numbers.map(u64::to_le_bytes).concat()].concat();
        for shard in &self.shards {
            bytes.extend(shard.root.into_iter().chain(shard.length.to_le_bytes()));
        }
        bytes.extend(&self.validation);
        bytes
    }

    /// The shards, by their numbers.
    #[must_use]
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// The number of samples in a full shard.
    #[must_use]
    pub fn samples_each(&self) -> u64 {
        self.samples_each
    }

    /// The folder of the shards.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Where a shard is, or would be.
    #[must_use]
    pub fn path_of(&self, number: usize) -> PathBuf {
        self.folder.join(blake3::Hash::from(self.shards[number].root).to_hex().as_str())
    }

    /// The numbers of the shards that are not in the folder.
    pub fn missing(&self) -> impl Iterator<Item = usize> {
        (0..self.shards.len()).filter(|number| !self.path_of(*number).is_file())
    }

    pub(super) fn samples_in(&self, number: usize) -> u64 {
        self.samples_each.min(self.samples - number as u64 * self.samples_each)
    }

    /// The numbers of the shards that these positions of the order lie in, by their first use.
    #[must_use]
    pub fn shards_at(&self, seed: [u8; 32], positions: &[u64]) -> Vec<usize> {
        let mut visits: Vec<_> = positions.iter().map(|position| self.visit_at(*position)).collect();
        visits.dedup();
        let mut numbers = Vec::new();
        for number in visits.into_iter().map(|visit| self.visited(seed, visit)) {
            if !numbers.contains(&number) {
                numbers.push(number);
            }
        }
        numbers
    }

    /// The stored sample at a position of the order, which counts through all epochs.
    pub(super) fn sample_at(&self, seed: [u8; 32], position: u64) -> u64 {
        let visit @ (epoch, _) = self.visit_at(position);
        let number = self.visited(seed, visit);
        let own = blake3::keyed_hash(&seed, &(number as u64).to_le_bytes());
        let within = Epoch::new(own.into(), epoch, self.samples_in(number), 1);
        number as u64 * self.samples_each + within.sample(position % self.samples % self.samples_each)
    }

    /// A position's epoch, and how many shards that has visited before.
    fn visit_at(&self, position: u64) -> (u64, u64) {
        (position / self.samples, position % self.samples / self.samples_each)
    }

    fn visited(&self, seed: [u8; 32], (epoch, before): (u64, u64)) -> usize {
        let full = self.samples / self.samples_each;
        (if before < full { Epoch::new(seed, epoch, full, 1).sample(before) } else { before }) as usize
    }
}
