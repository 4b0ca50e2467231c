//! What training from scratch and fine-tuning have in common.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use tempfile::NamedTempFile;

use super::distributed::Planned;
use super::single::Offsets;
use crate::random::Random;
use crate::scenario::Scenario;
use crate::setup::Setup;

/// The kilobits per second up and down at a real speed.
pub(super) const HOME_KILOBITS: [f64; 2] = [20_000.0, 100_000.0];
/// The text is sampled in blocks of this many bytes.
const BLOCK: u64 = 4096;

/// A model and a text, on which several peers are compared with one machine.
pub(super) trait Task: Sync {
    /// The tokens on which the peers train.
    fn tokens(&self) -> u64;

    /// The speedup that so many peers must reach.
    fn goals(&self) -> &'static [(usize, f64)];

    /// The most windows in a validation.
    fn validation_windows(&self) -> Option<u64>;

    /// The first settings that one machine tries, and the indices of those that are tuned.
    fn search(&self) -> (Offsets, Range<usize>);

    /// One machine that trains with these settings for the time of this many tokens.
    fn alone(&self, tokens: u64, offsets: Offsets, seed: u64) -> Result<Setup, String>;

    /// A distributed run with the `values` of `--set`. In fine-tuning, it gets the learning rate of one machine's `tuned` settings.
    fn distributed(
        &self,
        peers: usize,
        tuned: Offsets,
        values: &[String],
        seed: u64,
    ) -> Result<Planned, String>;
}

/// The speeds of unequal members as shares of the fastest one's, the creator's first. It is empty if all are equal.
#[derive(Debug, Clone)]
pub(super) struct Members(Vec<f64>);

impl Members {
    pub(super) fn new(speeds: &[f64]) -> Members {
        let fastest = speeds.iter().copied().fold(0.0, f64::max);
        Members(speeds.iter().map(|speed| speed / fastest).collect())
    }

    pub(super) fn are_equal(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn mean_speed(&self) -> f64 {
        if self.are_equal() { 1.0 } else { self.0.iter().sum::<f64>() / self.0.len() as f64 }
    }

    /// The number and the speed of each group of this many `peers`. The creator is the first group.
    pub(super) fn groups(&self, peers: usize) -> Vec<(usize, f64)> {
        if self.are_equal() {
            vec![(1, 1.0), (peers - 1, 1.0)]
        } else {
            self.0.iter().map(|speed| (1, *speed)).collect()
        }
    }
}

impl fmt::Display for Members {
    /// Writes a comma and the speeds, unless they are equal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.are_equal() { Ok(()) } else { write!(f, ", speeds {:?}", self.0) }
    }
}

/// A text in TOML with these values of `--set`.
pub(super) fn with_values<'a>(
    text: String,
    mut values: impl Iterator<Item = &'a str>,
) -> Result<String, String> {
    values.try_fold(text, |text, value| {
        let (field, value) = value.split_once('=').ok_or("--set takes FIELD=VALUE")?;
        Scenario::vary(&text, field, value).map_err(|error| error.to_string())
    })
}

/// Copies random blocks of a file, about this many bytes in all.
pub(super) fn sample(path: &Path, bytes: u64) -> io::Result<NamedTempFile> {
    let mut file = File::open(path)?;
    let (blocks, wanted) = (file.metadata()?.len() / BLOCK, bytes.div_ceil(BLOCK));
    if blocks < wanted {
        return Err(io::Error::other(format!(
            "this model needs a text of at least {} bytes",
            wanted * BLOCK
        )));
    }
    let (mut sample, mut block) = (tempfile::Builder::new().suffix(".txt").tempfile()?, [0; BLOCK as usize]);
    for place in Random::new(0, "blocks of the text").order(wanted as usize) {
        file.seek(SeekFrom::Start(place as u64 * blocks / wanted * BLOCK))?;
        file.read_exact(&mut block)?;
        // A block may begin inside a character.
        sample.write_all(String::from_utf8_lossy(&block).replace('\u{fffd}', " ").as_bytes())?;
    }
    Ok(sample)
}
