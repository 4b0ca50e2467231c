//! The subcommands of `driftless-sim`, and the errors and output helpers that they share.

/// Like `println!`, but exits instead of panicking if the output cannot be written.
macro_rules! say {
    ($($text:tt)*) => {{
        use std::io::Write as _;
        if let Err(error) = writeln!(std::io::stdout(), $($text)*) {
            $crate::commands::output_failed(&error)
        }
    }};
}

mod living;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod record;
pub mod replay;
pub mod replay_fedcompass;
pub mod run;
pub mod script;
pub mod search;
pub mod sweep;
pub mod table;
pub mod traces;

use crate::session_folder::FolderError;

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// A usage error: exit code 2.
    #[error("{0}")]
    Usage(String),
    /// The command ran and failed: exit code 1.
    #[error("{0}")]
    Failed(String),
}

impl CommandError {
    /// Naming the wrong folder is a usage error; a damaged folder is a failure.
    fn from_folder(error: FolderError) -> CommandError {
        match error {
            FolderError::NoSession(_) | FolderError::Several { .. } => CommandError::Usage(error.to_string()),
            damaged => CommandError::Failed(damaged.to_string()),
        }
    }
}

/// Exits after a failed write. A closed pipe, as with `head`, is not a failure.
fn output_failed(error: &std::io::Error) -> ! {
    if error.kind() == std::io::ErrorKind::BrokenPipe {
        std::process::exit(0);
    }
    eprintln!("error: cannot write to standard output: {error}");
    std::process::exit(1)
}

/// The number of simulations to run in parallel: one per CPU core unless specified.
fn threads(requested: Option<usize>) -> usize {
    requested.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, Into::into))
}
