//! Compares the validation metrics of successive states, and detects when they no longer improve.

use crate::metrics::{Criterion, Reports, height_of};

/// Training has converged after this many validations without a gain ...
const PATIENCE: u32 = 8;
/// ... of this share of the loss, and of this much.
const GAIN: (f32, f32) = (1e-3, 1e-4);

/// How a state compares with the best one so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Better,
    /// It becomes the best, but other sites have measured the two, so the other one is worth keeping.
    Displaces,
    Worse,
    /// It is so much worse that it is probably damaged.
    Damaged,
}

#[derive(Debug, Default)]
pub struct Plateau {
    criterion: Criterion,
    /// The metrics of the best state so far.
    best: Reports,
    /// Those of an earlier best state that more sites have measured, if there is one.
    wider: Reports,
    /// The validations since the last gain.
    stale: u32,
}

impl Plateau {
    pub fn after(best: Reports, displaced: Option<Reports>, criterion: Criterion) -> Plateau {
        let wider = displaced.filter(|displaced| displaced.len() > best.len()).unwrap_or_default();
        Plateau { criterion, best, wider, stale: 0 }
    }

    /// Judges a state, unless its reports lack the criterion. Only sites that measured both states count, so a lost report
    /// changes nothing. A best state from before the height `since` is replaced in any case, and one that some of these sites have
    /// not measured is replaced unless this one is damaged. A state that is not `is_new` is offered again, with more reports.
    pub fn offer(&mut self, reports: &Reports, since: u64, is_new: bool) -> Option<Verdict> {
        let Plateau { criterion, best, wider, stale } = self;
        criterion.shared_cost(reports, reports)?;
        let costs = criterion.shared_cost(best, reports).zip(criterion.shared_cost(reports, best));
        let is_outdated = costs.is_none() || height_of(best) < Some(since);
        let is_wider = reports.len() > best.len();
        let is_narrower = best.keys().any(|site| !reports.contains_key(site));
        // While a site is absent, the model drifts towards the others, whose figures then flatter it.
        let healthy = if is_wider && !wider.is_empty() { &*wider } else { &*best };
        let verdict = match costs {
            _ if best.is_empty() || height_of(best) == height_of(reports) => Verdict::Better,
            Some((before, now)) if now < before && is_narrower => Verdict::Displaces,
            Some((before, now)) if now < before => Verdict::Better,
            _ if is_outdated => Verdict::Displaces,
            _ if criterion.is_far_worse(reports, healthy) => Verdict::Damaged,
            _ if is_wider => Verdict::Displaces,
            _ => Verdict::Worse,
        };
        let has_gained = costs.is_some_and(|(before, now)| before - now > (GAIN.0 * now).max(GAIN.1));
        *stale = if has_gained || is_outdated { 0 } else { *stale + u32::from(is_new) };
        if let Verdict::Better | Verdict::Displaces = verdict {
            let before = std::mem::replace(best, reports.clone());
            if best.len() >= wider.len() {
                *wider = if before.len() > best.len() { before } else { Reports::new() };
            }
        }
        Some(verdict)
    }

    pub fn is_reached(&self) -> bool {
        self.stale >= PATIENCE
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::PeerKey;

    use super::Verdict::{Better, Damaged, Displaces, Worse};
    use super::*;
    use crate::metrics::Metrics;

    /// Each site has as many rows as its number.
    fn reports(height: u64, losses: &[(u8, f32)]) -> Reports {
        let metrics = |rows: u8, loss| Metrics { height, rows: rows.into(), loss, ..Metrics::default() };
        losses.iter().map(|(site, loss)| (PeerKey([*site; 32]), metrics(*site, *loss))).collect()
    }

    #[test]
    fn states_are_compared_on_the_rows_that_measured_both() {
        let mut plateau = Plateau::default();
        assert_eq!(plateau.offer(&reports(1, &[(10, 0.2), (90, 0.6)]), 0, true), Some(Better));
        assert_eq!(plateau.offer(&reports(2, &[(10, 0.3)]), 0, true), Some(Worse), "a report was lost");
        // 0.49 is below 0.56.
        assert_eq!(plateau.offer(&reports(3, &[(10, 0.4), (90, 0.5)]), 0, true), Some(Better));
        for height in 4..12 {
            assert!(!plateau.is_reached());
            plateau.offer(&reports(height, &[(10, 0.4), (90, 0.4999)]), 0, true);
        }
        assert!(plateau.is_reached());
        // A site has joined.
        assert_eq!(plateau.offer(&reports(13, &[(10, 0.9), (90, 0.9)]), 12, true), Some(Displaces));
        assert!(!plateau.is_reached());
    }

    #[test]
    fn a_state_that_has_drifted_during_an_absence_neither_destroys_the_best_nor_outlasts_the_return() {
        let mut plateau = Plateau::after(reports(1, &[(10, 0.8), (90, 0.4)]), None, Criterion::default());
        assert_eq!(plateau.offer(&reports(2, &[(10, 0.1)]), 0, true), Some(Displaces));
        assert_eq!(plateau.offer(&reports(3, &[(10, 0.05)]), 0, true), Some(Better));
        assert_eq!(plateau.offer(&reports(4, &[(10, 2.0), (90, 2.0)]), 0, true), Some(Damaged));
        assert_eq!(plateau.offer(&reports(5, &[(10, 0.7), (90, 0.45)]), 0, true), Some(Displaces));
    }

    #[test]
    fn more_sites_overrule_fewer_unless_their_state_is_damaged() {
        let verdict = |alone, both: &[(u8, f32)]| {
            Plateau::after(reports(1, &[(10, alone)]), None, Criterion::default()).offer(
                &reports(2, both),
                0,
                true,
            )
        };
        assert_eq!(verdict(0.7, &[(10, 2.0), (90, 0.3)]), Some(Displaces));
        assert_eq!(verdict(0.13, &[(10, 0.69), (90, 0.69)]), Some(Damaged));
    }
}
