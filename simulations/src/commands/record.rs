//! `driftless-sim record`: converts a real session into a scenario file.

use std::path::PathBuf;

use driftless_output::Inputs;
use serde_json::json;

use super::CommandError;
use crate::record::record;
use crate::report::write_file;
use crate::session_folder::SessionFolder;

/// Arguments of `record`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A session folder, a node's folder with one session, or the folder of `driftless demo --dir`
    pub session: PathBuf,
    /// File to write the scenario to [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Print one JSON object
    #[arg(long, requires = "out")]
    pub json: bool,
}

/// Writes the scenario.
///
/// # Errors
/// The folder has no session, or the session cannot be simulated.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let folder = SessionFolder::read(&arguments.session).map_err(CommandError::from_folder)?;
    let recorded = record(&folder).map_err(|error| CommandError::Failed(error.to_string()))?;
    let Some(out) = &arguments.out else {
        say!("{}", recorded.text.trim_end());
        return Ok(());
    };
    let key = folder.path.join("../../identity");
    write_file(out, &recorded.text, &Inputs::new([&folder.path, &key])).map_err(CommandError::Failed)?;
    let (heights, peers, tokens) = (recorded.heights, recorded.peers, recorded.tokens);
    let seconds = recorded.span.0 as f64 / 1e6;
    if arguments.json {
        let object = json!({"event": "recorded", "file": out.to_string_lossy(), "heights": heights, "peers": peers,
            "tokens": tokens, "seconds": seconds});
        say!("{object}");
    } else {
        say!(
            "recorded {heights} heights with {peers} peers, {tokens} tokens in about {seconds:.0} \
             seconds; simulate them with `driftless-sim run {}`",
            out.display()
        );
    }
    Ok(())
}
