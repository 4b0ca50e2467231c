//! FedCompass: a semi-asynchronous scheduler that assigns each client a number of local steps such that
//! groups of clients finish together.
//!
//! Source: Li et al. 2024, arXiv 2309.14675, and what its reference implementation does (appfl 1.12.0).
//!
//! | paper | here |
//! |---|---|
//! | Q_min, Q_max | `least_steps`, `most_steps` |
//! | lambda | `latest` |
//! | S_i, T_a, T_max | [`Client::pace`], [`Group::expected`], [`Group::latest`] |
//! | the global buffer | [`Schedule::late`] |
//! | st(tau) | [`Staleness::weight`] |
//!
//! The reference implementation can lose updates, forget clients or wait forever. [`Schedule`]
//! reproduces these faults only if [`Compat`] is set.

mod schedule;
mod staleness;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::Codec;
use super::numbers::need;
use super::{MethodNumberError, StreamingDiLoCo};

pub use schedule::{Branch, Client, Group, Outcome, Schedule, Update, Weighted};
pub use staleness::Staleness;

/// The method's hyperparameters.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FedCompass {
    /// The largest number of local steps assigned to a client.
    pub most_steps: u32,
    /// The smallest number of local steps assigned to a client.
    #[serde(default = "auto")]
    pub least_steps: LeastSteps,
    /// The weight of a new measurement in the moving average of a client's step time.
    #[serde(default = "momentum")]
    pub momentum: f64,
    /// A group's deadline relative to its expected duration: 1.2 waits 20% longer.
    #[serde(default = "latest")]
    pub latest: f64,
    /// The server learning rate, which applies in full if no update is stale.
    #[serde(default = "alpha")]
    pub alpha: f64,
    /// How stale updates are down-weighted.
    #[serde(default = "staleness")]
    pub staleness: Staleness,
    /// Encoding of updates.
    pub codec: Codec,
}

fn auto() -> LeastSteps {
    LeastSteps::Auto
}

fn momentum() -> f64 {
    0.9
}

fn latest() -> f64 {
    1.2
}

fn alpha() -> f64 {
    0.9
}

fn staleness() -> Staleness {
    Staleness::Polynomial { a: 0.5 }
}

impl FedCompass {
    /// Replicated arrays: the outer parameters.
    pub(crate) const ARRAYS: usize = 1;

    /// The paper's hyperparameters, with the given largest number of steps.
    pub fn of(most_steps: u32, codec: Codec) -> FedCompass {
        let (least_steps, momentum, latest) = (auto(), momentum(), latest());
        FedCompass {
            most_steps,
            least_steps,
            momentum,
            latest,
            alpha: alpha(),
            staleness: staleness(),
            codec,
        }
    }

    /// The scheduler's settings.
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            most_steps: self.most_steps,
            least_steps: self.least_steps,
            momentum: self.momentum,
            latest: self.latest,
            alpha: self.alpha,
            staleness: self.staleness,
            compat: None,
        }
    }

    /// Checks that the hyperparameters are within their bounds.
    pub fn check(&self) -> Result<(), MethodNumberError> {
        let most = (1..=StreamingDiLoCo::MAX_STEPS).contains(&self.most_steps);
        need(most, "most_steps", self.most_steps, "1 to 1048576")?;
        if let LeastSteps::Steps(steps) = self.least_steps {
            need((1..=self.most_steps).contains(&steps), "least_steps", steps, "auto, or 1 to most_steps")?;
        }
        let share = |number: f64| number > 0.0 && number <= 1.0;
        need(share(self.momentum), "momentum", self.momentum, "above 0 and at most 1")?;
        need((1.0..=10.0).contains(&self.latest), "latest", self.latest, "1 to 10")?;
        need(share(self.alpha), "alpha", self.alpha, "above 0 and at most 1")?;
        self.staleness.check()
    }
}

/// The scheduler's settings.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Rules {
    /// The largest number of local steps assigned to a client.
    pub most_steps: u32,
    /// The smallest number of local steps assigned to a client.
    pub least_steps: LeastSteps,
    /// The weight of a new measurement in the moving average of a client's step time.
    pub momentum: f64,
    /// A group's deadline relative to its expected duration: 1.2 waits 20% longer.
    pub latest: f64,
    /// The server learning rate, which applies in full if no update is stale.
    pub alpha: f64,
    /// How stale updates are down-weighted.
    pub staleness: Staleness,
    /// Behaves exactly like the reference implementation, including its faults.
    pub compat: Option<Compat>,
}

/// Settings for compatibility with the reference implementation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compat {
    /// The number of clients that its aggregator was configured with.
    pub clients: Option<u32>,
}

/// The fewest local steps that a client is given.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LeastSteps {
    /// As many as the slowest client does while the fastest does the most.
    Auto,
    /// A fixed number.
    Steps(u32),
}

impl LeastSteps {
    /// The number for these clients. It uses their compute time without network latency: with few steps,
    /// latency would dominate a distant client's step time, and it would be assigned even fewer.
    fn of(self, most: u32, clients: &[Client]) -> u32 {
        let LeastSteps::Steps(steps) = self else {
            let own = clients.iter().all(|client| client.step > 0.0 || client.pace == 0.0);
            let times = clients.iter().map(|client| if own { client.step } else { client.pace });
            let known = times.filter(|time| *time > 0.0);
            let (fastest, slowest) = known.fold((f64::INFINITY, 0.0_f64), |(fastest, slowest), pace| {
                (fastest.min(pace), slowest.max(pace))
            });
            return if slowest == 0.0 { most } else { ((f64::from(most) * fastest / slowest) as u32).max(1) };
        };
        steps
    }
}
