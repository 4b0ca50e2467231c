//! The subcommands. Each file holds a command's arguments, help, implementation and tests.

pub mod audit;
pub mod bench;
pub mod chat;
pub(crate) mod dashboard;
pub(crate) mod devices;
pub(crate) mod doctor;
pub mod eval;
pub mod export;
pub mod guests;
pub mod history;
pub mod identity;
pub mod import;
pub(crate) mod invitations;
pub mod join;
pub(crate) mod list;
pub mod manuals;
pub mod members;
pub mod new;
mod open_sessions;
pub mod peer;
pub mod plan;
pub mod predict;
pub(crate) mod pretrained;
pub mod preview;
pub(crate) mod remove;
pub mod run;
pub mod sample;
pub(crate) mod service;
pub mod sessions;
pub(crate) mod set;
pub(crate) mod stop;
pub mod verify;

use clap::Args;

use crate::engine::table::TableSettings;

/// Selects the session whose stored state a command reads.
#[derive(Debug, Clone, Args)]
pub struct StateArgument {
    /// The session's name or a prefix of its id, or the path of a data folder or session folder.
    pub session: Option<String>,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ColumnArgument {
    /// The column of --data that holds the texts or the messages of a language model, or two columns that hold a
    /// question and its answer [default: detected from the columns' names].
    #[arg(id = "column", long, value_name = "NAME[,NAME]", value_delimiter = ',', requires = "data")]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Tables")]
pub(crate) struct TableFileFlags {
    /// The sheet to read from each workbook [default: the first visible one that holds a table].
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// What to do with rows of these files that have missing values [default: the session's setting].
    #[arg(long = "missing", alias = "gaps", value_enum, value_name = "ACTION")]
    missing: Option<new::table::GapsName>,
}

impl From<TableFileFlags> for TableSettings {
    fn from(flags: TableFileFlags) -> TableSettings {
        TableSettings { sheet: flags.sheet, missing: flags.missing.map(Into::into) }
    }
}

#[derive(Debug, Args)]
pub(crate) struct BestFlag {
    /// Use the certified state with the lowest validation loss instead of the latest (tables only).
    #[arg(long)]
    pub best: bool,
}
