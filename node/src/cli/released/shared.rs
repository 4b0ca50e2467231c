//! The released arguments that several commands share.

use clap::Args;
use driftless_protocol::basics::quantity::size;

use super::{Frozen, convert};
use crate::cli::flags::{NodeFlags, PrivacyFlags};
use crate::daemon::settings::{ConfigError, Settings, threads};
use driftless_network::bandwidth::Rate;
use driftless_runtime::engine::device::{Device, Share};
use driftless_runtime::privacy;

/// Network and compute options of a node.
#[derive(Debug, Clone, Default, Args)]
pub struct NetworkArguments {
    /// The address to listen on.
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Vec<String>,
    /// A public address at which other peers can reach this one.
    #[arg(long, value_name = "ADDRESS")]
    pub advertise: Vec<String>,
    /// A bootstrap node.
    #[arg(long, value_name = "ADDRESS")]
    pub bootstrap: Vec<String>,
    /// Do not ask a home router to forward this peer's ports (UPnP, PCP or NAT-PMP).
    #[arg(long)]
    pub no_upnp: bool,
    /// Upload bandwidth limit per session, such as 5Mbit.
    #[arg(long, value_name = "RATE")]
    pub up: Option<Rate>,
    /// Download bandwidth limit per session, such as 20Mbit.
    #[arg(long, value_name = "RATE")]
    pub down: Option<Rate>,
    /// The device to train on.
    #[arg(long, value_name = "DEVICE")]
    pub device: Option<Device>,
    /// Limit GPU utilization to this share, such as 50%, to keep the desktop responsive.
    #[arg(long, value_name = "SHARE")]
    pub gpu_share: Option<Share>,
    /// Store activations in float16 on the GPU. This saves memory and memory bandwidth, and changes the loss slightly.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub gpu_f16: Option<bool>,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
    /// Keep every block and contribution on disk, so that the whole run can be verified from the start.
    #[arg(long)]
    pub keep_history: bool,
    /// Offer to become a voter if elected.
    #[arg(long = "candidate", alias = "stand")]
    pub stand: bool,
    /// Limit on disk writes per day, such as 50GB. Snapshots and checkpoints become less frequent as needed, and if that is
    /// not enough, the session goes offline until midnight.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub writes_per_day: Option<u64>,
    /// Minimum duration of a step in microseconds, to simulate a slow machine.
    #[arg(long, hide = true, default_value_t = 0)]
    pub least_step: u64,
    /// Refused, in favour of `driftless set`.
    #[arg(long, hide = true, value_name = "BYTES")]
    pub monthly: Option<String>,
    /// Refused, in favour of `driftless set`.
    #[arg(long, hide = true, value_name = "FROM-TO")]
    pub hours: Option<String>,
}

frozen! { NetworkArguments => NodeFlags:
    listen, advertise, bootstrap, no_upnp, up, down, device, gpu_share, gpu_f16, threads, keep_history, stand,
    writes_per_day, least_step, monthly, hours
}

impl From<&NetworkArguments> for Settings {
    fn from(arguments: &NetworkArguments) -> Settings {
        convert::<NodeFlags>(arguments).unchecked().settings
    }
}

/// The settings from the command line; fails for those that only `set` has.
pub fn typed(arguments: &NetworkArguments) -> Result<Settings, ConfigError> {
    Ok(convert::<NodeFlags>(arguments).settings()?.settings)
}

/// Options for differential privacy of this site's updates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Args)]
#[command(next_help_heading = "Privacy")]
pub struct PrivacyArguments {
    /// Enable differential privacy with this total budget (epsilon, at delta 1e-5).
    #[arg(long, value_name = "EPSILON")]
    pub privacy_budget: Option<f64>,
    /// Noise multiplier.
    #[arg(long, value_name = "MULTIPLIER", requires = "privacy_budget", default_value_t = 4.0)]
    pub privacy_noise: f64,
    /// L2 clipping norm of each update, or with --privacy-unit record of each record's gradient.
    #[arg(long, value_name = "NORM", requires = "privacy_budget", default_value_t = 1.0)]
    pub privacy_clip: f64,
}

frozen!(PrivacyArguments => PrivacyFlags: privacy_budget, privacy_noise; privacy_clip = 1.0);

impl PrivacyArguments {
    /// The differential privacy settings, if enabled.
    pub fn terms(&self) -> Option<privacy::Terms> {
        convert::<PrivacyFlags>(self).budget().map(|budget| budget.terms)
    }
}
