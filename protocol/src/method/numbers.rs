//! Range checks for hyperparameters, and their error type.

/// A hyperparameter that is out of range.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{field} is {found}, but it must be {allowed}")]
pub struct MethodNumberError {
    /// The hyperparameter's name in the manifest.
    pub field: &'static str,
    /// Its value.
    pub found: String,
    /// The allowed values.
    pub allowed: &'static str,
}

pub(super) fn need(
    holds: bool,
    field: &'static str,
    found: impl ToString,
    allowed: &'static str,
) -> Result<(), MethodNumberError> {
    if holds { Ok(()) } else { Err(MethodNumberError { field, found: found.to_string(), allowed }) }
}

/// NaN is outside every range.
pub(super) fn within(low: f32, high: f32, value: f32) -> bool {
    low <= value && value <= high
}
