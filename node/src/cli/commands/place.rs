//! `driftless __place`: moves a model that the Python package has saved into its output folder, by the rule of `export`.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use driftless_output::{Inputs, ModelFolder};

use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// A folder on the same file system with the model's files. Without it, the output folder is only checked.
    #[arg(long)]
    from: Option<PathBuf>,
    /// The output folder.
    #[arg(long)]
    out: PathBuf,
    /// The base model's folder.
    #[arg(long)]
    base: Option<PathBuf>,
}

pub(crate) fn run(Options { from, out, base }: &Options, output: Output) -> Result<(), CommandError> {
    let inputs = Inputs::new(base);
    let Some(from) = from else { return ModelFolder::check(out, &inputs).map_err(files::failed(out)) };
    let folder = ModelFolder::new(out, inputs).map_err(files::failed(out))?;
    let moved = fs::remove_dir(folder.staging()).and_then(|()| fs::rename(from, folder.staging()));
    moved.map_err(files::failed(out))?;
    files::commit(folder, out, output)
}
