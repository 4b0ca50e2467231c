//! A model that a program outside Driftless defines and trains, such as a PyTorch script.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Init, ModelError, Placement, Tensor, within};

/// The most ranks that one member may stand for.
pub(crate) const MAX_GROUP_SIZE: u16 = 256;

/// A tensor's extent has 32 bits.
const MAX_PARAMETERS: u64 = 4_000_000_000;

/// A model whose architecture the protocol does not know. Its parameters are one flat tensor, and one sample counts as
/// one token. The manifest's companion file lists the names and shapes of the tensors that it consists of.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExternalShape {
    /// The number of trained parameters.
    pub parameters: u64,
    /// The number of ranks that the session's creator may train with. Other members get theirs with their invitations.
    pub creator_group_size: u16,
}

impl ExternalShape {
    /// The name of the flat tensor.
    pub const TENSOR: &str = "parameters";

    pub(super) fn check(&self) -> Result<(), ModelError> {
        within(&[
            ("the number of trained parameters", self.parameters, 1, MAX_PARAMETERS),
            ("creator_group_size", self.creator_group_size.into(), 1, MAX_GROUP_SIZE.into()),
        ])
    }

    pub(super) fn tensors(&self) -> Vec<Tensor> {
        let shape = vec![u32::try_from(self.parameters).unwrap_or(u32::MAX)];
        vec![Tensor { name: Self::TENSOR.into(), shape, init: Init::Zero, placement: Placement::Split }]
    }
}
