//! A session's loss and speed over time, for plots and for the time that is left.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// When this many samples are kept, every second one is dropped.
const SAMPLES: usize = 600;
const FIRST_INTERVAL: f64 = 2.0;
/// The time that is left is estimated from this many of the latest samples.
const RECENT: usize = 150;

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// Seconds since 1970.
    pub time: f64,
    pub loss: Option<f32>,
    pub validation_loss: Option<f64>,
    pub tokens_per_second: Option<f32>,
    /// The session's counted tokens.
    pub tokens: u64,
    /// The number of the owner's changes so far.
    pub changes: usize,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct History {
    samples: Vec<Sample>,
    halvings: i32,
}

impl History {
    pub(crate) fn samples(&self) -> &[Sample] {
        &self.samples
    }

    /// Keeps the sample if one is due, and returns whether it was.
    pub(crate) fn offer(&mut self, sample: Sample) -> bool {
        let interval = FIRST_INTERVAL * 2_f64.powi(self.halvings);
        let is_due = self.samples.last().is_none_or(|last| (sample.time - last.time).abs() >= interval);
        if is_due {
            self.push(sample);
        }
        is_due
    }

    /// Keeps the sample. If the clock was set back, the earlier ones move with it.
    pub(crate) fn push(&mut self, sample: Sample) {
        if let Some(ahead) =
            self.samples.last().map(|last| last.time - sample.time).filter(|ahead| *ahead > 0.0)
        {
            self.samples.iter_mut().for_each(|earlier| earlier.time -= ahead + FIRST_INTERVAL);
        }
        if self.samples.len() >= SAMPLES {
            self.samples = self.samples.iter().copied().step_by(2).collect();
            self.halvings += 1;
        }
        self.samples.push(sample);
    }

    /// Adds a validation loss that was measured after the last sample of a finished run.
    pub(crate) fn end_with(&mut self, loss: f64) {
        if let Some(last) = self.samples.last_mut() {
            last.validation_loss = Some(loss);
        }
    }

    /// The time until the session has `goal` tokens, at its recent pace.
    pub(crate) fn time_left(&self, goal: u64) -> Option<Duration> {
        let recent = &self.samples[self.samples.len().saturating_sub(RECENT)..];
        // A rollback sets the tokens back.
        let recent = recent.chunk_by(|before, after| before.tokens <= after.tokens).next_back()?;
        // The first increase may be a snapshot that this peer has caught up with.
        let (first, last) = (recent.iter().find(|sample| sample.tokens > recent[0].tokens)?, recent.last()?);
        let per_second = last.tokens.checked_sub(first.tokens)? as f64 / (last.time - first.time);
        Duration::try_from_secs_f64(goal.checked_sub(last.tokens)? as f64 / per_second).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_fits_and_the_pace_ignores_catching_up() {
        let mut history = History::default();
        let mut run = |seconds: std::ops::Range<u64>| {
            for second in seconds {
                let tokens = if second == 0 { 0 } else { 1_000_000 + 10 * second };
                history.offer(Sample {
                    time: second as f64,
                    loss: None,
                    validation_loss: None,
                    changes: 0,
                    tokens_per_second: None,
                    tokens,
                });
            }
            (history.time_left(1_002_000), history.samples().len(), history.samples()[0].time)
        };
        assert_eq!(run(0..3).0, None);
        assert_eq!(run(3..101).0, Some(Duration::from_secs(100)));
        let (left, samples, first) = run(101..30 * 86_400);
        assert!(left.is_none() && (SAMPLES / 2..=SAMPLES).contains(&samples) && first == 0.0);
    }
}
