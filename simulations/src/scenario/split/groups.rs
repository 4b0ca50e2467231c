//! Natural splits, in which all samples of one file, or with one value in a column, go to the same peer.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use driftless_compute::{Corpus, Table, shuffled_index};
use driftless_datasets::{Reading, Sheet, TableError, name_key};

/// The files or values that the samples belong to.
pub(super) struct Groups {
    /// In the order of their first appearance.
    pub names: Vec<String>,
    /// The index of each sample's group.
    pub of_samples: Vec<usize>,
}

impl Groups {
    /// One group for each file, given its number of samples.
    pub(super) fn of_files(
        files: impl IntoIterator<Item = (impl AsRef<Path>, u64)>,
        folder: &Path,
    ) -> Groups {
        let mut groups = Groups { names: Vec::new(), of_samples: Vec::new() };
        for (index, (file, samples)) in files.into_iter().enumerate() {
            let file = file.as_ref();
            groups.names.push(file.strip_prefix(folder).unwrap_or(file).display().to_string());
            groups.of_samples.extend(std::iter::repeat_n(index, samples as usize));
        }
        groups
    }

    /// One group for each value in a column. Values that differ only in letter case or spacing are the same.
    pub(super) fn of_column(files: &[PathBuf], column: &str) -> Result<Groups, String> {
        let (mut names, mut of_samples, mut indices) = (Vec::new(), Vec::new(), BTreeMap::new());
        for file in files {
            let (sheet, at) = open_at_column(file, column)?;
            let read = sheet.rows::<Box<dyn std::error::Error>>(&mut |line, cells| {
                let value = cells[at].to_text();
                if value.is_empty() {
                    let file = file.display();
                    let reason =
                        "is empty or marked as missing, so the row has no peer; give it another value";
                    return Err(format!("{file}, line {line}: {column:?} {reason}").into());
                }
                of_samples.push(*indices.entry(name_key(&value)).or_insert_with(|| {
                    names.push(value);
                    names.len() - 1
                }));
                Ok(())
            });
            read.map_err(|error| error.to_string())?;
        }
        Ok(Groups { names, of_samples })
    }

    /// Keeps the training rows of a table, in the order in which it stores them.
    pub(super) fn for_table(self, table: &Table) -> Result<Groups, String> {
        let rows = table.source_rows();
        if rows.len() != self.of_samples.len() {
            return Err("the table changed while it was read; run the scenario again".into());
        }
        let training = rows[..table.training_rows() as usize].iter();
        Ok(Groups { of_samples: training.map(|row| self.of_samples[*row]).collect(), names: self.names })
    }

    /// Puts the windows of a text into the order of its first epoch.
    pub(super) fn for_text(self, corpus: &Corpus, seed: [u8; 32]) -> Groups {
        let windows = (0..corpus.samples()).map(|position| shuffled_index(seed, corpus.samples(), position));
        Groups {
            of_samples: windows.map(|window| self.of_samples[window as usize]).collect(),
            names: self.names,
        }
    }

    /// Gives the groups to the peers in turn, and returns each peer's samples and the names of its groups. `kind` says what
    /// the groups are.
    pub(super) fn deal(&self, peers: usize, kind: &str) -> Result<Vec<(Vec<u64>, String)>, String> {
        let count = self.names.len();
        if count < peers {
            return Err(format!(
                "{peers} peers train, but the number of {kind} is only {count}; use that many peers"
            ));
        }
        let names =
            |peer| self.names.iter().skip(peer).step_by(peers).cloned().collect::<Vec<_>>().join("; ");
        let mut parts: Vec<_> = (0..peers).map(|peer| (Vec::new(), names(peer))).collect();
        for (group, sample) in self.of_samples.iter().zip(0_u64..) {
            parts[group % peers].0.push(sample);
        }
        match parts.iter().find(|(samples, _)| samples.is_empty()) {
            Some((_, names)) => Err(format!(
                "{names:?} has no samples outside the validation set; add some, or use fewer peers"
            )),
            None => Ok(parts),
        }
    }
}

/// Opens a table, and finds the index of a column.
pub(super) fn open_at_column(file: &Path, column: &str) -> Result<(Sheet, usize), String> {
    let sheet = Sheet::open(file, &Reading::RULES_5).map_err(|error| error.to_string())?;
    let names = || sheet.names().iter();
    let exact = names().position(|name| name == column);
    let at =
        exact.or_else(|| names().position(|name| name_key(name) == name_key(column))).ok_or_else(|| {
            let first: Vec<_> = names().take(20).collect();
            format!("{} has no column {column:?}; its first columns are {first:?}", file.display())
        })?;
    Ok((sheet, at))
}

pub(super) fn count_rows(file: &Path) -> Result<u64, TableError> {
    let mut rows = 0;
    Sheet::open(file, &Reading::RULES_5)?.rows::<TableError>(&mut |_, _| {
        rows += 1;
        Ok(())
    })?;
    Ok(rows)
}
