//! `driftless bench`: benchmarks of the training engine, the data plane and slot latency.

mod gpu;
mod pytorch;

use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand, ValueEnum};
use driftless_compute::huggingface::MappedModel;
use driftless_compute::{AdamW, EngineOptions, Muon, Optimizer};
use driftless_protocol::basics::quantity::{self, size};
use driftless_protocol::basics::time::Span;
use driftless_runtime::session::blob_bench;
use serde_json::json;

use crate::cli::flags::PretrainedFlags;
use crate::creation::config::{self, Overrides};
use crate::creation::hub::{Files, Hub};
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_network::bandwidth::Rate;
use driftless_network::blobs::bench;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::check_size;
use driftless_runtime::engine::device::Device;

/// Benchmark this machine: training throughput by default, or data transfer or the latency of a round.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Examples:\n  driftless bench --model gpt:tiny --threads 2 --json\n  \
                        driftless bench --device gpu --model gpt:gpt2\n  \
                        driftless bench --from ./SmolLM2-135M --lora --batch 1 --threads 8\n  \
                        driftless bench blobs --size 1GiB\n  driftless bench slot")]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    /// A benchmark other than training throughput.
    #[command(subcommand)]
    pub what: Option<BenchCommand>,
    /// The device to train on: cpu, gpu, or gpu:NAME with a name or number from `driftless devices`.
    #[arg(long, value_name = "DEVICE", default_value_t = Device::Cpu, default_value_if("report", ArgPredicate::IsPresent, "gpu"))]
    pub device: Device,
    /// Whether the GPU's products read float16 [default: true if it uses matrix units].
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub gpu_f16: Option<bool>,
    /// Whether the GPU may use its matrix units [default: true].
    #[arg(long, value_name = "true|false")]
    pub cooperative_matrices: Option<bool>,
    /// Write a report on the GPU, with PyTorch's speed if that is installed. The default model is then gpt:small.
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// The model to train.
    #[arg(
        long,
        default_value = "gpt:tiny",
        default_value_if("report", ArgPredicate::IsPresent, "gpt:small")
    )]
    pub model: String,
    /// Number of CPU threads.
    #[arg(long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// Batch size [default: the model's].
    #[arg(long)]
    pub batch: Option<usize>,
    /// The optimizer [default: that of a new session, which is muon, or adamw with --from].
    #[arg(long, value_enum)]
    pub optimizer: Option<OptimizerName>,
    /// Duration of the measurement.
    #[arg(long, default_value_t = 10.0, value_parser = seconds)]
    pub seconds: f64,
    #[command(flatten)]
    pub pretrained: PretrainedFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OptimizerName {
    Muon,
    Adamw,
}

pub(in crate::cli) fn seconds(text: &str) -> Result<f64, String> {
    quantity::span_in(Span::seconds(1), text).map(|time| time.0 as f64 / 1e6)
}

/// The benchmarks other than training throughput.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum BenchCommand {
    /// Compare the data plane's throughput with plain QUIC, between two processes on loopback.
    #[command(after_help = "Example: driftless bench blobs --size 64MiB --cap 10Mbit")]
    Blobs(BenchBlobsOptions),
    /// Measure the latency of one round (one exchange of updates) for a model of 1M float32 parameters, with
    /// almost no training.
    #[command(after_help = "Example: driftless bench slot --json")]
    Slot(BenchSlotOptions),
}

/// Options of `bench blobs`.
#[derive(Debug, Clone, Args)]
pub(crate) struct BenchBlobsOptions {
    /// Size of the file to transfer.
    #[arg(long, default_value = "64MiB", value_parser = size)]
    pub size: u64,
    /// Number of times to run both measurements.
    #[arg(long, default_value_t = 5)]
    pub pairs: usize,
    /// Measure how accurately this bandwidth limit is kept, instead of throughput.
    #[arg(long)]
    pub cap: Option<Rate>,
}

/// Options of `bench slot`.
#[derive(Debug, Clone, Args)]
pub(crate) struct BenchSlotOptions {
    /// Number of peers.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=16))]
    pub peers: u16,
    /// Number of rounds to measure.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub slots: u32,
}

/// Options of the hidden server of `bench blobs`.
#[derive(Debug, Clone, Args)]
pub(crate) struct ServeBlobsOptions {
    /// The server's data folder.
    pub folder: PathBuf,
    /// Size of the file to serve.
    pub size: u64,
    /// The server's bandwidth limit.
    pub cap: Rate,
}

/// Runs the selected benchmark.
pub(crate) async fn run(options: &Options, hub: &Hub, output: Output) -> Result<(), CommandError> {
    match &options.what {
        None => engine(options, hub, output).await,
        Some(BenchCommand::Blobs(options)) => blobs(options, output).await,
        Some(BenchCommand::Slot(options)) => crate::cli::demo::bench_slot(options, output).await,
    }
}

