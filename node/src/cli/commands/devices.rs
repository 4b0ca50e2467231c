//! `driftless devices`: lists the available GPUs.

use driftless_compute::adapters;
use serde_json::json;

use crate::cli::error::CommandError;
use crate::cli::output::Output;

/// Lists the GPUs, fastest kind first.
pub(crate) fn run(output: Output) -> Result<(), CommandError> {
    let cards = adapters();
    for card in &cards {
        let object = json!({
            "event": "device", "number": card.number, "name": card.name, "backend": card.backend,
            "software": card.software,
        });
        output.result(&object, || card.to_string());
    }
    if cards.is_empty() {
        output.note("no GPU was found; sessions will train on the CPU");
    }
    Ok(())
}
