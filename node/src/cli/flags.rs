//! The flags that several commands share. These structs have no doc comment, because clap would make it the description of
//! their commands.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::error::ErrorKind;
use clap::{Args, ValueEnum};
use driftless_compute::huggingface::Quantization;
use driftless_protocol::agreed::manifest::{Gaps, Manifest};
use driftless_protocol::basics::quantity::size;

use crate::creation::source::pretrained::Pretrained;
use crate::creation::validation::Validation;
use crate::daemon::saved;
use crate::daemon::settings::{ConfigError, ProxySetting, Settings, SettingsWithProxy, threads};
use crate::error::{CommandError, no_privacy};
use crate::pytorch::EngineName;
use driftless_network::bandwidth::Rate;
use driftless_runtime::engine::device::{Device, Share};
use driftless_runtime::engine::table::TableSettings;
use driftless_runtime::engine::thread::slow_down;
use driftless_runtime::privacy::stated::Stated;
use driftless_runtime::privacy::{Budget, DEFAULT_DELTA, Terms, Unit};
use driftless_runtime::session::node::StunServer;
use driftless_runtime::store::{Folder, SessionFolder};

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct NodeFlags {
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
    pub bootstrap: Vec<String>,
    /// Do not ask a home router to forward this peer's ports (UPnP, PCP or NAT-PMP).
    #[arg(help_heading = "Network", long)]
    pub no_upnp: bool,
    /// Undo --no-upnp, which is remembered.
    #[arg(help_heading = "Network", long, conflicts_with = "no_upnp")]
    pub upnp: bool,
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
    #[arg(help_heading = "Network", long = "candidate", alias = "stand")]
    pub stand: bool,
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
    /// Store activations in float16 on the GPU. This saves memory and memory bandwidth, and changes the loss
    /// slightly.
    #[arg(help_heading = "Compute and storage", long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub gpu_f16: Option<bool>,
    /// Number of CPU threads [default: all cores but one].
    #[arg(help_heading = "Compute and storage", long, value_parser = threads)]
    pub threads: Option<usize>,
    /// Keep every block and contribution on disk, so that the whole run can be verified from the start.
    #[arg(help_heading = "Compute and storage", long)]
    pub keep_history: bool,
    /// Limit on disk writes per day, such as 50GB. Snapshots and checkpoints become less frequent as needed,
    /// and if that is not enough, the session goes offline until midnight [default: aim for 20GB, but stay online].
    #[arg(help_heading = "Compute and storage", long, value_name = "BYTES", value_parser = size)]
    pub writes_per_day: Option<u64>,
    /// Write the losses and the speed into this folder, as event files for TensorBoard. The session remembers it.
    #[arg(help_heading = "Compute and storage", long, value_name = "DIR")]
    pub tensorboard: Option<PathBuf>,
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

impl NodeFlags {
    /// The settings of the node that this command starts. Fails for those that only `set` has.
    pub(super) fn settings(&self) -> Result<SettingsWithProxy, ConfigError> {
        match (&self.monthly, &self.hours) {
            (Some(_), _) => Err(ConfigError::NotYet("--monthly")),
            (_, Some(_)) => Err(ConfigError::NotYet("--hours")),
            _ => Ok(self.unchecked()),
        }
    }

    pub(super) fn unchecked(&self) -> SettingsWithProxy {
        let settings = Settings {
            listen: self.listen.clone(),
            advertise: self.advertise.clone(),
            bootstrap: self.bootstrap.clone(),
            upnp: (self.upnp || self.no_upnp).then_some(self.upnp),
            up: self.up,
            down: self.down,
            device: self.device.clone(),
            gpu_share: self.gpu_share,
            gpu_f16: self.gpu_f16,
            threads: self.threads,
            keep_history: self.keep_history.then_some(true),
            writes_per_day: self.writes_per_day,
            contribute: None,
            stand: self.stand.then_some(true),
        };
        SettingsWithProxy {
            settings,
            proxy: self.proxy.clone(),
            stun: self.stun.clone(),
            engine: self.engine,
        }
    }

    /// Stores `--tensorboard` with a session.
    pub(super) fn keep_tensorboard(&self, session: &SessionFolder) -> Result<(), CommandError> {
        self.tensorboard.iter().try_for_each(|dir| saved::keep_tensorboard(session, dir))
    }

    /// Applies `--least-step` to this process.
    pub(super) fn slow_down(&self) {
        slow_down(Duration::from_micros(self.least_step));
    }
}

/// Checks `--stun`.
pub(super) fn stun_server(text: &str) -> Result<String, String> {
    text.parse::<StunServer>().map(|_| text.to_owned())
}

/// Parses `--proxy`, whose value may contain a password. clap's own parsers repeat an invalid value in their error.
#[derive(Clone)]
struct WithoutEcho;

impl TypedValueParser for WithoutEcho {
    type Value = ProxySetting;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<ProxySetting, clap::Error> {
        let value = if value == "env" {
            std::env::var_os("DRIFTLESS_PROXY").unwrap_or_default()
        } else {
            value.into()
        };
        let setting = ProxySetting::try_from(value.to_string_lossy().into_owned());
        setting.map_err(|error| clap::Error::raw(ErrorKind::ValueValidation, format!("--proxy: {error}\n")))
    }
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct PrivacyFlags {
    /// Enable differential privacy with this total budget (epsilon). This site stops contributing
    /// before the budget is exceeded. For a table, add --privacy-unit record.
    #[arg(help_heading = "Differential privacy", long, value_name = "EPSILON")]
    pub privacy_budget: Option<f64>,
    /// Noise multiplier: the standard deviation of the noise divided by the clipping norm. More noise allows
    /// more updates within the budget, or with --privacy-unit record larger batches.
    #[arg(
        help_heading = "Differential privacy",
        long,
        value_name = "MULTIPLIER",
        requires = "privacy_budget",
        default_value_t = 4.0
    )]
    pub privacy_noise: f64,
    /// L2 clipping norm of each update, or with --privacy-unit record of each record's gradient [default: 1, or for a
    /// record one that follows from the number of columns].
    #[arg(help_heading = "Differential privacy", long, value_name = "NORM", requires = "privacy_budget")]
    pub privacy_clip: Option<f64>,
    /// The delta of the budget. It should be below one over the number of records [default: 1e-5].
    #[arg(help_heading = "Differential privacy", long, value_name = "DELTA", requires = "privacy_budget")]
    pub privacy_delta: Option<f64>,
    /// What the privacy budget protects.
    #[arg(
        help_heading = "Differential privacy",
        long,
        value_enum,
        value_name = "UNIT",
        requires = "privacy_budget",
        default_value_t
    )]
    pub privacy_unit: Unit,
    /// Send without noise, although this data folder has stated a privacy budget before.
    #[arg(help_heading = "Differential privacy", long, conflicts_with = "privacy_budget")]
    pub no_privacy_budget: bool,
}

