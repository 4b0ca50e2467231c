//! `driftless-sim traces`: prints hashes that show whether a code change altered the peers' behaviour.

use serde_json::json;

use super::CommandError;
use crate::search::{Draw, trace};

/// Arguments of `traces`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Number of simulations, which are the first ones that `search` runs
    #[arg(long, default_value_t = 200)]
    pub seeds: u64,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

/// Prints a line for each simulation.
///
/// # Errors
/// A simulation violates an invariant.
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
