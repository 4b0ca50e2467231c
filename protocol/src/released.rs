//! Paths of earlier releases, for programs that were written against them. Nothing in this workspace uses them.

pub use crate::agreed::{
    archive, block, charter, circle, committee, control, coordination, election, invitation, manifest,
    membership, state, transition,
};
pub use crate::basics::{holdings, identity, mutant, positions, rate, time};
pub use crate::method::{codec, masking};
pub use crate::model::{genesis, layout};
pub use crate::session::collect::slots as slot;
pub use crate::session::contribute::{training, worker};
pub use crate::session::decide::consensus;
pub use crate::session::event;
pub use crate::session::follow::catch_up;
pub use crate::session::one_byte::batch;

/// Deadlines are in `session::collect`, the pace of writes in `session::follow`.
pub mod schedule {
    pub use crate::session::collect::{deadlines, grace};
    pub use crate::session::follow::{cadence, writes};
}

/// The encoding is in `basics`, its limits in `agreed`, messages in `session`.
pub mod wire {
    pub use crate::agreed::limits;
    pub use crate::basics::wire::*;
    pub use crate::session::message::*;
}

/// The former name of [`Priorities`](crate::session::Priorities).
#[deprecated = "renamed to Priorities"]
pub type Turns = crate::session::Priorities;

impl crate::session::Session {
    /// The former name of [`priorities`](Self::priorities).
    #[deprecated = "renamed to priorities"]
    pub fn turns(&self) -> crate::session::Priorities {
        self.priorities()
    }
}

impl crate::agreed::manifest::Manifest {
    /// The former way to ask for `features().hashed_split`.
    #[doc(hidden)]
    pub fn has_hashed_split(&self) -> bool {
        self.features().hashed_split
    }
}

impl crate::agreed::charter::Charter {
    /// The former way to ask for `features.early_stopping`.
    #[doc(hidden)]
    pub fn stops_early(&self) -> bool {
        self.features.early_stopping
    }

    /// The former way to ask for `features.round_keys`.
    #[doc(hidden)]
    pub fn has_round_keys(&self) -> bool {
        self.features.round_keys
    }
}
