//! `driftless-sim replay-fedcompass`: checks our scheduler against a trace of FedCompass's reference
//! implementation.

use std::path::PathBuf;

use serde_json::json;

use super::CommandError;
use crate::federated::trace::Trace;

/// The largest deviation that rounding explains.
const ALLOWED: f64 = 1e-9;

/// Arguments of `replay-fedcompass`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A trace file in the format fedcompass-trace/1
    pub trace: PathBuf,
    /// Print one JSON object as the last line
    #[arg(long)]
    pub json: bool,
}

/// Replays a trace and prints the deviation from it.
///
/// # Errors
/// The file is not a trace, or the replay differs from it.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let usage = |error: &dyn std::fmt::Display| {
        CommandError::Usage(format!("{}: {error}", arguments.trace.display()))
    };
    let bytes = crate::input::read(&arguments.trace).map_err(|error| usage(&error))?;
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
            "{events} events, {unequal} mismatched fields, largest deviation {:e} s in time and {:e} in \
             the model",
            found.time,
            found.model
        );
    }
    match found.first {
        Some(first) => Err(CommandError::Failed(format!("{unequal} fields differ, the first: {first}"))),
        None if found.time > ALLOWED || found.model > ALLOWED => Err(CommandError::Failed(format!(
            "the times or the model deviate from the trace by more than {ALLOWED:e}"
        ))),
        None => Ok(()),
    }
}
