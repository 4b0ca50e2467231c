//! Compares the validation losses of successive states, and detects when they no longer improve.

use crate::store::validation::{Metrics, Reports};

/// Training has converged after this many validations without a gain ...
const PATIENCE: u32 = 8;
/// ... of this share of the loss, and of this much.
const GAIN: (f32, f32) = (1e-3, 1e-4);

#[derive(Debug, Default)]
pub(super) struct Plateau {
    /// The metrics of the best state so far.
    best: Reports,
    /// The validations since the last gain.
    stale: u32,
}

impl Plateau {
    pub(super) fn after(best: Reports) -> Plateau {
        Plateau { best, stale: 0 }
    }

    /// Takes the metrics of the next state, and returns whether it is the best so far. Only sites that measured both states
    /// count, so a lost report changes nothing. A best state from before the height `since` is replaced in any case.
    pub(super) fn offer(&mut self, reports: &Reports, since: u64) -> bool {
        let loss = |of: &Reports, and: &Reports| {
            let both = of.iter().filter(|(site, metrics)| and.contains_key(site) && metrics.height >= since);
            Metrics::mean(both.map(|(_, metrics)| metrics)).map_or(f32::MAX, |mean| mean.loss)
        };
        let (before, now) = (loss(&self.best, reports), loss(reports, reports));
        let now = if before == f32::MAX { now } else { loss(reports, &self.best) };
        self.stale = if before - now > (GAIN.0 * now).max(GAIN.1) { 0 } else { self.stale + 1 };
        if now < before {
            self.best.clone_from(reports);
        }
        now < before
    }

    pub(super) fn is_reached(&self) -> bool {
        self.stale >= PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::PeerKey;

    use super::*;

    /// Each site has as many rows as its number.
    fn reports(height: u64, losses: &[(u8, f32)]) -> Reports {
        let metrics = |rows: u8, loss| Metrics {
            height,
            rows: rows.into(),
            loss,
            accuracy: None,
            balanced_accuracy: None,
            auc: None,
        };
        losses.iter().map(|(site, loss)| (PeerKey([*site; 32]), metrics(*site, *loss))).collect()
    }

    #[test]
    fn states_are_compared_on_the_rows_that_measured_both() {
        let mut plateau = Plateau::default();
        assert!(plateau.offer(&reports(1, &[(10, 0.2), (90, 0.6)]), 0));
        assert!(!plateau.offer(&reports(2, &[(10, 0.3)]), 0), "the harder site's report was lost");
        assert!(plateau.offer(&reports(3, &[(10, 0.4), (90, 0.5)]), 0), "0.49 is below 0.56");
        for height in 4..12 {
            assert!(!plateau.is_reached());
            plateau.offer(&reports(height, &[(10, 0.4), (90, 0.4999)]), 0);
        }
        assert!(plateau.is_reached());
        assert!(
            plateau.offer(&reports(13, &[(10, 0.9), (90, 0.9)]), 12) && !plateau.is_reached(),
            "a site has joined"
        );
    }
}
