//! The released arguments of `new`, `demo` and `plan`.

use std::path::{Path, PathBuf};

use clap::Args;
use driftless_presets::NamedMethod;
use driftless_protocol::basics::quantity::{self, size};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName};

use super::{Frozen, NetworkArguments, PrivacyArguments, convert};
use crate::cli::commands::new::{self, PacingName};
use crate::cli::commands::plan::{self, latency};
use crate::cli::demo;
use crate::cli::flags::GapsName;
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_network::bandwidth::Rate;
use driftless_runtime::engine::device::Device;

/// A baseline appears as the preset that it starts from, and stays unless a program changes that.
impl Frozen<Option<NamedMethod>> for Option<MethodName> {
    fn of(method: &Option<NamedMethod>) -> Self {
        method.map(NamedMethod::preset)
    }

    fn write_to(&self, method: &mut Option<NamedMethod>) {
        if *self != method.map(NamedMethod::preset) {
            *method = self.map(NamedMethod::from);
        }
    }
}

impl Frozen<Vec<NamedMethod>> for Vec<MethodName> {
    fn of(methods: &Vec<NamedMethod>) -> Self {
        methods.iter().map(|method| method.preset()).collect()
    }

    fn write_to(&self, methods: &mut Vec<NamedMethod>) {
        if !self.iter().copied().eq(methods.iter().map(|method| method.preset())) {
            *methods = self.iter().copied().map(NamedMethod::from).collect();
        }
    }
}

/// Create a session.
#[derive(Debug, Clone, Args)]
pub struct NewArguments {
    /// The session's name.
    pub name: String,
    /// The model to train.
    #[arg(long, conflicts_with = "manifest")]
    pub model: Option<String>,
    /// The training dataset.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// A Hugging Face tokenizer.json.
    #[arg(long, value_name = "FILE")]
    pub tokenizer: Option<PathBuf>,
    /// Fine-tune a pretrained model, or continue from another session.
    #[arg(long, value_name = "DIR|SESSION", conflicts_with = "manifest")]
    pub from: Option<PathBuf>,
    /// Sequence length for fine-tuning the model of --from.
    #[arg(long, value_name = "TOKENS", requires = "from")]
    pub context: Option<usize>,
    /// Fine-tune with LoRA: freeze the model of --from and train adapters of this rank, which needs far less memory and
    /// bandwidth.
    #[arg(long, value_name = "RANK", requires = "from", num_args = 0..=1, default_missing_value = "16",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub lora: Option<u16>,
    /// Which peers vote on blocks.
    #[arg(long, default_value = "elected", conflicts_with = "manifest")]
    pub committee: String,
    /// Let any peer join without an invitation.
    #[arg(long, conflicts_with = "manifest")]
    pub open: bool,
    /// The distributed training method.
    #[arg(long, value_name = "METHOD", conflicts_with = "manifest")]
    pub method: Option<MethodName>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo).
    #[arg(long, value_name = "H", conflicts_with = "manifest")]
    pub period: Option<u32>,
    /// Compression of the exchanged updates.
    #[arg(long, value_name = "CODEC", conflicts_with = "manifest")]
    pub codec: Option<Codec>,
    /// The step size of ef21.
    #[arg(long, conflicts_with = "manifest")]
    pub gamma: Option<f32>,
    /// The coefficient of the FedProx proximal term, which pulls each site's local steps towards the global model (fedavg
    /// and fedcompass only).
    #[arg(long, value_name = "MU", conflicts_with = "manifest")]
    pub proximal: Option<f32>,
    /// How the updates of a round are aggregated.
    #[arg(long = "aggregation", alias = "combine", value_name = "RULE", conflicts_with = "manifest")]
    pub combine: Option<Combine>,
    /// Whether a round waits for all selected peers (uniform), or closes soon after half of them have contributed and counts
    /// the stragglers later (decoupled).
    #[arg(long, value_enum, conflicts_with = "manifest")]
    pub pacing: Option<PacingName>,
    /// The length of the learning rate schedule, in tokens.
    #[arg(long, conflicts_with = "manifest", value_parser = quantity::count)]
    pub tokens: Option<u64>,
    /// Stop after this many epochs, and fit the learning rate schedule to them.
    #[arg(long, value_name = "N", conflicts_with_all = ["tokens", "stop_at", "manifest"], value_parser = clap::value_parser!(u32).range(1..))]
    pub epochs: Option<u32>,
    /// Stop once this many tokens have been counted.
    #[arg(long, conflicts_with = "manifest", value_parser = quantity::count)]
    pub stop_at: Option<u64>,
    /// The peak learning rate of AdamW. With tern-loco and muloco it applies to embeddings, gains and biases.
    #[arg(long, conflicts_with = "manifest")]
    pub learning_rate: Option<f32>,
    /// Batch size per peer.
    #[arg(long, conflicts_with = "manifest")]
    pub batch: Option<u32>,
    /// Read the whole configuration except the name from a TOML file, in the format of --print-manifest.
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// Print the manifest as TOML and exit.
    #[arg(long)]
    pub print_manifest: bool,
    /// Options for tabular data.
    #[command(flatten)]
    pub table: TableArguments,
    /// Use secure aggregation.
    #[arg(long, requires = "private", conflicts_with_all = ["codec", "manifest", "from"])]
    pub secure_aggregation: bool,
    /// Differential privacy options.
    #[command(flatten)]
    pub privacy: PrivacyArguments,
    /// The expected number of training peers.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub peers: u32,
    /// Create the session even if it exceeds the estimated memory or bandwidth, or its outer optimizer may diverge.
    #[arg(long)]
    pub force: bool,
    /// Network and compute options.
    #[command(flatten)]
    pub network: NetworkArguments,
}

