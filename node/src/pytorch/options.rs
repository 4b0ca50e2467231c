//! The user's settings for the package's trainer.

use std::ffi::OsString;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The value of `--precision`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Precision {
    Float32,
    Bfloat16,
    Float16,
}

/// Those that are not given are left to the trainer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TrainerOptions {
    pub precision: Option<Precision>,
    pub tokens_per_pass: Option<u32>,
    pub compiles: Option<bool>,
    pub runs_code: bool,
}

impl TrainerOptions {
    pub(crate) fn flags(self) -> impl Iterator<Item = OsString> {
        let precision = self.precision.and_then(|precision| precision.to_possible_value());
        let flags = [
            precision.map(|value| format!("--precision={}", value.get_name())),
            self.tokens_per_pass.map(|tokens| format!("--tokens-per-pass={tokens}")),
            self.compiles.map(|compiles| if compiles { "--compile" } else { "--no-compile" }.into()),
            self.runs_code.then(|| "--trust-remote-code".into()),
        ];
        flags.into_iter().flatten().map(Into::into)
    }
}
