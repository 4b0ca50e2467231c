//! Derives a session's configuration from a model, a method's name and a dataset.
//!
//! `driftless new` and the simulator's scenarios both use this crate, so a name means the same session in both. It is
//! internal to the programs.

pub mod defaults;
mod error;
pub mod export;
pub mod external;
pub mod named;
mod named_method;
mod one_byte;
pub mod parameters;
pub mod planning;
pub mod presets;
mod seats;
pub mod settings;
pub mod sites;
pub mod step_size;
pub mod tables;
pub mod tuning;

pub use error::TermsError;
pub use named_method::NamedMethod;
