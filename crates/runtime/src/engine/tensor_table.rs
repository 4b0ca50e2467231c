//! Reads the tensor table of an external model, which its manifest names as the companion file.

use std::path::Path;

use driftless_external_trainer::TensorTable;

use crate::store::plain;

/// The size limit of the file.
const MAX_BYTES: u64 = 64 << 20;

/// Reads the table of a model with this many `parameters`.
pub fn read(path: &Path, parameters: u64) -> Result<TensorTable, String> {
    let bytes =
        plain::read(path, MAX_BYTES).map_err(|error| format!("cannot read the tensor table: {error}"))?;
    TensorTable::parse(&bytes, parameters)
        .map_err(|reason| format!("the session's tensor table is invalid: {reason}"))
}
