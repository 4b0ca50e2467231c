//! A node's settings: as given by flags or stored in a file (`Settings`), and resolved (`Config`).
//!
//! The order of precedence is the command line, the session's stored options or the node's network settings, `driftless set`,
//! `DIR/config.toml`, and the default. The environment supplies only the location of the data folder.

mod network;
mod proxy;
#[cfg(test)]
mod tests;

use std::io;
use std::mem::take;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::GpuError;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::basics::quantity::{field, size};
use driftless_protocol::session::WRITES_PER_DAY;
use libp2p::Multiaddr;
use serde::{Deserialize, Serialize};
use toml::de::{DeTable, Deserializer};

use crate::creation::hub::Hub;
use crate::daemon::addresses::{addresses, listen_addresses, seed_address};
use crate::daemon::limits::Limits;
use crate::error::CommandError;
use crate::pytorch::{EngineName, Precision, TrainerOptions};
use crate::terminal::output::Output;
use driftless_network::bandwidth::{Caps, Rate};
use driftless_runtime::engine::device::{Compute, Device, Share, cores};
use driftless_runtime::engine::gpu_driver::{self, DriverError};
use driftless_runtime::session::node::{Listen, NodeOptions, SessionOptions, StunServer};
use proxy::{ProxySetting, WithoutEcho};

const CONFIG_FILE: &str = "config.toml";

