//! Command-line options of `driftless-measure bytes`.

use clap::Parser;

use crate::cluster::Program;

/// Measure the network traffic per certified sample of the zeroth-order methods, which send one byte per
/// sample.
///
/// The exit code is 1 if a peer other than the sequencer needs more bytes per sample than --allowed.
#[derive(Debug, Clone, Parser)]
#[command(after_help = "Example (as root):\n  driftless-measure bytes --peers 8 --samples 64 --batches 16")]
pub struct Arguments {
    /// Number of peers, all of which vote.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(2..=16))]
    pub peers: u16,
    /// Samples per peer and step.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(2..=256))]
    pub samples: u16,
    /// Steps between two certificates.
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub batch_steps: u32,
    /// Batch size.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub batch: u32,
    /// Number of certified batches to measure.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub batches: u32,
    /// Number of warm-up batches before the measurement.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub skip: u32,
    /// Duration of the idle traffic measurement, in seconds.
    #[arg(long, default_value_t = 20)]
    pub idle: u64,
    /// Maximum number of bytes per certified sample.
    #[arg(long, default_value_t = 2.2)]
    pub allowed: f64,
    /// Timeout for the whole session, in seconds.
    #[arg(long, default_value_t = 900)]
    pub limit: u64,
    /// Random seed for keys and samples.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    #[command(flatten)]
    pub program: Program,
    /// Print the result as JSON.
    #[arg(long)]
    pub json: bool,
}
