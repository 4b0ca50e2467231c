//! Counts the different rows and records behind each fragment's next update.

use std::collections::BTreeSet;

use driftless_protocol::session::contribute::worker::Work;

/// The rows and the records that were drawn, each up to the number that is required.
type Drawn = [BTreeSet<u64>; 2];

pub(super) struct Coverage {
    /// By fragment, what has been drawn since its last update; `None` if no step has changed it since.
    fragments: Vec<Option<Drawn>>,
    /// Whether a merge that keeps nothing of the local parameters also drops the steps since the update.
    merge_drops_steps: bool,
}

impl Coverage {
    pub(super) fn new(fragments: usize, merge_drops_steps: bool) -> Coverage {
        Coverage { fragments: vec![Some(Drawn::default()); fragments], merge_drops_steps }
    }

    /// Forgets the steps that this order takes out of the parameters. Nothing is known of those in a checkpoint.
    pub(super) fn before(&mut self, work: &Work) {
        let fragments = match *work {
            Work::Begin { fragment, .. } => fragment..fragment + 1,
            Work::Merge { fragment, alpha, .. } if alpha == 0.0 && self.merge_drops_steps => {
                fragment..fragment + 1
            }
            Work::Reset { ref outer, .. } => 0..outer.len().min(self.fragments.len()),
            Work::Restore(_) => 0..self.fragments.len(),
            _ => 0..0,
        };
        self.fragments[fragments].fill(Some(Drawn::default()));
    }

    /// Adds samples, each a row and its record. `least` has the numbers of those that are required.
    pub(super) fn add(&mut self, samples: &[[u64; 2]], least: [u64; 2]) {
        for fragment in &mut self.fragments {
            for (at, seen) in fragment.get_or_insert_default().iter_mut().enumerate() {
                for sample in samples {
                    if (seen.len() as u64) < least[at] {
                        seen.insert(sample[at]);
                    }
                }
            }
        }
    }

    /// Whether a fragment's update may leave. One that repeats the previous one reveals nothing new.
    pub(super) fn suffices(&self, fragment: usize, least: [u64; 2]) -> bool {
        self.fragments[fragment].iter().flatten().zip(least).all(|(seen, least)| seen.len() as u64 >= least)
    }

    pub(super) fn encoded(&mut self, fragment: usize) {
        self.fragments[fragment] = None;
    }
}
