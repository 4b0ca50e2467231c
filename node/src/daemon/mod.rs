//! Runs the sessions of a data folder as the `driftless` program does: within the user's limits, with the dashboard, and
//! answering commands such as `driftless status`.

pub(crate) mod addresses;
pub(crate) mod dashboard;
pub(crate) mod download;
#[allow(unreachable_pub)]
pub(crate) mod foreground;
pub(crate) mod host;
pub(crate) mod limits;
#[doc(hidden)]
pub mod local_socket;
#[doc(hidden)]
pub mod saved;
#[doc(hidden)]
pub mod settings;
