//! The Rényi accountant of record-level differential privacy.
//!
//! A step is a Poisson-subsampled Gaussian mechanism (Mironov, Talwar and Zhang 2019, arXiv 1908.10530). Divergences add up over
//! steps, and become an epsilon by theorem 21 of Balle et al. 2020 (arXiv 1905.09982). This is what Opacus's `RDPAccountant` does.
//! Noise in the schema is counted as zero-concentrated differential privacy: a cost of rho adds rho times the order.

/// Opacus's orders, and higher ones for small epsilons.
fn orders() -> impl Iterator<Item = f64> {
    (11..110)
        .map(|tenths| f64::from(tenths) / 10.0)
        .chain((12..64).chain([96, 128, 256, 512, 1024]).map(f64::from))
}

/// What converting a divergence of this order adds to epsilon.
fn conversion(order: f64, delta: f64) -> f64 {
    ((order - 1.0) / order).ln() - (delta.ln() + order.ln()) / (order - 1.0)
}

/// One step of DP-SGD.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    /// The probability that a record takes part.
    pub sampling_rate: f64,
    /// The noise multiplier.
    pub noise: f64,
}

impl Step {
    /// The Rényi divergence, ln E[(1 - q + q exp((2z - 1) / 2 sigma^2))^order] / (order - 1) for z ~ N(0, sigma^2). The
    /// trapezoidal rule converges exponentially for such an integrand.
    fn divergence(self, order: f64) -> f64 {
        const POINTS_PER_SIGMA: f64 = 6.0;
        let Step { sampling_rate: q, noise: sigma } = self;
        let log_density = |point: i64| {
            let x = point as f64 / POINTS_PER_SIGMA;
            let (without, with) = ((-q).ln_1p(), q.ln() + x / sigma - 0.5 / (sigma * sigma));
            order * (without.max(with) + (-(without - with).abs()).exp().ln_1p()) - x * x / 2.0
        };
        // The integrand has its peaks between z = 0 and z = order.
        let [first, last] = [-10.0, order / sigma + 10.0].map(|x| (x * POINTS_PER_SIGMA) as i64);
        let logs: Vec<f64> = (first..=last).map(log_density).collect();
        let largest = logs.iter().copied().fold(f64::MIN, f64::max);
        let sum: f64 = logs.iter().map(|log| (log - largest).exp()).sum();
        let integral = largest + (sum / (POINTS_PER_SIGMA * std::f64::consts::TAU.sqrt())).ln();
        // Rounding must not make a step free.
        integral.max(1e-14) / (order - 1.0)
    }

    /// The epsilon of this many steps, after a schema that cost `rho`.
    pub(super) fn epsilon(self, steps: u64, rho: f64, delta: f64) -> f64 {
        let epsilon = |order| steps as f64 * self.divergence(order) + rho * order + conversion(order, delta);
        if steps == 0 && rho == 0.0 { 0.0 } else { orders().map(epsilon).fold(f64::MAX, f64::min) }
    }

    /// The most steps whose epsilon is within `budget`.
    pub(super) fn affordable(self, budget: f64, rho: f64, delta: f64) -> u64 {
        let steps = |order| (budget - rho * order - conversion(order, delta)) / self.divergence(order);
        orders().map(steps).fold(0.0, f64::max) as u64
    }

    /// The step with the highest sampling rate of which `budget` affords this many.
    pub(super) fn fitted(noise: f64, steps: u64, budget: f64, rho: f64, delta: f64) -> Step {
        let step = |log: f64| Step { sampling_rate: log.exp(), noise };
        let (mut low, mut high) = (-20.0, 0.0);
        for _ in 0..14 {
            let middle = (low + high) / 2.0;
            if step(middle).affordable(budget, rho, delta) >= steps { low = middle } else { high = middle }
        }
        step(low)
    }
}

/// The rho that uses up a whole budget.
pub(super) fn whole_rho(budget: f64, delta: f64) -> f64 {
    orders().map(|order| (budget - conversion(order, delta)) / order).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// From Opacus's `RDPAccountant`, with `history = [(noise, rate, steps)]` and `get_epsilon(1e-5)`.
    #[test]
    fn epsilon_agrees_with_opacus() {
        for (noise, sampling_rate, steps, expected) in [
            (1.1, 0.0043, 14040, 2.61691),
            (4.0, 0.07, 7680, 7.97521),
            (0.8, 0.01, 1000, 3.69543),
            (2.0, 0.1, 300, 4.56428),
            (1.0, 1.0, 10, 19.05360),
            (0.5, 0.001, 20000, 7.74994),
            (8.0, 0.5, 100, 2.82182),
            (1.5, 0.02, 50, 0.62158),
            (3.0, 0.005, 100000, 2.37434),
            (0.7, 0.25, 3, 8.07012),
        ] {
            let found = Step { sampling_rate, noise }.epsilon(steps, 0.0, 1e-5);
            assert!((found / expected - 1.0).abs() < 1e-3, "{noise} {sampling_rate} {steps}: {found}");
        }
    }

    #[test]
    fn a_fitted_step_uses_the_budget_and_stays_within_it() {
        for (budget, rho) in [(8.0, 0.2), (1.0, 0.0)] {
            let step = Step::fitted(4.0, 7680, budget, rho, 1e-5);
            let allowed = step.affordable(budget, rho, 1e-5);
            assert!((7680..7730).contains(&allowed), "{allowed}");
            assert!(
                step.epsilon(allowed, rho, 1e-5) <= budget && step.epsilon(allowed + 1, rho, 1e-5) > budget
            );
        }
    }
}
