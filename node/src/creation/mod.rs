//! Creates a session: from what its creator asks for to a signed manifest and the files that it names.
//!
//! | File | Job |
//! |---|---|
//! | `request` | what `new`, `demo` and `plan` ask for |
//! | `source/` | one file for each thing that a session can start from |
//! | `config`, `listing`, `draft` | the manifest, its list of files, and its rules and signature |
//! | `expected` | the peers that the creator expects, and the settings that the planner chooses for them |
//! | `fine_tuning`, `tuning`, `hub/` | a pretrained model's memory, hyperparameters and download |
//! | `successor/` | a session that continues another |
//! | `disclosure`, `validation` | who gets the dataset, and what is held out of it |
//!
//! The default hyperparameters are in `driftless-presets`, because the simulator shares them.

pub(crate) mod config;
pub(crate) mod disclosure;
mod draft;
mod epochs;
pub(crate) mod fine_tuning;
pub(crate) mod forecast;
pub(crate) mod gpu_memory;
pub(crate) mod hub;
mod listing;
pub(crate) mod original;
pub(crate) mod outlook;
pub(crate) mod request;
pub(crate) mod scratch;
pub(crate) mod source;
pub(crate) mod successor;
pub(crate) mod tuning;
pub(crate) mod validation;
pub(crate) mod whole_job;

pub(crate) use driftless_presets::{presets, step_size, tables};
