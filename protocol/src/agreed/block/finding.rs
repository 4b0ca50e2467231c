//! The outcome of a voter's spot check of a contribution.

use std::fmt;

use bincode::{Decode, Encode};

use super::Slot;
use crate::basics::identity::PeerKey;

/// A voter's statement about one contribution. Losses differ between machines, so no other peer can verify it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Finding {
    /// The contribution's author.
    pub member: PeerKey,
    /// The contribution's slot.
    pub slot: Slot,
    /// Why it failed. `None` if it passed, which withdraws the voter's earlier findings about the member.
    pub defect: Option<Defect>,
}

/// Why a contribution failed a spot check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Defect {
    /// All its values are zero.
    Zeros,
    /// It lowers the loss on its own samples no more than random values would.
    NoEffect,
    /// It raises the loss on its own samples.
    RaisesLoss,
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Defect::Zeros => "its update was all zeros",
            Defect::NoEffect => "its update did not lower the loss on its own samples",
            Defect::RaisesLoss => "its update raised the loss on its own samples",
        })
    }
}
