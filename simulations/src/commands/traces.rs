//! `driftless-sim traces`: hashes that show whether a change of the code changed what peers do.

use serde_json::json;

use super::CommandError;
use crate::search::{Draw, trace};

/// Which worlds.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Worlds of `search`, from its first
    #[arg(long, default_value_t = 200)]
    pub seeds: u64,
    /// One JSON object per line on standard output
    #[arg(long)]
    pub json: bool,
}

/// Prints a line for each world.
///
/// # Errors
/// A world in which a promise breaks.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    for seed in 0..arguments.seeds {
        let trace = trace(&Draw::new(seed))
            .map_err(|finding| CommandError::Failed(format!("seed {seed}: {finding}")))?;
        match arguments.json {
            true => say!("{}", json!({"event": "trace", "seed": seed, "trace": trace.to_string()})),
            false => say!("{seed} {trace}"),
        }
    }
    Ok(())
}
