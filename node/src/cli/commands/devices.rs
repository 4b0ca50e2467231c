//! `driftless devices`: lists the available GPUs.

use serde_json::json;

use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::engine::gpu_driver;

/// Lists the GPUs, fastest kind first.
pub(crate) fn run(output: Output) -> Result<(), CommandError> {
    let gpus = gpu_driver::list().map_err(CommandError::Failed)?;
    for gpu in gpus.iter().map(|gpu| &gpu.adapter) {
        let object = json!({
            "event": "device", "number": gpu.number, "name": gpu.name, "backend": gpu.backend,
            "software": gpu.software,
        });
        output.result(&object, || gpu.to_string());
    }
    if gpus.is_empty() {
        output.note("no GPU was found; sessions will train on the CPU");
    }
    Ok(())
}
