//! Errors in finding, opening and running a GPU.

use thiserror::Error;

/// Why a GPU is unavailable or failed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum GpuError {
    /// The system has no GPU.
    #[error(
        "no graphics card was found: install its Vulkan driver, or train on the processor (--device cpu)"
    )]
    NoAdapter,
    /// No GPU has that name or number.
    #[error(
        "no graphics card is called {wanted:?}; choose one by its number or a part of its name: {present}"
    )]
    Unknown {
        /// The requested name or number.
        wanted: String,
        /// The names of all GPUs.
        present: String,
    },
    /// The driver could not open the GPU.
    #[error("{adapter} could not be used: {reason}; the processor trains with --device cpu")]
    Refused {
        /// The GPU's name.
        adapter: String,
        /// The driver's message.
        reason: String,
    },
    /// The GPU engine does not support the model's dimensions.
    #[error("{adapter} cannot train this model: {reason}; the processor can (--device cpu)")]
    Unfit {
        /// The GPU's name.
        adapter: String,
        /// The unsupported dimension.
        reason: String,
    },
    /// The model exceeds the GPU's memory or binding limits.
    #[error(
        "{adapter} has no room for this model: {reason}; take a smaller one, or the processor (--device cpu)"
    )]
    TooSmall {
        /// The GPU's name.
        adapter: String,
        /// What does not fit.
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
