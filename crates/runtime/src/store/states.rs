//! Stores earlier certified states for the user: `best-state`, a few others as `NNNNNNNN.state`, and those that may become the result
//! of a private table as `NNNNNNNN.validated`.
//!
//! Each file has a line of JSON, the control page, the pages and, if it was at hand, the certified block. The session itself never
//! reads them, so they may be deleted.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{CertifiedBlock, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::{PAGE_BYTES, Page, State};
use driftless_protocol::basics::wire;
use driftless_protocol::session::event::Snapshot;
use serde::{Deserialize, Serialize};

use super::disk::{NewFile, numbered, numbered_path};
use super::validation::{Metrics, Reports};
use super::{SessionFolder, StoreError, StoreReader, plain};

const BEST: &str = "best-state";
const SUFFIX: &str = "state";
const VALIDATED: &str = "validated";
/// The most validated states that are kept. A schedule has half as many.
const MOST_VALIDATED: usize = 64;
/// An older state is first written under this name, so that interrupted writes do not pile up.
const NEWEST: &str = "new-state";

#[derive(Serialize, Deserialize)]
struct Header {
    digest: Hash,
    control_bytes: usize,
    pages: Vec<Hash>,
    /// Why it is the best state, or was until it was displaced.
    reports: Reports,
}

impl Header {
    fn write(&self, file: &mut NewFile<'_>) -> Result<(), StoreError> {
        file.put((serde_json::to_string(self).unwrap_or_default() + "\n").as_bytes())
    }

    /// The header of a file, and the rest of it.
    fn read(path: &Path) -> io::Result<(Header, BufReader<File>)> {
        let (mut file, mut line) = (BufReader::new(plain::open(path)?), String::new());
        file.by_ref().take(wire::HARD_LIMIT as u64).read_line(&mut line)?;
        Ok((serde_json::from_str(&line)?, file))
    }
}

/// The next bytes of a file, or fewer at its end.
fn next_bytes(file: &mut impl Read, most: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(most as u64).read_to_end(&mut bytes).map(|_| bytes)
}

fn older_path(folder: &SessionFolder, height: Height) -> PathBuf {
    numbered_path(folder.path(), height, SUFFIX)
}

/// The metrics of the best state. A damaged one has none, and is replaced by the next.
pub fn best_reports(folder: &SessionFolder) -> Reports {
    Header::read(&folder.path().join(BEST)).map(|(header, _)| header.reports).unwrap_or_default()
}

/// Their mean, which includes its height.
pub fn best(folder: &SessionFolder) -> Option<Metrics> {
    Metrics::mean(best_reports(folder).values())
}

/// The heights of the other states, ascending.
pub fn older(folder: &SessionFolder) -> Vec<Height> {
    numbered(folder.path(), SUFFIX).into_iter().flatten().map(|(height, _)| height).collect()
}

/// The heights of the validated states, ascending.
pub fn validated(folder: &SessionFolder) -> Vec<Height> {
    numbered(folder.path(), VALIDATED).into_iter().flatten().map(|(height, _)| height).collect()
}

/// The metrics of an older state that was once the best: the one with the most sites, and then the lowest loss.
pub fn displaced(folder: &SessionFolder) -> Option<Reports> {
    let headers =
        older(folder).into_iter().filter_map(|height| Header::read(&older_path(folder, height)).ok());
    let measured = headers
        .filter_map(|(header, _)| Some((Metrics::mean(header.reports.values())?.loss, header.reports)));
    measured
        .min_by(|one, other| other.1.len().cmp(&one.1.len()).then(one.0.total_cmp(&other.0)))
        .map(|(_, reports)| reports)
}

/// The best state, if there is one yet.
fn read_best(folder: &SessionFolder, charter: &Charter) -> Result<Option<Snapshot>, StoreError> {
    read_file(&folder.path().join(BEST), charter)
}

/// The state of this height, if it is kept.
pub fn read(
    folder: &SessionFolder,
    charter: &Charter,
    height: Height,
) -> Result<Option<Snapshot>, StoreError> {
    let found = match read_file(&older_path(folder, height), charter)? {
        None if best(folder).is_some_and(|best| best.height == height) => read_best(folder, charter)?,
        None => read_file(&numbered_path(folder.path(), height, VALIDATED), charter)?,
        found => found,
    };
    Ok(found.filter(|found| found.state.control.height == height))
}

