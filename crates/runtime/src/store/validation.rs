//! Stores the sites' validation metrics of a table or a script. Of a language model it stores only the latest loss.

use std::collections::BTreeMap;

pub use driftless_external_trainer::metrics::{Criterion, Metrics, Reports, height_of, is_spike, scores};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::membership::MAX_MEMBERS;
use serde::{Deserialize, Serialize};

use super::notes::Note;
use super::{SessionFolder, states};

/// Each site's latest metrics.
pub const LATEST: Note<Reports> = Note::named("validation.json");
/// The height and the value of a language model's latest validation loss.
pub const LOSS: Note<Option<(u64, f32)>> = Note::named("validation-loss.json");
pub const RECORD: Note<Record> = Note::named("validation-record.json");

/// A record lists this many heights.
const MAX_HEIGHTS: usize = 256;

/// What a peer remembers of the states that it has judged.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The sites' reports on the latest one.
    pub latest: Reports,
    /// Those on the best one, even if it could not be kept.
    pub best: Reports,
    /// The heights of the latest ones, ascending.
    pub heights: Vec<Height>,
    /// How many have followed the best one.
    pub since_best: u32,
    /// The height at which each site joined for the first time.
    first_joined: BTreeMap<PeerKey, Height>,
}

impl Record {
    /// The height at which the newest of these members joined. One that has only returned is not new.
    pub(crate) fn newest_arrival(&mut self, joined: &BTreeMap<PeerKey, Height>) -> Height {
        if self.first_joined.len() > MAX_MEMBERS {
            self.first_joined.retain(|site, _| joined.contains_key(site));
        }
        joined.iter().map(|(site, at)| *self.first_joined.entry(*site).or_insert(*at)).max().unwrap_or(0)
    }

    /// The height at which a site last joined for the first time.
    pub fn last_arrival(&self) -> Option<Height> {
        self.first_joined.values().copied().max()
    }

    /// Lists a height, and returns whether it is new.
    pub(crate) fn add_height(&mut self, height: Height) -> bool {
        let is_new = self.heights.last() < Some(&height);
        self.heights.extend(is_new.then_some(height));
        self.heights.drain(..self.heights.len().saturating_sub(MAX_HEIGHTS));
        is_new
    }
}

/// The sites' reports on the latest state that was judged. A folder of an earlier release has only each site's latest.
pub fn latest_pooled(folder: &SessionFolder) -> Reports {
    let recorded = RECORD.read(folder).latest;
    let mut reports = if recorded.is_empty() { LATEST.read(folder) } else { recorded };
    let newest = height_of(&reports);
    reports.retain(|_, metrics| Some(metrics.height) == newest);
    reports
}

/// The sites' reports on the state of this height, if it is the latest one that was judged, or the best.
pub fn reports_at(folder: &SessionFolder, height: Height) -> Reports {
    let latest = LATEST.read(folder);
    // Without any validation, the best state's figure is a training loss.
    let best = if latest.is_empty() { Reports::new() } else { states::best_reports(folder) };
    let all = latest.into_iter().chain(best).chain(RECORD.read(folder).latest);
    all.filter(|(_, metrics)| metrics.height == height).collect()
}

/// What to do about such a loss.
pub const SPIKE_REMEDY: &str = "The session's owner can go back with `driftless change --rollback best`";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_that_returns_is_not_new_even_after_a_restart() {
        let ([north, south, west], mut record) =
            ([1, 2, 3].map(|byte| PeerKey([byte; 32])), Record::default());
        assert_eq!(record.newest_arrival(&[(north, 0), (south, 2)].into()), 2);
        assert_eq!(record.newest_arrival(&[(north, 0)].into()), 0);
        let mut record: Record = serde_json::from_str(&serde_json::to_string(&record).unwrap()).unwrap();
        assert_eq!(record.newest_arrival(&[(north, 0), (south, 50)].into()), 2);
        assert_eq!(record.newest_arrival(&[(south, 50), (west, 60)].into()), 60);
    }
}