async fn engine(options: &Options, hub: &Hub, output: Output) -> Result<(), CommandError> {
    if !(options.seconds > 0.0 && options.seconds <= 86_400.0) {
        return Err(CommandError::Usage("--seconds must be greater than 0 and at most 86400".into()));
    }
    let wrong = |error: driftless_protocol::model::ModelError| CommandError::Usage(error.to_string());
    let pretrained = options.pretrained.model();
    let (shape, training, base) = match &pretrained {
        Some(model) => {
            let model = model.fetch(Files::All, hub).await?;
            let tuned = model.tuning()?;
            let draft = tuned.draft(Overrides::default())?;
            check_size(&draft).map_err(|error| CommandError::Failed(error.to_string()))?;
            let base = tuned.shape.adapters.map(|_| MappedModel::of_folder(&model.folder)).transpose()?;
            (tuned.shape.into(), draft.training, base)
        }
        None => {
            let preset =
                driftless_protocol::agreed::manifest::Manifest::preset(&options.model).map_err(wrong)?;
            (config::engine_shape(&options.model).map_err(wrong)?, preset.training, None)
        }
    };
    let name = options.optimizer.unwrap_or(if pretrained.is_some() {
        OptimizerName::Adamw
    } else {
        OptimizerName::Muon
    });
    let optimizer = match name {
        OptimizerName::Muon => Optimizer::Muon { muon: Muon::new(1.0), adamw: AdamW::default() },
        OptimizerName::Adamw => Optimizer::default(),
    };
    let model = pretrained.map_or(options.model.clone(), |model| model.folder.display().to_string());
    let options = &Options { model, optimizer: Some(name), ..options.clone() };
    if shape.text().is_none() {
        return Err(CommandError::Usage("--model must be a language model, such as gpt:tiny".into()));
    }
    let batch = options.batch.unwrap_or(training.batch as usize);
    let engine = EngineOptions { threads: options.threads, batch, optimizer };
    match &options.device {
        Device::Cpu if options.report.is_some() => {
            return Err(CommandError::Usage("--report describes a GPU: remove --device cpu".into()));
        }
        Device::Cpu => {}
        Device::Gpu(adapter) => return gpu::run(options, shape, base, engine, adapter, output).await,
        Device::Auto => {
            let text = "bench needs a specific device: use --device cpu, gpu or gpu:NAME";
            return Err(CommandError::Usage(text.into()));
        }
    }
    output.note(&format!(
        "training {} on {} threads with batch size {batch} for about {} s",
        options.model, options.threads, options.seconds
    ));
    let report = driftless_compute::bench::run(shape, base, engine, options.seconds)?;
    let object = json!({
        "tokens_per_second": report.tokens_per_second,
        "tokens_per_cpu_second": report.tokens_per_cpu_second,
        "ceiling_share": report.ceiling_share,
        "ceiling_share_cpu": report.ceiling_share_cpu,
        "ceiling_gflops": report.ceiling_gflops,
        "threads": report.threads,
        "model": options.model,
        "optimizer": options.optimizer,
        "batch": batch,
        "device": "cpu",
        "losses": report.losses.iter().take(20).collect::<Vec<_>>(),
    });
    output.result(&object, || {
        format!(
            "{:.0} tokens per second ({:.0} per CPU second), {:.2} of the limit set by matrix \
             multiplication alone ({:.1} GFLOP/s)",
            report.tokens_per_second,
            report.tokens_per_cpu_second,
            report.ceiling_share,
            report.ceiling_gflops
        )
    });
    Ok(())
}

async fn blobs(options: &BenchBlobsOptions, output: Output) -> Result<(), CommandError> {
    let temporary = |source| CommandError::File { path: std::env::temp_dir(), source };
    let folder = tempfile::Builder::new().prefix("driftless-bench-").tempdir().map_err(temporary)?;
    let cap = options.cap.unwrap_or(Rate::UNLIMITED);
    let size = options.size;
    let measured =
        bench::Options { folder: folder.path().to_owned(), size, pairs: options.pairs.max(1), cap };
    let path = PathBuf::from("this program");
    let program = std::env::current_exe().map_err(|source| CommandError::File { path, source })?;
    let mut server = tokio::process::Command::new(program);
    server.arg("__serve-blobs").arg(folder.path().join("server")).arg(size.to_string()).arg(rate_text(cap));
    output.note(&format!("transferring {} between two processes on loopback", bytes(size)));
    blob_bench::run(&measured, server, &mut |report| output.result(&report, || text_of(&report))).await?;
    Ok(())
}

/// Runs the server process of `bench blobs`.
pub(crate) async fn serve(options: &ServeBlobsOptions) -> Result<(), CommandError> {
    Ok(blob_bench::serve(&options.folder, options.size, options.cap).await?)
}

/// Formats a bandwidth so that it parses back exactly.
fn rate_text(rate: Rate) -> String {
    rate.limit().map_or("unlimited".into(), |limit| format!("{limit}B"))
}

fn text_of(report: &bench::Report) -> String {
    match report {
        bench::Report::Throughput { ours_rate, raw_rate, ratio, memory, wire, .. } => format!(
            "{ours_rate:.0} MB/s with verification, {raw_rate:.0} MB/s over plain QUIC (ratio {ratio:.2}); \
             {} of memory above idle; {wire:.3} bytes on the wire per payload byte",
            bytes(*memory)
        ),
        bench::Report::Cap { side, seconds, goodput, busiest_second, .. } => format!(
            "with a bandwidth limit ({side}): {seconds:.1} s, goodput {goodput:.3} of the limit, \
             {busiest_second:.3} of it in the busiest second"
        ),
    }
}
