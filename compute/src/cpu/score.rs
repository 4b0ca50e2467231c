//! Accumulates the loss and the number of correct predictions.

use super::cross_entropy::loss_only;
use super::math::max;

/// Totals over some samples.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Score {
    /// The summed loss in nats.
    pub nats: f64,
    /// Rows whose label has the largest logit. It is 0 for text.
    pub correct: u64,
    /// The number of predictions that the mean is taken over.
    pub predictions: u64,
}

impl Score {
    /// The mean loss per prediction, in nats.
    pub(crate) fn mean(&self) -> f64 {
        self.nats / self.predictions.max(1) as f64
    }

    /// Scores `logits`, at least (R, classes), against R `labels`.
    pub(crate) fn of_logits(logits: &[f32], classes: usize, labels: &[u32]) -> Score {
        let logits = &logits[..labels.len() * classes];
        let right = |(row, label): (&[f32], &u32)| {
            let largest = max(row);
            row.iter().position(|logit| *logit == largest) == Some(*label as usize)
        };
        let correct = logits.chunks_exact(classes).zip(labels).filter(|pair| right(*pair)).count();
        Score { nats: loss_only(logits, classes, labels), correct: correct as u64, ..Score::default() }
    }
}

impl std::ops::Add for Score {
    type Output = Score;

    fn add(self, other: Score) -> Score {
        Score {
            nats: self.nats + other.nats,
            correct: self.correct + other.correct,
            predictions: self.predictions + other.predictions,
        }
    }
}
