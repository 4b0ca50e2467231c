//! `driftless demo`: runs a real session of several peer processes on this machine.
//!
//! | file | purpose |
//! |---|---|
//! | `setup` | creates the keys, the dataset and the invitation, and the session as `new` does |
//! | `children` | the command line and log of each peer |
//! | `processes` | supervises the peers until the session ends |
//! | `totals` | aggregates the peers' events |
//! | `table`, `summary` | the live table and the final summary |
//! | `sites` | private data and different speeds, for federated methods |
//! | `slot` | `bench slot`: a demo with almost no training |

mod child;
mod children;
mod processes;
mod setup;
mod sites;
mod slot;
mod summary;
mod table;
mod totals;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_compute::sample::Sampling;
use driftless_presets::NamedMethod;
use driftless_presets::settings::PEERS;
use driftless_protocol::PeerKey;
use driftless_protocol::basics::quantity;
use driftless_protocol::method::codec::Codec;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cli::commands::new::SessionFlags;
use crate::creation::tables;
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::inference::generation::write_text;
use crate::terminal::hints::quoted;
use crate::terminal::output::Output;
use crate::terminal::signals::Signals;
use driftless_runtime::engine::device::Device;
use driftless_runtime::engine::device::cores;
use driftless_runtime::offline::site_statistics::{SiteStatistics, read as statistics_of};
use driftless_runtime::offline::verify;
use driftless_runtime::offline::{self, Offline};
use processes::Processes;
use setup::Plan;
use summary::{Summary, losses_differ};
use table::Table;
use totals::{Facts, Totals};

pub(super) use slot::run as bench_slot;

/// Run a real training session with several peer processes on this machine.
///
/// It is the session that `new` creates with the same flags, with --tokens as --stop-at, and with the peers as named voters.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Example: driftless demo --peers 2 --tokens 200000",
    after_long_help = "Examples:\n  driftless demo\n  driftless demo --peers 2 --tokens 200000\n  \
                       driftless demo --json --dir D"
)]
pub(crate) struct Options {
    /// Number of peer processes [default: 4].
    ///
    /// The first 16 vote. With fedcompass and fedavg the default is 5 sites, of which the first is the coordinator.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub peers: Option<u32>,
    /// The model, such as gpt:tiny, llama:tiny or mlp.
    ///
    /// Others include gpt:small and linear [default: gpt:tiny; mlp for a table; with spsa, fzoo, fedcompass and fedavg,
    /// mlp:64-32-10 on handwritten digits].
    #[arg(long)]
    pub model: Option<String>,
    /// Stop after this many tokens or rows.
    ///
    /// They are summed over all peers, or with federated methods counted per site [default: 1536000 tokens, or 122880 rows in all].
    #[arg(long, value_parser = quantity::budget)]
    pub tokens: Option<u64>,
    /// The training method, such as tern-loco or fedavg.
    ///
    /// Low-communication methods: tern-loco, tern-loco-thin,
    /// streaming-diloco, sparse-loco, muloco, co2 or ef21. Uncompressed baselines: diloco or synchronous.
    /// Zeroth-order methods, which send one byte per
    /// sample and suit small models and fine-tuning: spsa or fzoo. Federated methods, in which each site has
    /// its own rows and the slowest site is 8 times slower than the fastest: fedcompass or fedavg [default: that of `new`].
    #[arg(long, value_name = "METHOD")]
    pub method: Option<NamedMethod>,
    /// Train on cpu, gpu or gpu:NAME.
    ///
    /// Several devices are assigned to the peers in turn. With a single GPU entry, every second peer uses the GPU and the
    /// others use the CPU.
    #[arg(long, value_delimiter = ',', value_name = "DEVICE", default_value = "cpu")]
    pub device: Vec<Device>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo). With ef21, the number of
    /// batches per gradient; with fedcompass, the maximum number of local steps assigned to a site.
    #[arg(long, hide_short_help = true, value_name = "H")]
    pub period: Option<u32>,
    /// Compression of the exchanged updates. f32 is uncompressed; e3m0, stat2 and int2 to int8 are quantized
    /// (not with ef21). tern-loco, sparse-loco and ef21 also accept codecs that rely on error feedback, such
    /// as ternary-336, sign, top-64/4096-stat2 and rand-1/64.
    #[arg(long, hide_short_help = true, value_name = "CODEC")]
    pub codec: Option<Codec>,
    /// The dataset [default: some of Shakespeare's plays].
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// CPU threads per peer [default: the number of cores divided by the number of peers].
    #[arg(long, hide_short_help = true, value_parser = threads)]
    pub threads: Option<usize>,
    /// Fixes the initial weights, the sample order and the split into training and validation data [default: random].
    #[arg(long, hide_short_help = true, value_name = "N")]
    pub seed: Option<u64>,
}

