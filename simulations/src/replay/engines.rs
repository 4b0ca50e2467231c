//! Creates the engines for replaying a recorded session, and rejects sessions that cannot be replayed.

use driftless_compute::shards::Index;
use driftless_protocol::agreed::manifest::Pacing;

use super::ReplayError;
use crate::engine::CpuEngine;
use crate::session_folder::SessionFolder;

/// Creates engines on the session's own dataset.
pub(super) struct Engines<'a> {
    folder: &'a SessionFolder,
}

impl Engines<'_> {
    /// Refuses sessions in which more than the chain decides what a peer computes.
    pub(super) fn of(folder: &SessionFolder) -> Result<Engines<'_>, ReplayError> {
        let manifest = &folder.charter.manifest;
        let no = |what: &'static str| Err(ReplayError::Unfit(what));
        if manifest.data.is_private() {
            return no("its dataset is private, so the folder does not have the other peers' data");
        }
        if manifest.data.schema().is_some() {
            return no("its table has a column schema, which only the node can read");
        }
        if manifest.method.overrun_steps() > 0 {
            return no("its max_overrun is not strict, so the chain does not record how far a peer trained \
                 before a certificate arrived (use --method diloco or max_overrun = \"strict\")");
        }
        if matches!(manifest.pacing, Pacing::Proportional { .. }) {
            return no(
                "its pacing is proportional, and the chain does not record all the speeds that peers \
                 measured",
            );
        }
        if manifest.method.is_lockstep() {
            return no(
                "its peers applied lists of samples during a batch, which the chain does not record; you \
                 can still recompute its states with `driftless verify --replay`",
            );
        }
        if manifest.origin.parent().is_some() {
            return no("it starts from another session's state");
        }
        if !manifest.origin.is_seed() {
            return no("it starts from an imported model");
        }
        if manifest.tokenizer.is_some() {
            return no("it has a tokenizer, and only byte-level text is supported");
        }
        let lacks_shards = |path: &_| Index::open(path).is_ok_and(|index| index.missing().next().is_some());
        if folder.texts().iter().any(|path| lacks_shards(path)) {
            return no("this folder has only some of the dataset's shards; use the creator's folder");
        }
        Ok(Engines { folder })
    }

    /// An engine on this many threads.
    pub(super) fn engine(&self, threads: usize) -> Result<CpuEngine, ReplayError> {
        let made = CpuEngine::on_files(&self.folder.charter, &self.folder.texts(), threads);
        made.map_err(|error| ReplayError::Engine(error.to_string()))
    }
}
