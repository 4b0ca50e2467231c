//! `driftless-sim replay-fedcompass`: what FedCompass's reference did, computed again.

use std::path::PathBuf;

use serde_json::json;

use super::CommandError;
use crate::federated::trace::Trace;

/// The largest deviation that rounding explains.
const ALLOWED: f64 = 1e-9;

/// What to compute again.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A trace (fedcompass-trace/1)
    pub trace: PathBuf,
    /// One JSON object as the last line
    #[arg(long)]
    pub json: bool,
}

/// Computes a trace again and prints how far it is from that.
///
/// # Errors
/// No trace, or one that says something else than comes of it.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let usage = |error: &dyn std::fmt::Display| {
        CommandError::Usage(format!("{}: {error}", arguments.trace.display()))
    };
    let bytes = std::fs::read(&arguments.trace).map_err(|error| usage(&error))?;
    let trace = Trace::from_json(&bytes).map_err(|error| usage(&error))?;
    let found = trace.replay().map_err(|error| usage(&error))?;
    let (events, unequal) = (found.events, found.unequal);
    if arguments.json {
        say!(
            "{}",
            json!({"event": "replayed", "events": events, "unequal": unequal, "first": found.first,
                "time_deviation": found.time, "model_deviation": found.model})
        );
    } else {
        say!(
            "{events} events, {unequal} unequal fields, times within {:e} s, the model within {:e}",
            found.time,
            found.model
        );
    }
    match found.first {
        Some(first) => Err(CommandError::Failed(format!("{unequal} fields differ, the first: {first}"))),
        None if found.time > ALLOWED || found.model > ALLOWED => {
            Err(CommandError::Failed(format!("times or the model deviate by more than {ALLOWED:e}")))
        }
        None => Ok(()),
    }
}
