//! Runs the sessions of a data folder as the `driftless` program does: within the user's limits, with the dashboard, and
//! answering commands such as `driftless status`.
//!
//! ```no_run
//! use driftless::daemon::{self, Options};
//!
//! let mut options = Options::default();
//! options.settings.threads = Some(2);
//! let an_hour = async { tokio::time::sleep(std::time::Duration::from_secs(3600)).await };
//! tokio::runtime::Runtime::new()?.block_on(daemon::run("data".into(), options, an_hour))?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub(crate) mod addresses;
pub(crate) mod dashboard;
pub(crate) mod download;
#[allow(unreachable_pub)]
pub(crate) mod foreground;
pub(crate) mod host;
pub(crate) mod limits;
#[doc(hidden)]
pub mod local_socket;
pub(crate) mod model_sources;
pub(crate) mod reach;
pub(crate) mod resume;
pub(crate) mod saved;
pub(crate) mod settings;
pub(crate) mod standing;
pub(crate) mod summary;

pub use resume::{Options, run};
pub use settings::Settings;
