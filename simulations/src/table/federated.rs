//! Compares FedCompass with FedAvg, FedAsync and FedBuff on handwritten digits with five clients.
//!
//! The metric is each scheduler's time to a target accuracy relative to FedCompass's, as the geometric
//! mean over paired seeds. The reference is five seeds of an independent implementation.

use driftless_protocol::method::fedcompass::LeastSteps;

use crate::federated::digits::Parts;
use crate::federated::race::{Course, Race, Schedulers, Speeds};

/// Clients' learning rate.
const RATE: f64 = 0.1;
/// The fewest steps that FedCompass gives.
const LEAST: LeastSteps = LeastSteps::Steps(12);
/// When accuracies are compared, in virtual seconds.
pub(crate) const COMPARED_AT: f64 = 300.0;
/// How far a ratio may be from the reference's.
const RATIO: f64 = 0.35;

/// Clients of one kind.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// Its name, as `--rows` takes it.
    pub name: &'static str,
    /// How the rows are partitioned.
    pub parts: Parts,
    /// How fast they are.
    pub speeds: Speeds,
    /// The reference's time of FedAvg, FedAsync and FedBuff for FedCompass's.
    pub ratios: [f64; 3],
    /// The reference's accuracy of FedCompass and of FedAvg.
    pub accuracies: [f64; 2],
}

/// The others, in the order of [`Row::ratios`].
pub const OTHERS: [(&str, Schedulers); 3] =
    [("fedavg", Schedulers::FedAvg), ("fedasync", Schedulers::FedAsync), ("fedbuff", Schedulers::FedBuff)];

use Parts::{Classes, Dirichlet};
use Speeds::{Equal, Exponential, Normal, Slow};

/// The rows.
pub const ROWS: [Row; 8] = [
    row("class-equal", Classes, Equal, [0.85, 1.80, 1.23], [0.924, 0.929]),
    row("class-normal", Classes, Normal, [2.00, 5.76, 3.40], [0.947, 0.919]),
    row("class-slow", Classes, Slow, [1.56, 2.90, 2.00], [0.880, 0.855]),
    row("class-exp", Classes, Exponential, [0.93, 2.82, 2.21], [0.797, 0.870]),
    row("dir-equal", Dirichlet, Equal, [0.84, 1.38, 1.10], [0.970, 0.972]),
    row("dir-normal", Dirichlet, Normal, [1.38, 1.57, 1.29], [0.976, 0.974]),
    row("dir-slow", Dirichlet, Slow, [2.33, 1.49, 1.34], [0.970, 0.958]),
    row("dir-exp", Dirichlet, Exponential, [2.52, 1.93, 1.33], [0.963, 0.964]),
];

const fn row(
    name: &'static str,
    parts: Parts,
    speeds: Speeds,
    ratios: [f64; 3],
    accuracies: [f64; 2],
) -> Row {
    Row { name, parts, speeds, ratios, accuracies }
}

impl Row {
    /// The accuracy that is to be reached.
    #[must_use]
    pub(crate) fn goal(&self) -> f64 {
        if self.parts == Classes { 0.85 } else { 0.90 }
    }

    /// A run of one schedule.
    ///
    /// # Errors
    /// A description of the failure.
    pub fn run(&self, scheduler: Schedulers, seed: u64) -> Result<Course, String> {
        let (parts, speeds) = (self.parts, self.speeds);
        let race = Race { scheduler, parts, speeds, least_steps: LEAST, rate: RATE, hyper: false };
        let course = race.run(seed, COMPARED_AT)?;
        // Most runs reach it much earlier; the others run longer.
        match course.reaches(self.goal()) > COMPARED_AT {
            true => race.run(seed, f64::INFINITY),
            false => Ok(course),
        }
    }

    /// Whether a ratio is as required, where something is: with normal speeds all, with equal ones FedAvg's.
    #[must_use]
    pub(crate) fn holds(&self, other: usize, ratio: f64) -> Option<bool> {
        let near = (ratio / self.ratios[other] - 1.0).abs() <= RATIO;
        match self.speeds {
            Normal => Some(near && ratio >= [1.2, 1.3, 1.15][other]),
            Equal if other == 0 => Some((0.75..=1.0).contains(&ratio)),
            _ => None,
        }
    }

    /// Whether an accuracy is as near to the reference's as is allowed.
    #[must_use]
    pub(crate) fn is_accurate(&self, which: usize, found: f64) -> bool {
        (found - self.accuracies[which]).abs() <= if self.parts == Classes { 0.05 } else { 0.03 }
    }
}