frozen! { NewArguments => new::Options:
    name, model, data, tokenizer, from, context, lora, open, method, period, codec, gamma, proximal, combine,
    pacing, tokens, epochs, stop_at, learning_rate, batch, manifest, print_manifest, table, secure_aggregation,
    privacy, force, network; committee = "elected"; peers = 4u32
}

/// Options of `new` for tables.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Tables")]
pub struct TableArguments {
    /// The column to predict.
    #[arg(long, value_name = "NAME")]
    pub label: Option<String>,
    /// Additional classes that occur at other sites but not in this table.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub classes: Vec<String>,
    /// A TOML file that describes the columns, in the format that --print-manifest shows under data.table.schema.
    #[arg(long, value_name = "FILE", conflicts_with = "label")]
    pub schema: Option<PathBuf>,
    /// What to do with rows that have missing values.
    #[arg(long = "missing", alias = "gaps", value_enum, value_name = "ACTION")]
    pub gaps: Option<GapsName>,
    /// Oversample rare classes, up to twenty times, so that all classes count equally.
    #[arg(long)]
    pub balance: bool,
    /// Create a federated session.
    #[arg(long)]
    pub private: bool,
    /// Weight all sites equally instead of by their number of rows.
    #[arg(long = "equal-weights", alias = "equal", requires = "private")]
    pub equal: bool,
    /// Start training only when this many sites have joined.
    #[arg(long = "min-sites", alias = "start-with", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub start_with: Option<u16>,
}

frozen!(TableArguments => new::TableFlags: label, classes, schema, gaps, balance, private, equal, start_with);

/// Run a real training session with several peer processes on this machine.
#[derive(Debug, Clone, Args)]
pub struct DemoArguments {
    /// Number of peer processes.
    #[arg(
        long,
        default_value = "4",
        default_value_ifs([("method", "fedcompass", "5"), ("method", "fedavg", "5")]),
        hide_default_value = true,
        value_parser = clap::value_parser!(u16).range(1..=64)
    )]
    pub peers: u16,
    /// The model to train.
    #[arg(long)]
    pub model: Option<String>,
    /// Stop after this many tokens (or rows), summed over all peers, or with federated methods per site.
    #[arg(long, value_parser = quantity::budget)]
    pub tokens: Option<u64>,
    /// Stop after this many slots (exchanges of updates), summed over all model fragments, instead of after --tokens.
    #[arg(long, conflicts_with = "tokens", value_parser = clap::value_parser!(u64).range(1..=1 << 32))]
    pub slots: Option<u64>,
    /// The distributed training method.
    #[arg(long, value_name = "METHOD")]
    pub method: Option<MethodName>,
    /// The devices to assign to the peers in turn.
    #[arg(long, value_delimiter = ',', value_name = "DEVICE", default_value = "cpu")]
    pub device: Vec<Device>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo).
    #[arg(long, value_name = "H")]
    pub period: Option<u32>,
    /// Compression of the exchanged updates.
    #[arg(long, value_name = "CODEC")]
    pub codec: Option<Codec>,
    /// The training dataset.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// CPU threads per peer.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

frozen!(DemoArguments => demo::Options: peers, model, tokens, slots, method, device, period, codec, data, threads);

/// Runs a demo and prints its summary. `verbose` sets the log level of the peers.
pub async fn run_demo(
    options: &DemoArguments,
    dir: Option<&Path>,
    verbose: u8,
    output: Output,
) -> Result<(), CommandError> {
    demo::train(&convert(options), dir, verbose, output).await
}

/// Estimate the traffic, time, memory and disk space of a session, for each method and role.
#[derive(Debug, Clone, Args)]
pub struct PlanArguments {
    /// The model to train.
    #[arg(long, default_value = "gpt:tiny")]
    pub model: String,
    /// A training method to estimate.
    #[arg(long, value_name = "METHOD")]
    pub method: Vec<MethodName>,
    /// Number of training peers.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub peers: u32,
    /// Number of training peers that also vote.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub voters: Option<u32>,
    /// Number of peers that follow without training.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=4096))]
    pub followers: u32,
    /// Upload bandwidth per peer.
    #[arg(long, value_name = "RATE", default_value = "20Mbit")]
    pub up: Rate,
    /// Download bandwidth per peer.
    #[arg(long, value_name = "RATE", default_value = "100Mbit")]
    pub down: Rate,
    /// Upload bandwidth per voter.
    #[arg(long, value_name = "RATE")]
    pub voter_up: Option<Rate>,
    /// Download bandwidth per voter.
    #[arg(long, value_name = "RATE")]
    pub voter_down: Option<Rate>,
    /// One-way latency between peers, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 25, value_parser = latency)]
    pub latency: u64,
    /// Training steps per second of one peer when it is not waiting.
    #[arg(long, value_name = "STEPS", default_value_t = 1.0)]
    pub steps_per_second: f64,
    /// Total number of training tokens, such as 10G.
    #[arg(long, value_parser = quantity::budget)]
    pub tokens: Option<u64>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo).
    #[arg(long, value_name = "H")]
    pub period: Option<u32>,
    /// Batch size per peer.
    #[arg(long)]
    pub batch: Option<u32>,
    /// CPU threads per peer.
    #[arg(long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// Memory per peer, such as 16GB.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub memory: Option<u64>,
    /// Disk space per peer.
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub disk: Option<u64>,
    /// Also show the differential privacy cost (epsilon) for this noise multiplier (`--privacy-noise` of `new` and `join`).
    #[arg(long, value_name = "MULTIPLIER")]
    pub dp: Option<f64>,
}

frozen! { PlanArguments => plan::Options:
    model, method, voters, followers, up, down, voter_up, voter_down, latency, tokens,
    period, batch, threads, memory, disk, dp; steps_per_second = 1.0; peers = 4_u32
}