impl PrivacyFlags {
    /// Refuses a session that drops a budget of its data folder, unless the user has asked for that. See [`Stated::check`].
    pub(super) fn check_stated(
        &self,
        folder: &Folder,
        manifest: &Manifest,
        data: &[PathBuf],
    ) -> Result<(), CommandError> {
        let check = || Stated::read(folder)?.check(&folder.session(manifest.id()), manifest, data);
        if self.no_privacy_budget { Ok(()) } else { check().map_err(no_privacy) }
    }

    /// The privacy budget, if differential privacy is enabled.
    pub(super) fn budget(&self) -> Option<Budget> {
        let PrivacyFlags { privacy_noise: noise, privacy_clip: clip, privacy_unit, .. } = *self;
        let delta = self.privacy_delta.unwrap_or(DEFAULT_DELTA);
        let terms = Terms { noise, clip: clip.unwrap_or(1.0), budget: self.privacy_budget?, delta };
        Some(Budget { is_clip_open: clip.is_none(), ..Budget::new(terms, privacy_unit) })
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TableFileFlags {
    /// The sheet to read from each workbook [default: the first visible one that holds a table].
    #[arg(help_heading = "Tables", long, value_name = "NAME")]
    sheet: Option<String>,
    /// What to do with rows of these files that have missing values [default: the session's setting; in a summary, fill].
    #[arg(help_heading = "Tables", long = "missing", alias = "gaps", value_enum, value_name = "ACTION")]
    missing: Option<GapsName>,
    /// Give a column of these files the name that it has in the session. This may be repeated.
    #[arg(help_heading = "Tables", long, value_name = "OWN=NAME", value_parser = renaming)]
    rename: Vec<(String, String)>,
    /// Read a value of a column as the one that the session has for it, or as missing if VALUE is empty. This may be repeated.
    #[arg(help_heading = "Tables", long, value_name = "COLUMN:OWN=VALUE", value_parser = mapping)]
    map: Vec<[String; 3]>,
}

/// Parses `--map`.
pub(super) fn mapping(text: &str) -> Result<[String; 3], &'static str> {
    let parts = text.split_once(':').and_then(|(column, values)| Some((column, values.rsplit_once('=')?)));
    parts
        .map(|(column, (own, value))| [column, own, value].map(|part| part.trim().to_owned()))
        .filter(|[column, own, _]| !column.is_empty() && !own.is_empty())
        .ok_or("give the column, your value and the session's, as in sex:M=male")
}

/// Parses `--rename`.
pub(super) fn renaming(text: &str) -> Result<(String, String), &'static str> {
    let names = text.split_once('=').filter(|(own, name)| !own.is_empty() && !name.is_empty());
    names
        .map(|(own, name)| (own.into(), name.into()))
        .ok_or("give your name and the session's, as in mrn=patient")
}

