//! The values of `--method`: the presets of [`MethodName`], and the papers' two baselines.

use std::fmt;
use std::str::FromStr;

use driftless_protocol::method::{Combine, MethodName};

use crate::TermsError;
use crate::presets::Overrides;

/// The outer learning rate and Nesterov momentum of Douillard et al. 2023, "DiLoCo", arXiv 2311.08105.
const DILOCO: (f32, f32) = (0.7, 0.9);

/// A method as users name it. Both baselines are FedAvg's uncompressed rounds, in which peers wait for each result, on any dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamedMethod {
    /// A method with a preset of its own.
    Preset(MethodName),
    /// Plain DiLoCo: the outer step has momentum.
    DiLoCo,
    /// The parameters are averaged after every step.
    Synchronous,
}

impl NamedMethod {
    /// The preset that it starts from.
    #[must_use]
    pub fn preset(self) -> MethodName {
        if let NamedMethod::Preset(name) = self { name } else { MethodName::FedAvg }
    }

    /// Whether each peer must have data of its own.
    #[must_use]
    pub fn is_for_sites(self) -> bool {
        matches!(self, NamedMethod::Preset(name) if name.is_for_sites())
    }

    /// The name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            NamedMethod::Preset(name) => name.as_str(),
            NamedMethod::DiLoCo => "diloco",
            NamedMethod::Synchronous => "synchronous",
        }
    }

    /// The `given` overrides with this method. A baseline keeps the planner from compressing the mean. It fails if `synchronous` is
    /// given a longer period.
    pub fn overrides(self, given: Overrides) -> Result<Overrides, TermsError> {
        let given = Overrides { method: Some(self.preset()), ..given };
        let exact = Overrides { combine: given.combine.or(Some(Combine::Mean)), ..given };
        match (self, given.period) {
            (NamedMethod::Preset(_), _) => Ok(given),
            (NamedMethod::DiLoCo, _) => Ok(Overrides {
                outer_learning_rate: given.outer_learning_rate.or(Some(DILOCO.0)),
                outer_momentum: given.outer_momentum.or(Some(DILOCO.1)),
                ..exact
            }),
            (NamedMethod::Synchronous, None | Some(1)) => Ok(Overrides { period: Some(1), ..exact }),
            (NamedMethod::Synchronous, Some(_)) => Err(TermsError::Unused {
                option: "--period",
                reason: "does not apply to synchronous, which averages after every step; leave it out",
            }),
        }
    }
}

impl From<MethodName> for NamedMethod {
    fn from(name: MethodName) -> NamedMethod {
        NamedMethod::Preset(name)
    }
}

impl fmt::Display for NamedMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for NamedMethod {
    type Err = String;

    fn from_str(text: &str) -> Result<NamedMethod, String> {
        match [NamedMethod::DiLoCo, NamedMethod::Synchronous].into_iter().find(|one| one.as_str() == text) {
            Some(baseline) => Ok(baseline),
            None => {
                text.parse().map(NamedMethod::Preset).map_err(|error| format!("{error}, diloco, synchronous"))
            }
        }
    }
}
