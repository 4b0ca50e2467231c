//! Errors in finding, opening and running a GPU.

use thiserror::Error;

/// Why a GPU is unavailable or failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum GpuError {
    /// The system has no GPU.
    #[error(
        "no GPU was found: install a Vulkan driver, or use --device cpu. Drivers that are not certified as \
         conformant are used only with WGPU_ALLOW_UNDERLYING_NONCOMPLIANT_ADAPTER=1"
    )]
    NoAdapter,
    /// No GPU has that name or number.
    #[error("no GPU matches {wanted:?}; choose one by its number or by part of its name: {present}")]
    Unknown {
        /// The requested name or number.
        wanted: String,
        /// The names of all GPUs.
        present: String,
    },
    /// The driver could not open the GPU.
    #[error("cannot open {adapter}: {reason}; use --device cpu")]
    Refused {
        /// The GPU's name.
        adapter: String,
        /// The driver's message.
        reason: String,
    },
    /// The GPU engine does not support the model's dimensions.
    #[error("{adapter} cannot train this model: {reason}; use --device cpu")]
    Unfit {
        /// The GPU's name.
        adapter: String,
        /// The unsupported dimension.
        reason: String,
    },
    /// The model exceeds the GPU's memory or binding limits.
    #[error(
        "{adapter} does not have enough memory for this model: {reason}; choose a smaller model, or use \
             --device cpu"
    )]
    TooSmall {
        /// The GPU's name.
        adapter: String,
        /// What does not fit.
        reason: String,
    },
    /// The GPU computes wrongly, or cannot go on with its number type. Trying the same again would not help.
    #[error("{adapter} cannot be used, because {reason}")]
    Failed {
        /// The GPU's name.
        adapter: String,
        /// What it failed at.
        reason: String,
    },
    /// The GPU was lost or an operation on it failed. Its contents are gone.
    #[error("{adapter} stopped: {reason}")]
    Lost {
        /// The GPU's name.
        adapter: String,
        /// The driver's message.
        reason: String,
    },
}