// The flags that `new`, `join` and `run` share and remember, which are also the keys of the settings files. Unset ones are `None`
// or empty. There is no doc comment, because clap would make it the commands' description.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct Settings {
    /// The address to listen on: a port, IP:PORT or a multiaddress. Data transfers of the first session use
    /// the next UDP port, and further sessions use the ports after that [default: any port, on all
    /// interfaces]. It is remembered until you give `auto`.
    #[arg(help_heading = "Network", long, value_name = "ADDRESS")]
    pub listen: Vec<String>,
    /// A public address at which other peers can reach this one: IP:PORT or a multiaddress. It is remembered until you give `none`.
    #[arg(help_heading = "Network", long, value_name = "ADDRESS")]
    pub advertise: Vec<String>,
    /// A bootstrap node: HOST:PORT or a multiaddress. If this peer is behind NAT, others reach it through the
    /// bootstrap node. It is remembered until you give `none`.
    #[arg(help_heading = "Network", long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bootstrap: Vec<String>,
    /// Ask this STUN server for this machine's public address, which invitations and replies then contain. It is remembered
    /// until you give `none` [default: no server is asked].
    #[arg(help_heading = "Network", long, value_name = "HOST[:PORT]", value_parser = stun_server, overrides_with = "stun")]
    pub stun: Option<String>,
    /// Make all connections through a proxy: `http://[USER:PASSWORD@]HOST:PORT`, or the same with `socks5`.
    /// The node then sends no UDP and accepts connections only if --listen is given. `none` overrides a stored proxy.
    /// `env` takes the URL from DRIFTLESS_PROXY, so that other users cannot see its password.
    #[arg(help_heading = "Network", long, value_name = "URL", value_parser = WithoutEcho)]
    pub proxy: Option<ProxySetting>,
    /// Upload limit per session, such as 5Mbit.
    ///
    /// Control messages, which are the only traffic of spsa
    /// and fzoo, are never delayed, and count for up to half of it. If this or --down is below the session's minimum
    /// (`slowest_link` in the manifest, 1Mbit by default), this peer follows without training.
    #[arg(help_heading = "Network", long, value_name = "RATE")]
    pub up: Option<Rate>,
    /// Download limit per session, such as 20Mbit.
    #[arg(help_heading = "Network", long, value_name = "RATE")]
    pub down: Option<Rate>,
    /// Offer to become a voter if elected.
    ///
    /// This peer should stay online and must be reachable, through a
    /// public address or a forwarded port. `driftless plan INVITATION` shows a voter's traffic.
    #[arg(
        help_heading = "Network",
        long = "candidate",
        alias = "stand",
        num_args = 0,
        default_missing_value = "true"
    )]
    pub stand: Option<bool>,
    /// The device to train on: auto, cpu, gpu or gpu:NAME.
    ///
    /// NAME is a name or number from `driftless devices` [default: auto].
    #[arg(help_heading = "Compute and storage", long, value_name = "DEVICE")]
    pub device: Option<Device>,
    /// What trains a language model [default: auto].
    #[arg(help_heading = "Compute and storage", long, value_name = "ENGINE")]
    pub engine: Option<EngineName>,
    /// Limit GPU utilization to this share, such as 50%, to keep the desktop responsive.
    #[arg(help_heading = "Compute and storage", long, value_name = "SHARE")]
    pub gpu_share: Option<Share>,
    /// Whether the GPU's products read float16. Without matrix units that only saves memory [default: true if the GPU has
    /// matrix units].
    #[arg(help_heading = "Compute and storage", long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub gpu_f16: Option<bool>,
    /// Number of CPU threads [default: all cores but one].
    #[arg(help_heading = "Compute and storage", long, value_parser = threads)]
    pub threads: Option<usize>,
    /// Keep every block and contribution on disk, so that the whole run can be verified from the start.
    #[arg(help_heading = "Compute and storage", long, num_args = 0, default_missing_value = "true")]
    pub keep_history: Option<bool>,
    /// Limit on disk writes per day, such as 50GB. Snapshots and checkpoints become less frequent as needed,
    /// and if that is not enough, the session goes offline until midnight [default: aim for 20GB, but stay online].
    #[arg(help_heading = "Compute and storage", long, value_name = "BYTES", value_parser = size)]
    #[serde(deserialize_with = "field::size")]
    pub writes_per_day: Option<u64>,
    /// The type in which PyTorch multiplies matrices [default: the device's fastest].
    #[arg(help_heading = "PyTorch", long, value_name = "TYPE", hide_short_help = true)]
    pub precision: Option<Precision>,
    /// The most tokens that PyTorch takes in one pass. It takes fewer if memory is short [default: 4096, or 512 on the CPU].
    #[arg(help_heading = "PyTorch", long, value_name = "N", hide_short_help = true, value_parser = clap::value_parser!(u32).range(1..))]
    pub tokens_per_pass: Option<u32>,
    /// Whether PyTorch compiles the model [default: with CUDA, if Triton works].
    #[arg(help_heading = "PyTorch", long, value_name = "true|false", hide_short_help = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub compile: Option<bool>,
    /// Let PyTorch run the code in the model's folder, which you give with --from or --base. No code is downloaded.
    #[arg(
        help_heading = "PyTorch",
        long,
        hide_short_help = true,
        num_args = 0,
        default_missing_value = "true"
    )]
    pub trust_remote_code: Option<bool>,
    /// Whether to ask a home router to forward this peer's ports. Two flags set it.
    #[arg(skip)]
    pub upnp: Option<bool>,
    /// Whether to train, or only follow. Only `join` has a flag for it.
    #[arg(skip)]
    pub contribute: Option<bool>,
}

