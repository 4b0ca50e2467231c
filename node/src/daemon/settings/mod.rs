//! The options shared by `new`, `join` and `run`: as parsed (`NetworkArguments`), as stored in a file
//! (`Settings`) and resolved (`Config`).
//!
//! The order of precedence is the command line, the session's stored options, `driftless set`, `DIR/config.toml`, and the
//! default. The environment supplies only the location of the data folder.

mod proxy;
#[cfg(test)]
mod tests;

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::GpuError;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::basics::quantity::{field, size};
use driftless_protocol::session::WRITES_PER_DAY;
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};

use crate::bandwidth::{Caps, Rate};
use crate::daemon::addresses::{addresses, listen_addresses, seed_address};
use crate::engine::device::{Compute, Device, Share};
use crate::session::node::{Listen, NodeOptions, SessionOptions};

pub use crate::engine::device::cores;
pub(crate) use proxy::{ProxyArguments, ProxySetting, SettingsWithProxy};

const CONFIG_FILE: &str = "config.toml";

/// Network and compute options of a node.
#[derive(Debug, Clone, Default, Args)]
pub struct NetworkArguments {
    /// The address to listen on: a port, IP:PORT or a multiaddress. Data transfers of the first session use
    /// the next UDP port, and further sessions use the ports after that [default: any port, on all
    /// interfaces].
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Vec<String>,
    /// A public address at which other peers can reach this one: IP:PORT or a multiaddress.
    #[arg(long, value_name = "ADDRESS")]
    pub advertise: Vec<String>,
    /// A bootstrap node: HOST:PORT or a multiaddress. If this peer is behind NAT, others reach it through the
    /// bootstrap node.
    #[arg(long, value_name = "ADDRESS")]
    pub bootstrap: Vec<String>,
    /// Do not ask a home router to forward this peer's ports (UPnP, PCP or NAT-PMP).
    #[arg(long)]
    pub no_upnp: bool,
    /// Upload bandwidth limit per session, such as 5Mbit. Control messages, which are the only traffic of spsa
    /// and fzoo, are never delayed, and count for up to half of it. If this or --down is below the session's minimum
    /// (`slowest_link` in the manifest, 1Mbit by default), this peer follows without training.
    #[arg(long, value_name = "RATE")]
    pub up: Option<Rate>,
    /// Download bandwidth limit per session, such as 20Mbit.
    #[arg(long, value_name = "RATE")]
    pub down: Option<Rate>,
    /// The device to train on: auto, cpu, gpu, or gpu:NAME with a name or number from `driftless devices`
    /// [default: auto].
    #[arg(long, value_name = "DEVICE")]
    pub device: Option<Device>,
    /// Limit GPU utilization to this share, such as 50%, to keep the desktop responsive.
    #[arg(long, value_name = "SHARE")]
    pub gpu_share: Option<Share>,
    /// Store activations in float16 on the GPU. This saves memory and memory bandwidth, and changes the loss
    /// slightly.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub gpu_f16: Option<bool>,
    /// Number of CPU threads [default: all cores but one].
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
    /// Keep every block and contribution on disk, so that the whole run can be verified from the start.
    #[arg(long)]
    pub keep_history: bool,
    /// Offer to become a voter if elected. This peer should stay online and must be reachable, through a
    /// public address or a forwarded port.
    #[arg(long = "candidate", alias = "stand")]
    pub stand: bool,
    /// Limit on disk writes per day, such as 50GB. Snapshots and checkpoints become less frequent as needed,
    /// and if that is not enough, the session goes offline until midnight [default: aim for 20GB, but stay online].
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

/// Settings as stored in a file; unset ones are `None` or empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Settings {
    /// Where to listen.
    pub listen: Vec<String>,
    /// Addresses to advertise to other peers.
    pub advertise: Vec<String>,
    /// Bootstrap nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bootstrap: Vec<String>,
    /// Ask a home router to forward this peer's ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upnp: Option<bool>,
    /// Upload bandwidth limit.
    pub up: Option<Rate>,
    /// Download bandwidth limit.
    pub down: Option<Rate>,
    /// The device to train on.
    pub device: Option<Device>,
    /// Limit on GPU utilization.
    pub gpu_share: Option<Share>,
    /// Store activations in float16 on the GPU.
    pub gpu_f16: Option<bool>,
    /// Compute threads.
    pub threads: Option<usize>,
    /// Keep every blob.
    pub keep_history: Option<bool>,
    /// Limit on disk writes per day, in bytes.
    #[serde(deserialize_with = "field::size")]
    pub writes_per_day: Option<u64>,
    /// Whether to train, or only follow.
    pub contribute: Option<bool>,
    /// Whether to be a candidate for the committee.
    pub stand: Option<bool>,
}

