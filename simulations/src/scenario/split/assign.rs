//! Applies a scenario's `split` to its dataset and its peers.

use std::path::PathBuf;
use std::sync::Arc;

use driftless_compute::Data;
use driftless_datasets::name_key;

use super::Split;
use super::groups::{Groups, count_rows, open_at_column};
use crate::engine::task::Source;
use crate::engine::{EngineKind, PeerTask};
use crate::scenario::manifest::Chosen;
use crate::scenario::task::Loaded;
use crate::scenario::{Scenario, ScenarioError, wrong};
use crate::setup::Setup;

impl Scenario {
    /// The paths in `data`. In a split by file, a folder stands for its files, in the order of their names.
    pub(in crate::scenario) fn data_files(&self) -> Result<Vec<PathBuf>, ScenarioError> {
        let mut files = Vec::new();
        for path in self.data.iter().map(|path| self.path(path)) {
            if self.split != Some(Split::Files) || !path.is_dir() {
                files.push(path);
                continue;
            }
            let entries = path.read_dir().and_then(|entries| entries.collect::<Result<Vec<_>, _>>());
            let mut entries =
                entries.map_err(|error| wrong("data", format!("{}: {error}", path.display())))?;
            entries.retain(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
            if entries.is_empty() {
                return Err(wrong(
                    "data",
                    format!("{} is empty; put a file for each peer into it", path.display()),
                ));
            }
            entries.sort_by_key(std::fs::DirEntry::file_name);
            files.extend(entries.iter().map(std::fs::DirEntry::path));
        }
        Ok(files)
    }

    /// The column that these tables are split by, which must not be an input of the model.
    pub(in crate::scenario) fn split_column(
        &self,
        files: &[PathBuf],
    ) -> Result<Option<String>, ScenarioError> {
        let (Some(Split::Column(column)), Some(file)) = (&self.split, files.first()) else { return Ok(None) };
        open_at_column(file, column).map_err(|reason| wrong("split", reason))?;
        match &self.label {
            None => Err(wrong("label", "is needed for a split by column; name the column to predict")),
            Some(label) if name_key(label) == name_key(column) => {
                Err(wrong("split", "names the label; use { classes = 1 } to give each peer one class"))
            }
            Some(_) => Ok(Some(column.clone())),
        }
    }

    /// Gives every peer the task, and with a split every contributor its own samples.
    pub(in crate::scenario) fn assign(
        &self,
        loaded: &Loaded,
        setup: &mut Setup,
        chosen: &mut Chosen,
    ) -> Result<(), ScenarioError> {
        let mut parts =
            self.parts(loaded, setup, chosen).map_err(|reason| wrong("split", reason))?.into_iter();
        for peer in &mut setup.peers {
            let (samples, part) = peer.options.contribute.then(|| parts.next()).flatten().unzip();
            let (shard, part) = (samples.map(Arc::from), part.unwrap_or_default());
            peer.engine = EngineKind::CpuWith(PeerTask {
                task: loaded.task.clone(),
                shard,
                part,
                script: None,
                compressor: None,
                outer_step: None,
            });
        }
        Ok(())
    }

    /// Each contributor's samples, with the names of its files or values.
    fn parts(
        &self,
        loaded: &Loaded,
        setup: &Setup,
        chosen: &mut Chosen,
    ) -> Result<Vec<(Vec<u64>, String)>, String> {
        let peers = setup.peers.iter().filter(|peer| peer.options.contribute).count();
        let (groups, kind) = match (&self.split, &loaded.task.source, &*loaded.data) {
            (None, ..) => return Ok(Vec::new()),
            (Some(Split::Files), ..) => (self.file_groups(loaded, setup.manifest.seed)?, "files".into()),
            (Some(Split::Column(column)), Source::Table { files, .. }, Data::Rows(table)) => {
                (Groups::of_column(files, column)?.for_table(table)?, format!("values in {column:?}"))
            }
            (Some(Split::Column(_)), ..) => {
                return Err(
                    "a split by column needs a table in `data`; for texts and images, use \"files\"".into()
                );
            }
            (Some(split), _, data) => {
                let shards = split.shards(&classes(split, data)?, peers, self.seed)?;
                return Ok(shards.into_iter().map(|samples| (samples, String::new())).collect());
            }
        };
        let count = groups.names.len();
        if count > peers {
            chosen.warn(format!(
                "there are {count} {kind} for {peers} peers, so some peers get several; see split-peers.csv"
            ));
        }
        groups.deal(peers, &kind)
    }

    fn file_groups(&self, loaded: &Loaded, seed: [u8; 32]) -> Result<Groups, String> {
        match (&loaded.task.source, &*loaded.data) {
            (Source::Table { files, .. }, Data::Rows(table)) => {
                let rows = files.iter().map(|file| count_rows(file).map_err(|error| error.to_string()));
                let rows = rows.collect::<Result<Vec<_>, _>>()?;
                Groups::of_files(files.iter().zip(rows), &self.folder).for_table(table)
            }
            (Source::Files(_), Data::Rows(table)) => {
                Groups::of_files(table.rows_by_file().iter().cloned(), &self.folder).for_table(table)
            }
            (Source::Files(files) | Source::Tokenized { files, .. }, Data::Texts(corpus)) => {
                // `files` may be converted copies, and a corpus joins those that are too short.
                let named = self.data_files().map_err(|error| error.to_string())?;
                let windows = corpus.windows_by_file();
                if windows.len() != files.len() || !corpus.paths().eq(files.iter().map(PathBuf::as_path)) {
                    let tokens = 10 * (corpus.context() + 1);
                    return Err(format!(
                        "each file must be a text of at least {tokens} tokens; join or remove the shorter ones"
                    ));
                }
                Ok(Groups::of_files(named.iter().zip(windows), &self.folder).for_text(corpus, seed))
            }
            _ => Err("a split by file needs files; add `data`".into()),
        }
    }
}

/// The class of each training sample, as far as the split needs it.
fn classes(split: &Split, data: &Data) -> Result<Vec<u32>, String> {
    let samples = data.samples() as usize;
    match data {
        _ if *split == Split::Iid => Ok(vec![0; samples]),
        Data::Rows(table) if !table.shape().is_of_values() => Ok(table.labels()[..samples].to_vec()),
        _ => Err("must be \"iid\" or \"files\" for texts and regression, which have no classes".into()),
    }
}