/// Where a peer listens: what a peer writes to `DIR/addresses`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Its key.
    pub key: PeerKey,
    /// Its control plane addresses.
    pub addresses: Vec<String>,
}

/// The command that a peer reads from its standard input.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// All peers, including the recipient.
    pub peers: Vec<Addresses>,
}

/// Where a demo keeps its files.
enum Workspace {
    Kept(PathBuf),
    Temporary(tempfile::TempDir),
}

impl Workspace {
    fn new(dir: Option<&Path>) -> Result<Workspace, CommandError> {
        match dir {
            Some(dir) => {
                std::fs::create_dir_all(dir)
                    .map_err(|source| CommandError::File { path: dir.to_owned(), source })?;
                // Make the path absolute, because it appears in suggested commands.
                let path = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
                Ok(Workspace::Kept(path))
            }
            None => {
                let made = tempfile::Builder::new().prefix("driftless-demo-").tempdir();
                let path = std::env::temp_dir();
                made.map(Workspace::Temporary).map_err(|source| CommandError::File { path, source })
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        match self {
            Workspace::Kept(path) => path,
            Workspace::Temporary(folder) => folder.path(),
        }
    }
}

/// Runs a demo and prints its summary.
///
/// `verbose` sets the log level of the peers.
pub(crate) async fn train(
    options: &Options,
    dir: Option<&Path>,
    verbose: u8,
    output: Output,
) -> Result<(), CommandError> {
    let mut plan = plan(options);
    plan.arguments.extend((0..verbose).map(|_| "--verbose".into()));
    // Install the handlers first, so that a signal cannot leave the temporary folder behind.
    let signals = Signals::new()?;
    let workspace = Workspace::new(dir)?;
    let stage = setup::prepare(&plan, workspace.path(), output)?;
    introduce(stage.facts, &workspace, output);
    let dirs: Vec<PathBuf> = stage.children.iter().map(|child| child.dir.clone()).collect();
    let table = Table::new(output, stage.facts);
    let totals = Processes::new(stage, table, output, signals).run().await?;
    let summary = Summary::of(&totals, &dirs, &site_statistics(&totals, &dirs)?);
    // A GPU rounds differently from the CPU and from other GPUs.
    let is_on_cpus = options.device.iter().all(|device| *device == Device::Cpu);
    if is_on_cpus && !totals.facts.sites && losses_differ(&totals) {
        output.note(
            "warning: peers computed different validation losses for the same state; the first is shown",
        );
    }
    let written = dirs.first().filter(|_| !summary.rows).map(|dir| opening_lines(dir));
    if !output.is_json() {
        output.text(&format!("\n{}", summary.text()));
        match &written {
            Some(Ok(text)) => output.text(&format!("\nSample from the model:\n\n{}\n", text.trim())),
            Some(Err(error)) => output.note(&format!("cannot generate a text sample: {error}")),
            None => {}
        }
        output.text(&format!(
            "{}{}",
            if summary.rows { "\n" } else { "" },
            what_next(&workspace, summary.rows)
        ));
    } else if let Some(Ok(text)) = &written {
        output.object(&json!({ "event": "sample", "text": text }));
    }
    // Programs rely on it being the last line.
    output.object(&summary);
    match &summary.difference {
        None => Ok(()),
        Some(difference) => {
            Err(CommandError::Failed(format!("the replicas are not identical: {difference}")))
        }
    }
}

/// The default number of sites of a federated method.
const SITES: u32 = 5;

fn plan(options: &Options) -> Plan {
    let Options { method, period, codec, seed, .. } = *options;
    let has_sites = method.is_some_and(NamedMethod::is_for_sites);
    // Zeroth-order methods can barely train a language model from scratch.
    let is_small = has_sites || method.is_some_and(|method| method.preset().is_fine_tuning());
    let digits = (is_small && !tables::are_described(&options.data, None)).then(|| "mlp:64-32-10".into());
    let mut session = SessionFlags {
        data: options.data.clone(),
        model: options.model.clone().or(digits),
        peers: options.peers.or(has_sites.then_some(SITES)),
        stop_at: options.tokens,
        method,
        period,
        codec,
        seed,
        ..SessionFlags::default()
    };
    session.table.private = has_sites;
    let peers = session.peers.unwrap_or(PEERS) as usize;
    Plan {
        peers,
        session,
        threads: options.threads.unwrap_or_else(|| (cores() / peers).max(1)),
        devices: match &options.device[..] {
            [gpu @ Device::Gpu(_)] => vec![Device::Cpu, gpu.clone()],
            devices => devices.to_vec(),
        },
        arguments: vec!["--keep-history".into()],
    }
}

fn introduce(Facts { peers, parameters, stop_at, sites, .. }: Facts, workspace: &Workspace, output: Output) {
    output.note(&format!(
        "{peers} peer processes train a model of {parameters} parameters on {stop_at} tokens, in {}",
        workspace.path().display()
    ));
    if sites {
        let times: Vec<String> =
            sites::step_times(peers).map(|time| format!("{:.0}", time.as_secs_f64() * 1e3)).collect();
        output.note(&format!(
            "Each peer is a site with its own rows. Their steps take {} ms, and peer 0 is the coordinator.",
            times.join(", ")
        ));
        return;
    }
    if (2..4).contains(&peers) {
        output.note(&format!(
            "note: all {peers} voters are needed for a quorum, so the session pauses whenever one is offline"
        ));
    }
}

/// Generates a short text with the final model in a peer's folder.
fn opening_lines(dir: &Path) -> Result<String, CommandError> {
    let offline = Offline::load(offline::find(dir, None)?)?;
    let sampling = Sampling { temperature: 0.8, top_k: Some(40), seed: 1 };
    let written = write_text(&offline, "\n", 160, &sampling)?;
    // The last line may be cut anywhere.
    Ok(written.trim_end().to_owned())
}

/// Reads the per-site statistics from the first peer's chain.
fn site_statistics(
    totals: &Totals,
    dirs: &[PathBuf],
) -> Result<BTreeMap<PeerKey, SiteStatistics>, CommandError> {
    let Some(dir) = dirs.first().filter(|_| totals.facts.sites) else { return Ok(BTreeMap::new()) };
    let folder = offline::find(dir, None)?;
    let charter = verify::charter_of(&folder)?;
    Ok(statistics_of(&folder, &charter)?)
}

fn what_next(workspace: &Workspace, rows: bool) -> String {
    match workspace {
        Workspace::Temporary(_) => {
            "What to try next:\n  driftless demo --dir D                 keep the peers' folders\n  \
             driftless new NAME --data FILE...      create a session that others can join"
                .into()
        }
        Workspace::Kept(path) if rows => {
            let path = quoted(path.display());
            format!(
                "What to try next:\n  driftless members --dir {path}/peer-0\n  \
                 driftless eval --dir {path}/peer-1\n  \
                 driftless export --dir {path}/peer-0 --out model\n  \
                 driftless new NAME --data TABLE --private   then, elsewhere:  driftless join INVITATION --data TABLE"
            )
        }
        Workspace::Kept(path) => {
            let path = quoted(path.display());
            format!(
                "What to try next:\n  driftless sample --dir {path}/peer-0 --prompt \"ROMEO:\"\n  \
                 driftless eval --dir {path}/peer-1\n  \
                 driftless export --dir {path}/peer-0 --out model\n  \
                 driftless new NAME --data FILE...   then, elsewhere:  driftless join INVITATION\n  \
                 (while a demo runs, `driftless join {path}/invitation` takes part in it)"
            )
        }
    }
}
