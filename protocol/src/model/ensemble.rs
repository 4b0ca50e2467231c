//! Several small MLPs on the same inputs, each trained on its own loss, as in TabM (Gorishniy et al. 2025, arXiv 2410.24210).
//!
//! They are stored as one MLP whose output is the mean of theirs. Its hidden matrices are block-diagonal, and the members share the last bias.

use std::ops::Range;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{DenseShape, Init, ModelError, Tensor, within};

/// The first layer starts at a tenth of He's scale, so that an input without information adds no noise.
const QUIET_INPUTS: u32 = 100;

/// The dimensions of an ensemble of MLPs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EnsembleShape {
    /// Values of a row.
    pub inputs: u32,
    /// The number of MLPs.
    pub members: u16,
    /// Units of each member's hidden layers.
    pub hidden: u32,
    /// Hidden layers.
    pub layers: u16,
    /// The number of classes, or 1 for regression.
    pub outputs: u32,
}

impl EnsembleShape {
    /// The one MLP that holds all members.
    pub fn whole(self) -> DenseShape {
        let EnsembleShape { inputs, members, hidden, layers, outputs } = self;
        DenseShape { inputs, hidden: hidden.saturating_mul(members.into()), layers, outputs }
    }

    pub(super) fn check(&self) -> Result<(), ModelError> {
        within(&[("members", self.members.into(), 1, 64), ("layers", self.layers.into(), 1, 64)])?;
        self.whole().check()
    }

    pub(super) fn tensors(&self) -> Vec<Tensor> {
        let (mut tensors, members) = (self.whole().tensors(), u32::from(self.members));
        for (weight, layer) in tensors.iter_mut().step_by(2).zip(0..) {
            weight.init = match layer {
                0 => Init::He { inputs: self.inputs.saturating_mul(QUIET_INPUTS) },
                _ if layer == self.layers => {
                    Init::He { inputs: self.hidden.saturating_mul(members * members) }
                }
                _ => Init::Blocks { side: self.hidden },
            };
        }
        tensors
    }

    /// Where each layer's matrix lies among the parameters.
    pub(crate) fn weights(&self) -> Vec<Range<usize>> {
        let ranges = self.tensors().into_iter().scan(0, |end, tensor| {
            let start = std::mem::replace(end, *end + tensor.len() as usize);
            Some(start..*end)
        });
        ranges.step_by(2).collect()
    }
}