impl From<&NetworkArguments> for Settings {
    fn from(arguments: &NetworkArguments) -> Settings {
        Settings {
            listen: arguments.listen.clone(),
            advertise: arguments.advertise.clone(),
            bootstrap: arguments.bootstrap.clone(),
            upnp: arguments.no_upnp.then_some(false),
            up: arguments.up,
            down: arguments.down,
            device: arguments.device.clone(),
            gpu_share: arguments.gpu_share,
            gpu_f16: arguments.gpu_f16,
            threads: arguments.threads,
            keep_history: arguments.keep_history.then_some(true),
            writes_per_day: arguments.writes_per_day,
            contribute: None,
            stand: arguments.stand.then_some(true),
        }
    }
}

impl Settings {
    /// Fills unset settings from `other`.
    pub fn or(self, other: Settings) -> Settings {
        let list = |own: Vec<String>, other: Vec<String>| if own.is_empty() { other } else { own };
        Settings {
            listen: list(self.listen, other.listen),
            advertise: list(self.advertise, other.advertise),
            bootstrap: list(self.bootstrap, other.bootstrap),
            upnp: self.upnp.or(other.upnp),
            up: self.up.or(other.up),
            down: self.down.or(other.down),
            device: self.device.or(other.device),
            gpu_share: self.gpu_share.or(other.gpu_share),
            gpu_f16: self.gpu_f16.or(other.gpu_f16),
            threads: self.threads.or(other.threads),
            keep_history: self.keep_history.or(other.keep_history),
            writes_per_day: self.writes_per_day.or(other.writes_per_day),
            contribute: self.contribute.or(other.contribute),
            stand: self.stand.or(other.stand),
        }
    }

    /// Reads a TOML file; a missing file gives the defaults.
    pub fn read(path: &Path) -> Result<Settings, ConfigError> {
        read_toml(path, |text| toml::from_str(text))
    }
}

pub(crate) fn read_toml<T: Default>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, toml::de::Error>,
) -> Result<T, ConfigError> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
        result => result.map_err(|source| ConfigError::Read { path: path.to_owned(), source })?,
    };
    parse(&text).map_err(|error| ConfigError::File { path: path.to_owned(), reason: explain(&text, &error) })
}

pub(crate) fn threads(text: &str) -> Result<usize, String> {
    match text.parse::<usize>() {
        Ok(threads @ 1..=1024) => Ok(threads),
        _ => Err("the number of threads must be between 1 and 1024".into()),
    }
}

/// The resolved configuration of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// Folder and addresses.
    pub node: NodeOptions,
    /// Bootstrap nodes, each with its addresses.
    pub bootstrap: Vec<Vec<Multiaddr>>,
    /// Ask a home router to forward this peer's ports.
    pub upnp: bool,
    /// Bandwidth limits of a session's data plane.
    pub caps: Caps,
    /// The compute resources for training.
    pub compute: Compute,
    /// Keep every blob.
    pub keep_history: bool,
    /// Limit on disk writes per day, in bytes.
    pub writes_per_day: u64,
    /// Whether to train, or only follow.
    pub contribute: bool,
    /// Whether to be a candidate for the committee.
    pub stand: bool,
}

