//! Command-line options of `driftless-measure torture`.

use std::path::PathBuf;

use clap::Parser;
use driftless_protocol::method::MethodName;

use crate::cluster::Program;

/// Run a session of real processes and inject faults derived from one seed. The exit code is 1 if an
/// invariant is violated.
#[derive(Debug, Clone, Parser)]
#[command(after_help = "Examples:\n  driftless-measure torture --seed 7 --kills 40 --double-kills 10\n  \
                  driftless-measure torture --seed 7 --cuts 3 --tokens 400000      (as root, or with user namespaces)")]
pub struct Arguments {
    /// Random seed for faults, keys and the session.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Number of times to SIGKILL one peer at a random moment.
    #[arg(long, default_value_t = 0)]
    pub kills: u32,
    /// Number of times to SIGKILL enough peers at once to lose the quorum.
    #[arg(long, default_value_t = 0)]
    pub double_kills: u32,
    /// Number of times to SIGSTOP one peer for a few seconds.
    #[arg(long, default_value_t = 0)]
    pub stops: u32,
    /// Number of times to fill a disk for a few seconds; every second time, enough disks to lose the quorum.
    #[arg(long, default_value_t = 0)]
    pub full_disks: u32,
    /// Number of network partitions into two halves, neither of which has a quorum.
    #[arg(long, default_value_t = 0)]
    pub cuts: u32,
    /// Number of times to replace a session folder with an older copy.
    #[arg(long, default_value_t = 0)]
    pub old_copies: u32,
    /// First measure goodput for this many minutes with one kill per minute, and compare it with the
    /// simulator's.
    #[arg(long, value_name = "MINUTES", conflicts_with = "tcp", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub goodput: Option<u64>,
    /// Number of peers, all of which vote.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(4..=6))]
    pub peers: u16,
    /// Continue until at least this many tokens are counted.
    #[arg(long, default_value_t = 0)]
    pub tokens: u64,
    /// The length of the learning rate schedule, in tokens [default: --tokens, or the demo's].
    #[arg(long)]
    pub budget: Option<u64>,
    /// The training method [default: streaming-diloco].
    #[arg(long)]
    pub method: Option<MethodName>,
    /// Local steps between two synchronizations of a model fragment.
    #[arg(long, default_value_t = 4)]
    pub period: u32,
    /// Batch size [default: the demo's]; a smaller one uses less CPU.
    #[arg(long)]
    pub batch: Option<u32>,
    /// The training text [default: the first 40,000 bytes of the demo's].
    #[arg(long, value_name = "FILE")]
    pub data: Option<PathBuf>,
    /// Use TCP for the control plane, so that a dead process is noticed immediately instead of after 10 s.
    #[arg(long)]
    pub tcp: bool,
    /// Keep the peers' folders here [default: a temporary folder, removed unless an invariant is violated].
    #[arg(long)]
    pub dir: Option<PathBuf>,
    #[command(flatten)]
    pub program: Program,
    /// Print JSON lines.
    #[arg(long)]
    pub json: bool,
}
