//! Predicts how long a fine-tuning session takes, from the time of its first steps.

use std::time::Duration;

use driftless_protocol::agreed::manifest::Manifest;

use crate::text::duration;

/// The work that a session has ahead.
#[derive(Debug)]
pub(crate) struct Forecast {
    steps: u64,
    /// Whether the session ends after these steps. Otherwise only its learning rate schedule does.
    ends: bool,
    peers: u32,
}

impl Forecast {
    pub(crate) fn new(manifest: &Manifest, peers: u32) -> Forecast {
        let tokens = manifest.stop_at.unwrap_or(manifest.training.budget_tokens);
        let left = tokens.saturating_sub(manifest.origin.progress().tokens);
        let per_step = u64::from(manifest.training.batch) * u64::from(manifest.model.context());
        Forecast { steps: left.div_ceil(per_step.max(1)), ends: manifest.stop_at.is_some(), peers }
    }

    /// The note for this measured speed.
    pub(super) fn text(&self, steps_per_second: f64) -> String {
        let Forecast { steps, ends, peers } = *self;
        let time = |peers: u32| {
            let seconds = (steps as f64 / steps_per_second / f64::from(peers)).ceil();
            duration(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
        };
        let what = if ends { "session" } else { "learning rate schedule" };
        let together =
            if peers > 1 { format!(", or {} with {peers} such peers", time(peers)) } else { String::new() };
        format!(
            "note: measured {:.3} seconds per step; the {steps} steps of the {what} take about {} alone{together}",
            1.0 / steps_per_second,
            time(1)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_duration_is_the_steps_times_their_time_shared_among_the_peers() {
        assert_eq!(
            Forecast { steps: 300, ends: true, peers: 4 }.text(0.5),
            "note: measured 2.000 seconds per step; the 300 steps of the session take about 10 min 00 s alone, or \
             2 min 30 s with 4 such peers"
        );
    }
}
