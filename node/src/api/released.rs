//! Paths of earlier releases, for programs that were written against them. Nothing in this workspace uses them.

pub use crate::cli::{demo, local_socket, output, report, settings, settings as config};
pub use crate::engine::{
    device, memory, parameters, predictor, quality, quality_page, thread as compute_worker,
};
pub use crate::founding::{presets, step_size, tables, terms, texts, tuning};
pub use crate::session::{driver, node, slow_line, wait};
pub use crate::store::{held_out, thread as store_thread};

/// Both are in `cli`.
pub mod commands {
    pub use crate::cli::run;
    pub use crate::error::CommandError;
}

/// Arguments stand with their commands.
pub mod args {
    pub use crate::cli::commands::StateArgument;
    pub use crate::cli::commands::audit::AuditArguments;
    pub use crate::cli::commands::bench::{
        BenchArguments, BenchBlobsArguments, BenchCommand, BenchSlotArguments, ServeBlobsArguments,
    };
    pub use crate::cli::commands::eval::EvalArguments;
    pub use crate::cli::commands::export::{ExportArguments, NumberType};
    pub use crate::cli::commands::guests::{InviteArguments, RevokeArguments, RoleName};
    pub use crate::cli::commands::history::HistoryArguments;
    pub use crate::cli::commands::identity::IdentityArguments;
    pub use crate::cli::commands::import::ImportArguments;
    pub use crate::cli::commands::join::JoinArguments;
    pub use crate::cli::commands::members::MembersArguments;
    pub use crate::cli::commands::new::table::{GapsName, TableArguments};
    pub use crate::cli::commands::new::{NewArguments, PacingName};
    pub use crate::cli::commands::peer::PeerArguments;
    pub use crate::cli::commands::plan::PlanArguments;
    pub use crate::cli::commands::predict::PredictArguments;
    pub use crate::cli::commands::run::RunArguments;
    pub use crate::cli::commands::sample::SampleArguments;
    pub use crate::cli::commands::sessions::{
        EndArguments, ResetArguments, ResumeArguments, SessionArgument,
    };
    pub use crate::cli::commands::verify::VerifyArguments;
    pub use crate::cli::demo::DemoArguments;
    pub use crate::cli::kept::PrivacyArguments;
    pub use crate::cli::settings::NetworkArguments;
    pub use crate::cli::{Arguments, Command};
}