impl Settings {
    /// Fills unset settings from `other`.
    pub(crate) fn or(self, other: Settings) -> Settings {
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
            proxy: self.proxy.or(other.proxy),
            stun: self.stun.or(other.stun),
            engine: self.engine.or(other.engine),
            precision: self.precision.or(other.precision),
            tokens_per_pass: self.tokens_per_pass.or(other.tokens_per_pass),
            compile: self.compile.or(other.compile),
            trust_remote_code: self.trust_remote_code.or(other.trust_remote_code),
        }
    }

    pub(crate) fn pytorch(&self) -> TrainerOptions {
        TrainerOptions {
            precision: self.precision,
            tokens_per_pass: self.tokens_per_pass,
            compiles: self.compile,
            runs_code: self.trust_remote_code == Some(true),
        }
    }

    /// Separates the node's network settings from those of a session, in this order.
    fn split(mut self) -> (Settings, Settings) {
        let network = Settings {
            listen: take(&mut self.listen),
            advertise: take(&mut self.advertise),
            bootstrap: take(&mut self.bootstrap),
            upnp: self.upnp.take(),
            proxy: self.proxy.take(),
            stun: self.stun.take(),
            ..Settings::default()
        };
        (network, self)
    }

    /// Reads a TOML file; a missing file gives the defaults.
    pub(crate) fn read(path: &Path) -> Result<Settings, ConfigError> {
        read_toml(path, |text| {
            let mut table = DeTable::parse(text)?;
            // `SiteRules` reads this table.
            table.get_mut().remove("site");
            Settings::deserialize(Deserializer::from(table))
        })
    }

    pub(crate) fn to_toml(&self) -> Result<String, CommandError> {
        toml::to_string(self).map_err(|error| CommandError::Failed(error.to_string()))
    }

    /// Fills unset settings from the data folder's network settings, limits and `config.toml`.
    pub(crate) fn or_those_of(&self, dir: &Path) -> Result<Settings, ConfigError> {
        let limits = Limits::read(dir)?.settings();
        Ok(self.clone().or_remembered(dir)?.or(limits).or(Settings::read(&dir.join(CONFIG_FILE))?))
    }

    /// Resolves these settings against those of the data folder and the defaults.
    pub(crate) fn resolve(&self, dir: PathBuf) -> Result<Config, ConfigError> {
        with_defaults(self.or_those_of(&dir)?, dir)
    }

    /// A client of the Hugging Face Hub with this proxy, or else that of the data folder.
    pub(crate) fn hub(self, dir: Option<PathBuf>, output: Output) -> Hub {
        let proxy = move || {
            let all = dir.as_ref().map_or(Ok(self.clone()), |dir| self.or_those_of(dir))?;
            Ok(all.proxy.and_then(|proxy| proxy.url()))
        };
        Hub::new(Box::new(proxy), output)
    }
}

/// Checks `--stun`.
pub(crate) fn stun_server(text: &str) -> Result<String, String> {
    text.parse::<StunServer>().map(|_| text.to_owned())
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
pub(crate) struct Config {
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
    /// What trains a language model, if that was chosen.
    pub engine: Option<EngineName>,
    /// The settings of PyTorch, if that trains.
    pub pytorch: TrainerOptions,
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
pub(crate) enum ConfigError {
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
pub(crate) fn data_folder(dir: Option<&Path>) -> Result<PathBuf, ConfigError> {
    let usual = || driftless_platform::data_home().map(|folder| folder.join("driftless"));
    dir.map(Path::to_owned).or_else(usual).ok_or(ConfigError::NoFolder)
}

fn with_defaults(mut settings: Settings, dir: PathBuf) -> Result<Config, ConfigError> {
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
    let pytorch = settings.pytorch();
    let proxy = settings.proxy.and_then(|setting| setting.proxy);
    Ok(Config {
        compute: Compute {
            device: settings.device.unwrap_or_default(),
            threads: settings.threads.unwrap_or_else(|| (cores() - 1).max(1)),
            gpu_share: settings.gpu_share.unwrap_or(Share::WHOLE),
            gpu_f16: settings.gpu_f16,
            matrix_units: Limits::read(&dir)?.cooperative_matrices.unwrap_or(true),
            tiles: Some(dir.join("tiles.json")),
        },
        keep_history: settings.keep_history.unwrap_or(false),
        writes_per_day: settings.writes_per_day.unwrap_or(WRITES_PER_DAY),
        contribute: settings.contribute.unwrap_or(true),
        stand: settings.stand.unwrap_or(false),
        caps: Caps { up: rate(settings.up), down: rate(settings.down) },
        // Requests to the router would bypass the proxy.
        upnp: settings.upnp.unwrap_or(true) && proxy.is_none(),
        node: NodeOptions { dir, listen, advertise, proxy },
        bootstrap,
        engine: settings.engine,
        pytorch,
    })
}

/// Settings for a peer of `demo`: loopback only, on a port that `run` reuses.
pub(crate) fn loopback(dir: PathBuf, compute: Compute) -> Config {
    let listen = Listen::Kept(Ipv4Addr::LOCALHOST.into());
    let node = NodeOptions { dir, listen, advertise: Vec::new(), proxy: None };
    Config {
        node,
        bootstrap: Vec::new(),
        upnp: false,
        caps: Caps::default(),
        compute,
        engine: None,
        pytorch: TrainerOptions::default(),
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
