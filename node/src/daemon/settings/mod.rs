//! A node's settings: as stored in a file (`Settings`) and resolved (`Config`).
//!
//! The order of precedence is the command line, the session's stored options or the node's network settings, `driftless set`,
//! `DIR/config.toml`, and the default. The environment supplies only the location of the data folder.

mod network;
mod proxy;
#[cfg(test)]
mod tests;

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use driftless_compute::GpuError;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::basics::quantity::field;
use driftless_protocol::session::WRITES_PER_DAY;
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};

use crate::daemon::addresses::{addresses, listen_addresses, seed_address};
use driftless_network::bandwidth::{Caps, Rate};
use driftless_runtime::engine::device::{Compute, Device, Share};
use driftless_runtime::engine::gpu_driver::{self, DriverError};
use driftless_runtime::session::node::{Listen, NodeOptions, SessionOptions};

pub use driftless_runtime::engine::device::cores;
pub(crate) use proxy::{ProxySetting, SettingsWithProxy};

const CONFIG_FILE: &str = "config.toml";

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

fn with_defaults(dir: PathBuf, mut settings: Settings) -> Result<Config, ConfigError> {
    settings.listen.retain(|text| text != network::AUTO);
    settings.advertise.retain(|text| text != network::NONE);
    settings.bootstrap.retain(|text| text != network::NONE);
    // A driver's crash is reported when a session falls back to the CPU.
    if let Some(device @ Device::Gpu(_)) = &settings.device
        && let Err(DriverError::Failed(error)) = gpu_driver::find(device)
    {
        return Err(error.into());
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