fn read_file(path: &Path, charter: &Charter) -> Result<Option<Snapshot>, StoreError> {
    let read = || -> io::Result<Snapshot> {
        let (header, mut file) = Header::read(path)?;
        let control = ControlPage::from_bytes(&next_bytes(&mut file, header.control_bytes)?)
            .map_err(io::Error::other)?;
        let page = |root, values: usize| {
            Page::from_bytes(root, &next_bytes(&mut file, 4 * values).unwrap_or_default(), values)
        };
        let state =
            State::assemble(control, &charter.shape(), &header.pages, page).map_err(io::Error::other)?;
        let block: Option<CertifiedBlock> =
            wire::decode("block", &next_bytes(&mut file, wire::HARD_LIMIT)?, wire::HARD_LIMIT).ok();
        match state.digest() == block.as_ref().map_or(header.digest, |block| block.block.digest) {
            true => Ok(Snapshot { block, state }),
            false => Err(io::Error::other("its state does not have the certified digest")),
        }
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| StoreError::io(path, error)),
    }
}

/// Writes the states of an open store. That counts towards its disk usage.
#[derive(Clone)]
pub(crate) struct StateWriter {
    pub folder: SessionFolder,
    pub store: StoreReader,
}

impl StateWriter {
    pub(crate) fn keep_best(&self, state: &State, reports: Reports) -> Result<(), StoreError> {
        self.write(&self.folder.path().join(BEST), state, reports)
    }

    pub(crate) fn keep_older(&self, state: &State) -> Result<(), StoreError> {
        self.keep_as(SUFFIX, state)
    }

    /// Keeps a state that the sites validate. Once they have named the best, only that one stays.
    pub(crate) fn keep_validated(&self, state: &State) -> Result<(), StoreError> {
        let mut surplus = validated(&self.folder);
        match state.control.best_height() {
            Some(best) => surplus.retain(|height| *height != best),
            None => {
                self.keep_as(VALIDATED, state)?;
                surplus.truncate((surplus.len() + 1).saturating_sub(MOST_VALIDATED));
            }
        }
        surplus.into_iter().try_for_each(|height| {
            self.store.disk.remove(&numbered_path(self.folder.path(), height, VALIDATED))
        })
    }

    fn keep_as(&self, suffix: &str, state: &State) -> Result<(), StoreError> {
        let (new, path) = (
            self.folder.path().join(NEWEST),
            numbered_path(self.folder.path(), state.control.height, suffix),
        );
        self.write(&new, state, Reports::new())?;
        std::fs::rename(new, &path).map_err(|error| StoreError::io(&path, error))
    }

    pub(crate) fn remove_older(&self, height: Height) -> Result<(), StoreError> {
        self.store.disk.remove(&older_path(&self.folder, height))
    }

    /// Makes a copy of an older state the best one.
    pub(crate) fn promote(&self, height: Height, reports: Reports) -> Result<(), StoreError> {
        self.copy(&older_path(&self.folder, height), &self.folder.path().join(BEST), reports)
    }

    /// Makes a copy of the best state, if there is one, an older one.
    pub(crate) fn demote_best(&self) -> Result<(), StoreError> {
        let Some(best) = best(&self.folder) else { return Ok(()) };
        let (new, path) = (self.folder.path().join(NEWEST), older_path(&self.folder, best.height));
        self.copy(&self.folder.path().join(BEST), &new, best_reports(&self.folder))?;
        std::fs::rename(new, &path).map_err(|error| StoreError::io(&path, error))
    }

    fn copy(&self, from: &Path, to: &Path, reports: Reports) -> Result<(), StoreError> {
        let failed = |error| StoreError::io(from, error);
        let (header, mut rest) = Header::read(from).map_err(failed)?;
        self.store.disk.replace_by(to, |file| {
            Header { reports, ..header }.write(file)?;
            while let bytes @ [_, ..] = &next_bytes(&mut rest, PAGE_BYTES).map_err(failed)?[..] {
                file.put(bytes)?;
            }
            Ok(())
        })
    }

    fn write(&self, path: &Path, state: &State, reports: Reports) -> Result<(), StoreError> {
        let (digest, control, pages) =
            (state.digest(), state.control.to_bytes(), state.pages().map(Page::hash).collect());
        let blocks = self.store.read_blocks(state.control.height, 1, wire::HARD_LIMIT)?;
        self.store.disk.replace_by(path, |file| {
            Header { digest, control_bytes: control.len(), pages, reports }.write(file)?;
            file.put(&control)?;
            state.pages().try_for_each(|page| file.put(page.bytes()))?;
            blocks
                .iter()
                .filter(|block| block.block.digest == digest)
                .try_for_each(|block| file.put(&wire::encode(block)))
        })
    }
}
