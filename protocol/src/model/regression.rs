//! A regression model that is fitted exactly. Its one tensor has the coefficients, and room for all that the sites add up.

use std::ops::Range;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Init, ModelError, Placement, Tensor, within};

/// The sizes of an exact fit. They follow from the table's schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegressionShape {
    /// Values of a row.
    pub inputs: u32,
    /// The number of classes, or 1 for a numeric label.
    pub outputs: u32,
    /// The number of sites. Every sum has all of them.
    pub sites: u16,
    /// The coefficients of all equations.
    pub coefficients: u32,
    /// The questions on which each site votes in the first round.
    pub votes: u32,
    /// The sums beyond the log-likelihood, the score and the information.
    pub further_sums: u32,
}

/// Where the parts of a fit lie in its tensor.
#[derive(Clone, Debug)]
pub struct RegressionLayout {
    /// The coefficients of the standardized columns.
    pub coefficients: Range<usize>,
    /// The number of finished rounds.
    pub rounds: usize,
    /// The beginning of each site's key.
    pub keys: Range<usize>,
    /// The votes of the first round.
    pub votes: Range<usize>,
    /// The digits of the sums: the log-likelihood, the score, the information's lower triangle by rows, and the further ones.
    pub sums: Range<usize>,
}

impl RegressionShape {
    /// The name of the tensor.
    pub const TENSOR: &str = "fit";
    /// The most coefficients. The sums grow with their square.
    pub const MAX_COEFFICIENTS: u32 = 200;
    /// The most sites, which is what one masked sum can have.
    pub const MAX_SITES: u16 = 32;
    /// The values that one sum takes.
    pub const DIGITS: usize = 6;

    /// Where the parts lie.
    pub fn layout(&self) -> RegressionLayout {
        let rounds = self.coefficients as usize;
        let keys = rounds + 1..rounds + 1 + 2 * usize::from(self.sites);
        let votes = keys.end..keys.end + self.votes as usize;
        let sums = 1 + rounds + rounds * (rounds + 1) / 2 + self.further_sums as usize;
        let sums = votes.end..votes.end + Self::DIGITS * sums;
        RegressionLayout { coefficients: 0..rounds, rounds, keys, votes, sums }
    }

    pub(super) fn check(&self) -> Result<(), ModelError> {
        within(&[
            ("inputs", self.inputs.into(), 1, 1 << 16),
            ("outputs", self.outputs.into(), 1, 1 << 10),
            ("sites", self.sites.into(), 1, Self::MAX_SITES.into()),
            ("coefficients", self.coefficients.into(), 1, Self::MAX_COEFFICIENTS.into()),
            ("votes", self.votes.into(), 0, 1 << 16),
            ("further_sums", self.further_sums.into(), 0, 1 << 16),
        ])
    }

    pub(super) fn tensors(&self) -> Vec<Tensor> {
        let shape = vec![self.layout().sums.end as u32];
        vec![Tensor { name: Self::TENSOR.into(), shape, init: Init::Zero, placement: Placement::Split }]
    }
}
