//! FedCompass: clients of any speed are given the local steps with which a group of them arrives together.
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
//! Where the reference loses updates, forgets clients or waits for ever, [`Schedule`] does not, unless [`Compat`] asks for it.

mod schedule;
mod staleness;
#[cfg(test)]
mod tests;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::codec::Codec;
use super::numbers::need;
use super::{MethodNumberError, StreamingDiLoCo, SyncSchedule};

pub use schedule::{Branch, Client, Group, Outcome, Schedule, Update, Weighted};
pub use staleness::Staleness;

/// The method's numbers.
#[derive(Clone, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FedCompass {
    /// The most local steps that a client is given.
    pub most_steps: u32,
    /// The fewest.
    #[serde(default = "auto")]
    pub least_steps: LeastSteps,
    /// Share of the new measurement in a client's pace.
    #[serde(default = "momentum")]
    pub momentum: f64,
    /// How much longer than expected a group waits: 1.2 is a fifth.
    #[serde(default = "latest")]
    pub latest: f64,
    /// What an aggregation moves the parameters by, where all updates are fresh.
    #[serde(default = "alpha")]
    pub alpha: f64,
    /// What older updates weigh.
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
    pub const ARRAYS: usize = 1;

    /// The numbers of the paper, for so many steps at most.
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

    /// What its schedule goes by.
    pub fn rules(&self) -> Rules {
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

    /// When an update is due that has the most steps.
    pub fn schedule(&self) -> SyncSchedule {
        SyncSchedule { first: self.most_steps, stagger: self.most_steps, period: self.most_steps }
    }

    /// Refuses numbers that no session can run with.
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

/// What a schedule goes by.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Rules {
    /// The most local steps that a client is given.
    pub most_steps: u32,
    /// The fewest.
    pub least_steps: LeastSteps,
    /// Share of the new measurement in a client's pace.
    pub momentum: f64,
    /// How much longer than expected a group waits: 1.2 is a fifth.
    pub latest: f64,
    /// What an aggregation moves the parameters by, where all updates are fresh.
    pub alpha: f64,
    /// What older updates weigh.
    pub staleness: Staleness,
    /// Does what the reference does, its faults included.
    pub compat: Option<Compat>,
}

/// The reference implementation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compat {
    /// How many clients its aggregator was told of.
    pub clients: Option<u32>,
}

/// The fewest local steps that a client is given.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LeastSteps {
    /// As many as the slowest client does while the fastest does the most.
    Auto,
    /// So many.
    Steps(u32),
}

impl LeastSteps {
    /// The number for these clients. What their steps take counts, not how far away they are: with few steps the way would be
    /// most of a client's pace, and so slow a client would be given even fewer.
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