/// Why settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is not valid.
    #[error("{}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The problem and its position.
        reason: String,
    },
    /// An address is not valid.
    #[error(
        "{text:?} is not a valid address to {purpose}; expected a port, IP:PORT, or a multiaddress such as \
         /ip4/0.0.0.0/udp/4001/quic-v1"
    )]
    Address {
        /// The given text.
        text: String,
        /// What the address is for, such as `listen on` or `advertise`.
        purpose: &'static str,
    },
    /// A flag that only `set` has.
    #[error("{0} limits the whole machine; use `driftless set {0}`")]
    NotYet(&'static str),
    /// There is no such GPU.
    #[error(transparent)]
    Device(#[from] GpuError),
    /// No folder was given and the platform names none.
    #[error("cannot find a home folder for the data; specify a data folder with --dir")]
    NoFolder,
}

/// The data folder: `--dir`, or the platform's.
pub fn data_folder(dir: Option<&Path>) -> Result<PathBuf, ConfigError> {
    let usual = || driftless_platform::data_home().map(|folder| folder.join("driftless"));
    dir.map(Path::to_owned).or_else(usual).ok_or(ConfigError::NoFolder)
}

/// Resolves the given settings against `DIR/config.toml` and the defaults.
pub fn resolve(dir: PathBuf, written: Settings) -> Result<Config, ConfigError> {
    let settings = written.or(Settings::read(&dir.join(CONFIG_FILE))?);
    with_defaults(dir, settings)
}

fn with_defaults(dir: PathBuf, settings: Settings) -> Result<Config, ConfigError> {
    if let Some(Device::Gpu(adapter)) = &settings.device {
        adapter.find()?;
    }
    let listen = listen_addresses(&settings.listen)?;
    let mut advertise = Vec::new();
    for text in &settings.advertise {
        advertise.extend(addresses(text, "advertise")?.0);
    }
    let mut bootstrap = Vec::new();
    for text in &settings.bootstrap {
        bootstrap.push(seed_address(text)?);
    }
    let rate = |rate: Option<Rate>| rate.unwrap_or(Rate::UNLIMITED);
    Ok(Config {
        compute: Compute {
            device: settings.device.unwrap_or_default(),
            threads: settings.threads.unwrap_or_else(|| (cores() - 1).max(1)),
            gpu_share: settings.gpu_share.unwrap_or(Share::WHOLE),
            gpu_f16: settings.gpu_f16.unwrap_or(false),
            tiles: Some(dir.join("tiles.json")),
        },
        keep_history: settings.keep_history.unwrap_or(false),
        writes_per_day: settings.writes_per_day.unwrap_or(WRITES_PER_DAY),
        contribute: settings.contribute.unwrap_or(true),
        stand: settings.stand.unwrap_or(false),
        caps: Caps { up: rate(settings.up), down: rate(settings.down) },
        node: NodeOptions { dir, listen, advertise },
        bootstrap,
        upnp: settings.upnp.unwrap_or(true),
    })
}

/// The settings from the command line; fails for those that only `set` has.
pub fn typed(arguments: &NetworkArguments) -> Result<Settings, ConfigError> {
    match (&arguments.monthly, &arguments.hours) {
        (Some(_), _) => Err(ConfigError::NotYet("--monthly")),
        (_, Some(_)) => Err(ConfigError::NotYet("--hours")),
        _ => Ok(arguments.into()),
    }
}

/// Settings for a peer of `demo`: loopback only, on a port that `run` reuses.
pub fn loopback(dir: PathBuf, compute: Compute) -> Config {
    let listen = Listen::Kept(Ipv4Addr::LOCALHOST.into());
    let node = NodeOptions { dir, listen, advertise: Vec::new() };
    Config {
        node,
        bootstrap: Vec::new(),
        upnp: false,
        caps: Caps::default(),
        compute,
        keep_history: false,
        writes_per_day: WRITES_PER_DAY,
        contribute: true,
        stand: false,
    }
}

/// The options of a session with no ticket and no known peers.
pub(crate) fn session_options(config: &Config) -> SessionOptions {
    SessionOptions {
        contribute: config.contribute,
        stand: config.stand,
        invited: None,
        ticket: None,
        keep_history: config.keep_history,
        checkpoint_every: 4,
        writes_per_day: config.writes_per_day,
        peers: Vec::new(),
        compute: config.compute.clone(),
        caps: config.caps,
    }
}
