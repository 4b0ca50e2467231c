//! The files that commands read and write. No output may replace what the command reads, or what its session needs.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use driftless_output::{Inputs, ModelFolder, OutputFile};

use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::store::SessionFolder;

/// A session's folder, the private training data that it names, and the key, settings and models of its data folder.
pub(crate) fn session_inputs(session: &SessionFolder) -> Inputs {
    let data_folder = session.path().ancestors().nth(2);
    let shared = ["identity", "config.toml", "network.toml", "sessions", "imports"]
        .map(|name| Some(data_folder?.join(name)));
    Inputs::new([session.path()])
        .and(shared.into_iter().flatten())
        .and(session.private_data().unwrap_or_default())
}

/// Replaces the file at `path`, unless it is one of `inputs`.
pub(crate) fn write(path: &Path, bytes: impl AsRef<[u8]>, inputs: &Inputs) -> Result<(), CommandError> {
    OutputFile::new(path, inputs).and_then(|file| file.write(bytes.as_ref())).map_err(failed(path))
}

/// Moves a model into the folder `out`.
pub(crate) fn commit(folder: ModelFolder, out: &Path, output: Output) -> Result<(), CommandError> {
    for kept in folder.commit().map_err(failed(out))? {
        output.note(&format!(
            "note: {} is your own, so it is kept instead of the one for this model",
            kept.display()
        ));
    }
    Ok(())
}

/// Reads a text of at most `limit` bytes, from a file or a pipe.
pub(crate) fn read_text(path: &Path, limit: u64) -> Result<String, CommandError> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(limit + 1).read_to_end(&mut bytes)).map_err(failed(path))?;
    let text = match bytes.len() as u64 > limit {
        true => Err(io::Error::other(format!("the file is longer than {limit} bytes; is it the right one?"))),
        false => String::from_utf8(bytes).map_err(io::Error::other),
    };
    text.map_err(failed(path))
}

/// Adds the file's name to an I/O error.
pub(crate) fn failed(path: &Path) -> impl Fn(io::Error) -> CommandError {
    move |source| CommandError::File { path: PathBuf::from(path), source }
}
