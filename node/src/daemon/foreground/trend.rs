//! Notices when a session's validation loss jumps, rises or stalls.

use serde::{Deserialize, Serialize};

use driftless_runtime::privacy::OwnNoise;
use driftless_runtime::store::notes::Note;
use driftless_runtime::store::validation::{SPIKE_REMEDY, is_spike};

pub(super) const TREND: Note<Trend> = Note::named("validation-trend.json");

/// The loss rises if so many measurements in a row are this much above the best one.
const RISE: (usize, f64) = (3, 1.03);
/// It stalls if so many measurements, and half of all, have not brought it below this share of what it was.
const STALL: (usize, f64) = (20, 0.998);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Trouble {
    Jumps,
    Rises,
    Stalls,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Trend {
    rollbacks: usize,
    measurements: usize,
    /// The last loss that was an improvement, and its number.
    best: Option<(f64, usize)>,
    latest: f64,
    high_in_a_row: usize,
    trouble: Option<Trouble>,
}

impl Trend {
    /// Starts afresh after each rollback.
    pub(super) fn follow(&mut self, rollbacks: usize) {
        if rollbacks > self.rollbacks {
            *self = Trend { rollbacks, ..Trend::default() };
        }
    }

    /// Adds a measurement. Returns the warning if it is new. It then stands until the loss improves. A session that `stops_early` by
    /// itself is only warned of a jump.
    pub(super) fn add(&mut self, loss: f64, stops_early: bool, noise: OwnNoise) -> Option<String> {
        // JSON has only finite numbers.
        let loss = loss.min(f32::MAX.into());
        let has_jumped = is_spike(self.latest, loss);
        (self.measurements, self.latest) = (self.measurements + 1, loss);
        let Some((best, at)) = self.best.filter(|(best, _)| loss >= STALL.1 * best) else {
            (self.best, self.high_in_a_row, self.trouble) = (Some((loss, self.measurements)), 0, None);
            return None;
        };
        self.high_in_a_row = if loss > RISE.1 * best { self.high_in_a_row + 1 } else { 0 };
        let trouble = match self.trouble {
            _ if has_jumped && is_spike(best, loss) => Trouble::Jumps,
            Some(Trouble::Jumps) => {
                self.trouble.take_if(|_| self.high_in_a_row == 0);
                return None;
            }
            _ if stops_early => return None,
            _ if self.high_in_a_row >= RISE.0 => Trouble::Rises,
            None if self.measurements - at >= STALL.0.max(at) => Trouble::Stalls,
            _ => return None,
        };
        (self.trouble.replace(trouble) != Some(trouble)).then(|| self.warning(noise))?
    }

    /// The standing warning. Noise makes the loss wander, so a site with a budget is only warned of a jump.
    pub(super) fn warning(&self, noise: OwnNoise) -> Option<String> {
        let ((best, at), latest) = (self.best?, self.latest);
        let what = match self.trouble? {
            Trouble::Jumps => {
                return Some(format!(
                    "the validation loss has jumped from {best:.3} to {latest:.3}. {}",
                    noise.advise(SPIKE_REMEDY)
                ));
            }
            _ if noise == OwnNoise::Budget => return None,
            Trouble::Rises => format!(
                "has risen from {best:.3} to {latest:.3}, so the model may be overfitting or diverging"
            ),
            Trouble::Stalls => {
                format!("has not improved on {best:.3} in {} measurements", self.measurements - at)
            }
        };
        let advice = "The session's owner can lower --learning-rate or move --end with `driftless change`, and has the best model \
                      with `driftless export --best`";
        Some(format!("the validation loss {what}. {}", noise.advise(advice)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions of the losses that cause a warning.
    fn warned(losses: impl IntoIterator<Item = f64>) -> Vec<usize> {
        let mut trend = Trend::default();
        losses
            .into_iter()
            .enumerate()
            .filter_map(|(at, loss)| trend.add(loss, false, OwnNoise::Absent).map(|_| at))
            .collect()
    }

    #[test]
    fn a_rise_is_reported_once_until_the_loss_improves() {
        assert_eq!(warned([3.0, 2.0, 2.5, 2.5, 2.0, 2.1, 2.1, 2.1, 2.4, 1.9, 2.0, 2.0, 2.0]), [7, 12]);
    }

    #[test]
    fn the_first_jump_is_reported_and_stands_until_a_rollback() {
        assert_eq!(warned([3.0, 2.43, 29.5, 20.0, 40.0, 9.0, 2.45, f64::NAN]), [2, 7]);
        let mut trend = Trend::default();
        let warning = trend
            .add(2.43, true, OwnNoise::Absent)
            .or(trend.add(f64::INFINITY, true, OwnNoise::Absent))
            .unwrap();
        let mut stored: Trend = serde_json::from_str(&serde_json::to_string(&trend).unwrap()).unwrap();
        assert!(stored.warning(OwnNoise::Absent).unwrap().starts_with(&warning[..48]));
        stored.follow(1);
        assert_eq!(
            (stored.warning(OwnNoise::Absent), stored.add(5.0, false, OwnNoise::Absent)),
            (None, None)
        );
    }

    #[test]
    fn a_site_with_a_budget_is_only_warned_of_a_jump_and_not_sent_to_the_best_state() {
        let mut trend = Trend::default();
        let [earlier @ .., jump] =
            [2.0, 2.2, 2.2, 2.2, 9.0].map(|loss| trend.add(loss, false, OwnNoise::Budget));
        assert!(earlier.iter().all(Option::is_none) && !jump.unwrap().contains("best"));
    }

    #[test]
    fn a_flat_loss_stalls_and_a_power_law_does_not() {
        assert_eq!(warned([2.0; 50]), [20]);
        assert!(warned((1..5000).map(|step| 1.5 + 2.0 * f64::from(step).powf(-0.3))).is_empty());
    }
}
