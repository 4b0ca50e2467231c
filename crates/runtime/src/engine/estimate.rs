//! Confidence intervals of means and proportions.

use serde::Serialize;

/// The 97.5th percentile of the normal distribution.
const Z: f64 = 1.959_964;

/// A figure with its 95% interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct Estimate {
    pub value: f64,
    pub low: f64,
    pub high: f64,
}

impl Estimate {
    /// Wilson's interval of a proportion.
    pub(super) fn of_share(value: f64, rows: f64) -> Estimate {
        let (centre, half) = (
            value + Z * Z / (2.0 * rows),
            Z * (value * (1.0 - value) / rows + (Z / rows / 2.0).powi(2)).sqrt(),
        );
        let [low, high] =
            [centre - half, centre + half].map(|end| (end / (1.0 + Z * Z / rows)).clamp(0.0, 1.0));
        Estimate { value, low, high }
    }

    pub(super) fn of_mean(values: &[f64]) -> Estimate {
        let rows = values.len() as f64;
        let value = values.iter().sum::<f64>() / rows;
        let variance = values.iter().map(|one| (one - value).powi(2)).sum::<f64>() / (rows - 1.0).max(1.0);
        Estimate {
            value,
            low: value - Z * (variance / rows).sqrt(),
            high: value + Z * (variance / rows).sqrt(),
        }
    }
}

impl std::fmt::Display for Estimate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.3} ({:.3} to {:.3})", self.value, self.low, self.high)
    }
}
