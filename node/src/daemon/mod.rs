//! Runs the sessions of a data folder within the user's limits, with the dashboard, and answers commands such as
//! `driftless status`.

pub(crate) mod addresses;
pub(crate) mod dashboard;
pub(crate) mod download;
pub(crate) mod foreground;
pub(crate) mod host;
pub(crate) mod limits;
pub(crate) mod local_socket;
pub(crate) mod model_sources;
pub(crate) mod reach;
pub(crate) mod resume;
pub(crate) mod saved;
pub(crate) mod settings;
pub(crate) mod standing;
pub(crate) mod status;
pub(crate) mod summary;
