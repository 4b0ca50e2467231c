//! The one copy of a dataset that all peers of a simulation read.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use driftless_compute::{Data, DataError, Shape, shuffled_index};

use super::task::Task;

/// The dataset that a task has opened last.
#[derive(Default)]
pub(crate) struct SharedData(Mutex<Option<Arc<Dataset>>>);

impl std::fmt::Debug for SharedData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SharedData(..)")
    }
}

/// A dataset for one model and one order of samples.
pub(crate) struct Dataset {
    pub data: Arc<Data>,
    shape: Shape,
    seed: [u8; 32],
    /// The position of each training row in the first epoch.
    positions: OnceLock<Vec<u64>>,
}

impl Task {
    /// The whole dataset, which is read only once. `seed` determines the order of its samples.
    pub(crate) fn dataset(&self, shape: &Shape, seed: [u8; 32]) -> Result<Arc<Dataset>, DataError> {
        let mut last = self.shared.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(dataset) = last.as_ref().filter(|last| last.shape == *shape && last.seed == seed) {
            return Ok(dataset.clone());
        }
        let data = Arc::new(self.open(shape, seed)?);
        Ok(last.insert(Arc::new(Dataset { data, shape: *shape, seed, positions: OnceLock::new() })).clone())
    }
}

impl Dataset {
    /// The positions at which a trainer finds the samples of a peer's shard.
    pub(super) fn positions(&self, shard: &[u64]) -> Vec<u64> {
        let Data::Rows(table) = &*self.data else { return shard.to_vec() };
        let positions = self.positions.get_or_init(|| {
            let mut positions = vec![0; table.samples() as usize];
            for position in 0..table.samples() {
                positions[shuffled_index(self.seed, table.samples(), position) as usize] = position;
            }
            positions
        });
        shard.iter().map(|row| positions[*row as usize]).collect()
    }
}
