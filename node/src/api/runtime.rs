//! The stable part of the internal crate `driftless-runtime`. Each item is listed, since all that is public here is promised.

/// Adapts the training engine of `driftless_compute` to a session.
pub mod engine {
    #[doc(hidden)]
    pub use driftless_presets::parameters;
    pub use driftless_runtime::engine::{
        EngineSetupError, RAMP, TrainerEngine, check_size, data_for, shape_of, total_memory,
    };

    /// Selects the CPU or GPU that a session trains on, and its resource limits.
    pub mod device {
        pub use driftless_runtime::engine::device::{Compute, Device, Share, cores};
    }

    #[doc(hidden)]
    pub mod memory {
        pub use driftless_runtime::engine::memory::{give_back, total};
    }

    /// Predictions of a tabular model.
    pub mod predictor {
        pub use driftless_runtime::engine::predictor::Predictor;
    }

    /// Validation metrics of a tabular model.
    pub mod quality {
        pub use driftless_runtime::engine::quality::{Class, Classes, Quality, Values, likeliest};
    }

    #[doc(hidden)]
    pub mod quality_page {
        pub use driftless_runtime::engine::quality_page::{Judged, page};
    }

    #[doc(hidden)]
    pub mod thread {
        pub use driftless_runtime::engine::thread::ComputeWorker;
    }
}

/// Reconstructs a session's latest state from its folder, read-only, whether or not a node is running.
pub mod offline {
    pub use driftless_runtime::offline::{Offline, OfflineError, find, names, pick};
}

/// Runs sessions: a `node` owns the identity and sockets, and a `driver` per session connects the protocol to them.
pub mod session {
    /// What a running session reports.
    pub mod driver {
        pub use driftless_runtime::session::driver::{DriverError, SessionEvent, SessionStatus};
    }

    /// A running node: one identity, one control plane, any number of sessions.
    pub mod node {
        #[doc(hidden)]
        pub use driftless_runtime::session::node::InvitationOptions as Wish;
        pub use driftless_runtime::session::node::{
            EVERYWHERE, InvitationOptions, JoinProgress, Listen, Node, NodeError, NodeOptions, Reach,
            SessionControl, SessionEvent, SessionFiles, SessionFiles as FoundingFiles, SessionHandle,
            SessionOptions, SessionStatus, genesis_state,
        };
    }

    #[doc(hidden)]
    pub mod slow_line {
        pub use driftless_runtime::session::slow_line::{SlowLine, SlowLink};
    }

    #[doc(hidden)]
    pub mod wait {
        pub use driftless_runtime::session::wait::{Matter, Scene, Wait};
    }
}

/// Statistics of the sites of a federated session, from its chain.
pub mod silos {
    pub use driftless_runtime::offline::silos::{HEAD, Silo, cells, silos};
}

/// A peer's persistent storage: one data folder, with one store per session.
///
/// Open a [`Folder`](store::Folder), take its lock, and open a [`SessionStore`](store::SessionStore) for each session,
/// which returns the data that the session recovers from. All calls block.
pub mod store {
    pub use driftless_runtime::store::{
        ChainReader, EngineFiles, Folder, FolderLock, Listing, Options, ReadBlock, SessionFolder,
        SessionStore, StoreError, StoreReader, TornTail, Warning, check_reset, check_taking, newest_snapshot,
        read_committees, read_listing, read_snapshot, snapshot_heights, snapshot_path,
    };

    #[doc(hidden)]
    pub use super::{offline, silos, verify};

    /// The validation metrics that sites reported.
    pub mod held_out {
        pub use driftless_runtime::store::held_out::{Figures, ValidationMetrics, all, keep, sum};
    }

    #[doc(hidden)]
    pub mod thread {
        pub use driftless_runtime::store::thread::{StoreThread, Sweep};
    }
}

/// Verifies a session from its folder alone.
pub mod verify {
    pub use driftless_runtime::offline::verify::{
        Followed, FoundedOn, Problem, Step, Verified, charter_of, follow, verify,
    };
}
