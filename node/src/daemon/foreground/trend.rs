//! Notices when a session's validation loss rises or stalls.

/// The loss rises if so many measurements in a row are this much above the best one.
const RISE: (usize, f64) = (3, 1.03);
/// It stalls if so many measurements, and half of all, have not brought it below this share of what it was.
const STALL: (usize, f64) = (20, 0.998);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Rises,
    Stalls,
}

#[derive(Debug, Default)]
pub(super) struct Trend {
    measurements: usize,
    /// The last loss that was an improvement, and its number.
    best: Option<(f64, usize)>,
    latest: f64,
    high_in_a_row: usize,
    trouble: Option<Trouble>,
}

impl Trend {
    /// Adds a measurement. Returns the warning if it is new. It then stands until the loss improves.
    pub(super) fn add(&mut self, loss: f64) -> Option<String> {
        (self.measurements, self.latest) = (self.measurements + 1, loss);
        let Some((best, at)) = self.best.filter(|(best, _)| loss >= STALL.1 * best) else {
            (self.best, self.high_in_a_row, self.trouble) = (Some((loss, self.measurements)), 0, None);
            return None;
        };
        self.high_in_a_row = if loss > RISE.1 * best { self.high_in_a_row + 1 } else { 0 };
        let trouble = match self.trouble {
            _ if self.high_in_a_row >= RISE.0 => Trouble::Rises,
            None if self.measurements - at >= STALL.0.max(at) => Trouble::Stalls,
            _ => return None,
        };
        (self.trouble.replace(trouble) != Some(trouble)).then(|| self.warning())?
    }

    pub(super) fn warning(&self) -> Option<String> {
        let ((best, at), latest) = (self.best?, self.latest);
        let what = match self.trouble? {
            Trouble::Rises => format!(
                "has risen from {best:.3} to {latest:.3}, so the model may be overfitting or diverging"
            ),
            Trouble::Stalls => {
                format!("has not improved on {best:.3} in {} measurements", self.measurements - at)
            }
        };
        Some(format!(
            "the validation loss {what}. The session's owner can lower --learning-rate or move --end with `driftless change`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions of the losses that cause a warning.
    fn warned(losses: impl IntoIterator<Item = f64>) -> Vec<usize> {
        let mut trend = Trend::default();
        losses.into_iter().enumerate().filter_map(|(at, loss)| trend.add(loss).map(|_| at)).collect()
    }

    #[test]
    fn a_rise_is_reported_once_until_the_loss_improves() {
        assert_eq!(warned([3.0, 2.0, 2.5, 2.5, 2.0, 2.1, 2.1, 2.1, 2.4, 1.9, 2.0, 2.0, 2.0]), [7, 12]);
    }

    #[test]
    fn a_flat_loss_stalls_and_a_power_law_does_not() {
        assert_eq!(warned([2.0; 50]), [20]);
        assert!(warned((1..5000).map(|step| 1.5 + 2.0 * f64::from(step).powf(-0.3))).is_empty());
    }
}
