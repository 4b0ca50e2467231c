//! Command-line options of `driftless-measure throttled`.

use std::path::PathBuf;

use clap::Parser;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::MethodName;

use crate::cluster::Program;

/// Run sessions of real processes on bandwidth-limited links, and compare their utilization with the
/// planner's estimate.
///
/// Each peer runs in its own network namespace, with a token bucket in each direction. The
/// exit code is 1 if a method's utilization differs from the estimate by more than --allowed.
#[derive(Debug, Clone, Parser)]
#[command(
    after_help = "Examples (as root):\n  driftless-measure throttled --methods co2,streaming-diloco --period 60 --batch 1\n  \
                  driftless-measure throttled --methods sparse-loco --period 15 --slots 12 --json"
)]
pub struct Arguments {
    /// The training methods; one session is run for each.
    #[arg(long, value_delimiter = ',', default_values_t = [MethodName::StreamingDiLoCo, MethodName::Co2, MethodName::SparseLoCo])]
    pub methods: Vec<MethodName>,
    /// Number of peers, all of which vote.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(2..=16))]
    pub peers: u16,
    /// The model to train: gpt:tiny, gpt:small or gpt:gpt2.
    #[arg(long, default_value = "gpt:small")]
    pub model: String,
    /// Bandwidth of each peer's link, in each direction.
    #[arg(long, default_value = "2Mbit")]
    pub rate: Rate,
    /// Length of each link's queue in milliseconds; packets beyond it are dropped.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub buffer: u64,
    /// Local steps between two synchronizations of a model fragment (H): one number, or one per method
    /// [default: the model's].
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub period: Vec<u32>,
    /// Batch size; a small one keeps steps short.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub batch: u32,
    /// Do not train ahead while waiting for a certificate.
    #[arg(long)]
    pub strict: bool,
    /// Number of periods to measure.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub slots: u32,
    /// Number of warm-up periods before the measurement.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub skip: u32,
    /// Maximum relative difference between measured and estimated utilization.
    #[arg(long, default_value_t = 0.10)]
    pub allowed: f64,
    /// Timeout for each session, in seconds.
    #[arg(long, default_value_t = 1800)]
    pub limit: u64,
    /// Random seed for keys and samples.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Keep the peers' folders and output here [default: a temporary folder].
    #[arg(long)]
    pub dir: Option<PathBuf>,
    #[command(flatten)]
    pub program: Program,
    /// Print the results as JSON lines.
    #[arg(long)]
    pub json: bool,
}

impl Arguments {
    /// H of the method at this index, if it was given.
    pub fn period_of(&self, index: usize) -> Option<u32> {
        self.period.get(index).or(self.period.first().filter(|_| self.period.len() == 1)).copied()
    }
}
