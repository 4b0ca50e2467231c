//! `driftless __labels`: asks a session's members for the hashes with which a script compares its class lists and vocabularies.

use std::path::Path;

use driftless_runtime::store::Folder;

use super::sessions::{SessionArgument, about};
use crate::daemon::local_socket::{Verb, ask};
use crate::error::CommandError;
use crate::terminal::output::Output;

pub(crate) async fn run(dir: &Path, which: &SessionArgument, output: Output) -> Result<(), CommandError> {
    ask(&Folder::open(dir)?, about(Verb::Labels, which))
        .await?
        .iter()
        .for_each(|answer| output.object(answer));
    Ok(())
}