impl TableFileFlags {
    pub(super) fn settings(&self) -> TableSettings {
        TableSettings {
            sheet: self.sheet.clone(),
            missing: self.missing.map(Into::into),
            renamed: self.rename.iter().cloned().collect(),
            mapped: self.map.clone(),
        }
    }
}

/// What to do with rows that have missing values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum GapsName {
    /// Fail, and report the line number.
    Refuse,
    /// Impute: a missing number becomes the column's mean, and a missing category matches none of the known
    /// ones.
    Fill,
    /// Drop the row.
    Drop,
}

impl From<GapsName> for Gaps {
    fn from(name: GapsName) -> Gaps {
        match name {
            GapsName::Refuse => Gaps::Refused,
            GapsName::Fill => Gaps::Filled,
            GapsName::Drop => Gaps::Dropped,
        }
    }
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ColumnFlag {
    /// The column of --data that holds the texts or the messages of a language model, or two columns that hold a
    /// question and its answer [default: detected from the columns' names].
    #[arg(
        help_heading = "Text datasets",
        id = "column",
        long,
        value_name = "NAME[,NAME]",
        value_delimiter = ',',
        requires = "data"
    )]
    pub names: Vec<String>,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ValidationFlag {
    /// What a language model validates on instead of training: a share such as 5%, a number of records, none, the last tenth
    /// (last), or another file [default: the dataset's validation split; otherwise 10% of the conversations or completions, from
    /// all over the dataset, or the last tenth of a text].
    #[arg(help_heading = "Text datasets", id = "validation", long, value_name = "SIZE|FILE")]
    pub value: Option<Validation>,
}

/// Parses `--base-bits`.
pub(super) fn base_bits() -> impl TypedValueParser<Value = Quantization> {
    PossibleValuesParser::new(["8", "4"])
        .map(|bits| if bits == "8" { Quantization::Int8 } else { Quantization::Nf4 })
}

// The flags of `plan` and `bench` that `new` has too. Each names its conflict with --model, because clap waives a
// requirement for an argument that conflicts with one that was given.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PretrainedFlags {
    /// Fine-tune a pretrained model instead: a Hugging Face folder, or OWNER/NAME on the Hub.
    #[arg(long, value_name = "DIR", conflicts_with = "model")]
    from: Option<PathBuf>,
    /// Sequence length for the model of --from [default: the model's context length, at most 2048].
    #[arg(long, value_name = "TOKENS", requires = "from", conflicts_with = "model")]
    context: Option<usize>,
    /// Freeze the model of --from and train LoRA adapters of this rank [default rank: 16].
    #[arg(long, value_name = "RANK", requires = "from", conflicts_with = "model", num_args = 0..=1,
        default_missing_value = "16", value_parser = clap::value_parser!(u16).range(1..=1024))]
    lora: Option<u16>,
}

impl PretrainedFlags {
    /// The model of `--from`, if that was given.
    pub(super) fn model(&self, quantization: Option<Quantization>) -> Option<Pretrained> {
        let PretrainedFlags { from, context, lora } = self.clone();
        Some(Pretrained { folder: from?, context, lora, quantization, ..Pretrained::default() })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::tree::CommandLine;

    #[test]
    fn an_invalid_proxy_is_not_repeated_in_the_error() {
        let line = ["driftless", "run", "--proxy", "ftp://ann:secret@proxy"];
        let error = CommandLine::try_parse_from(line).unwrap_err().to_string();
        assert!(error.contains("scheme") && !error.contains("secret"), "{error}");
    }
}
