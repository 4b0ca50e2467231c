//! The released arguments of the other commands that have gained flags.

use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use clap::builder::ArgPredicate;
use driftless_protocol::PeerKey;

use super::{Frozen, NetworkArguments, PrivacyArguments};
use crate::cli::commands::bench::{self, BenchCommand, seconds};
use crate::cli::commands::export::{self, NumberType};
use crate::cli::commands::guests::{self, RoleName, when};
use crate::cli::commands::identity::key;
use crate::cli::commands::sessions::{self, SessionArgument};
use crate::cli::commands::{StateArgument, eval, join, members, predict, run, sample};
use crate::daemon::settings::threads;
use driftless_runtime::engine::device::Device;

/// Join a session with an invitation and start training.
#[derive(Debug, Clone, Args)]
pub struct JoinArguments {
    /// The invitation, a file that contains it, or - to read it from standard input.
    #[arg(
        required = false,
        required_unless_present = "list",
        default_value_if("list", ArgPredicate::IsPresent, "")
    )]
    pub invitation: String,
    /// List the open sessions known to this bootstrap node, each with an invitation.
    #[arg(long, value_name = "HOST", conflicts_with = "invitation")]
    pub list: Option<String>,
    /// In a private session, this site's own training data.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// Follow the session without training.
    #[arg(long)]
    pub follow: bool,
    /// Differential privacy options.
    #[command(flatten)]
    pub privacy: PrivacyArguments,
    /// Network and compute options.
    #[command(flatten)]
    pub network: NetworkArguments,
}

frozen!(JoinArguments => join::Options: invitation, list, data, follow, privacy, network);

/// Resume the sessions in the data folder.
#[derive(Debug, Clone, Args)]
pub struct RunArguments {
    /// Network and compute options.
    #[command(flatten)]
    pub network: NetworkArguments,
}

frozen!(RunArguments => run::Options: network);

/// Print an invitation to a running session.
#[derive(Debug, Clone, Args)]
pub struct InviteArguments {
    /// The session.
    #[command(flatten)]
    pub which: SessionArgument,
    /// Admit only this key, which `driftless identity` prints on the invited machine, so that a copy of the invitation is
    /// useless to others.
    #[arg(long = "for", value_name = "KEY", value_parser = key, conflicts_with = "once")]
    pub key: Option<PeerKey>,
    /// Admit only the first machine that uses the invitation.
    #[arg(long)]
    pub once: bool,
    /// What the invited peer may do.
    #[arg(long, value_enum, default_value_t)]
    pub role: RoleName,
    /// When the invitation expires.
    #[arg(long, value_name = "WHEN", value_parser = when)]
    pub until: Option<SystemTime>,
}

frozen!(InviteArguments => guests::InviteOptions: which, key, once, role, until);

/// List the members of a session, past and present, with their names and total tokens.
#[derive(Debug, Clone, Args)]
pub struct MembersArguments {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Also write the list to this file as an HTML page.
    #[arg(long, value_name = "FILE")]
    pub page: Option<PathBuf>,
}

frozen!(MembersArguments => members::Options: state, page);

/// Compute the validation loss and other metrics of a session's latest model.
#[derive(Debug, Clone, Args)]
pub struct EvalArguments {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// Evaluate on these tables or text files instead of the session's validation set.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// Also write an HTML report with plots to this file (tabular models only).
    #[arg(long, requires = "data", value_name = "FILE")]
    pub page: Option<PathBuf>,
    /// Evaluate at most this many sequences, each of the model's context length.
    #[arg(long)]
    pub windows: Option<u64>,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

frozen!(EvalArguments => eval::Options: state, data, page, windows, threads);

/// Run a session's latest model on a table, and write each row with its prediction.
#[derive(Debug, Clone, Args)]
pub struct PredictArguments {
    /// The session's name or a prefix of its id, or the path of a data folder or session folder.
    pub session: String,
    /// A table with the session's columns.
    pub file: PathBuf,
    /// The output file.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

frozen!(PredictArguments => predict::Options: session, file, out, threads);

/// Generate text with a session's latest model.
#[derive(Debug, Clone, Args)]
pub struct SampleArguments {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// The text to continue.
    #[arg(long, default_value = "\n")]
    pub prompt: String,
    /// The most tokens to generate.
    #[arg(long, default_value_t = 300)]
    pub length: usize,
    /// Sampling temperature.
    #[arg(long, default_value_t = 0.8)]
    pub temperature: f32,
    /// Sample only from this many of the most likely tokens.
    #[arg(long, default_value_t = 40)]
    pub top_k: usize,
    /// Random seed.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

frozen!(SampleArguments => sample::Options: state, prompt, length, temperature, top_k, seed, threads);

/// Export a session's latest model.
#[derive(Debug, Clone, Args)]
pub struct ExportArguments {
    /// The session to read.
    #[command(flatten)]
    pub state: StateArgument,
    /// The output folder.
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// The data type of a language model's weights.
    #[arg(long, value_enum, value_name = "TYPE")]
    pub dtype: Option<NumberType>,
    /// Export only the LoRA adapters, in PEFT format.
    #[arg(long, value_name = "MODEL")]
    pub adapters: Option<String>,
}

frozen!(ExportArguments => export::Options: state, out, dtype, adapters);

/// Benchmark this machine.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BenchArguments {
    /// A benchmark other than training throughput.
    #[command(subcommand)]
    pub what: Option<BenchCommand>,
    /// The device to train on.
    #[arg(long, value_name = "DEVICE", default_value_t = Device::Cpu)]
    pub device: Device,
    /// Store activations in float16 on the GPU.
    #[arg(long)]
    pub gpu_f16: bool,
    /// The model to train.
    #[arg(long, default_value = "gpt:tiny")]
    pub model: String,
    /// Number of CPU threads.
    #[arg(long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// Batch size.
    #[arg(long)]
    pub batch: Option<usize>,
    /// Duration of the measurement.
    #[arg(long, default_value_t = 10.0, value_parser = seconds)]
    pub seconds: f64,
}

frozen!(BenchArguments => bench::Options: what, device, gpu_f16, model, threads, batch, seconds);

impl Frozen<sessions::PauseOptions> for SessionArgument {
    fn of(options: &sessions::PauseOptions) -> SessionArgument {
        options.which.clone()
    }

    fn write_to(&self, options: &mut sessions::PauseOptions) {
        options.which = self.clone();
    }
}
