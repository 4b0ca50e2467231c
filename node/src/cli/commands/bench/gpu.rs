//! Benchmarks training steps on a GPU, and each kernel separately.

use driftless_compute::gpu_bench::{self, GpuBenchReport};
use driftless_compute::huggingface::MappedModel;
use driftless_compute::{AdapterChoice, EngineError, EngineOptions, GpuEngine, GpuOptions, Shape};
use driftless_output::Inputs;
use serde_json::{Value, json};

use super::{Options, pytorch};
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_output::table;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::gpu_driver;

pub(super) async fn run(
    options: &Options,
    shape: Shape,
    base: Option<MappedModel>,
    engine: EngineOptions,
    adapter: &AdapterChoice,
    output: Output,
) -> Result<(), CommandError> {
    let gpus = gpu_driver::list().map_err(CommandError::Failed)?;
    let has_matrix_units = adapter.among(&gpus).map_err(EngineError::from)?.has_matrix_units;
    let gpu = gpu_bench::describe(adapter).map_err(EngineError::from)?;
    let (f16, matrix_units) = (options.gpu_f16, options.cooperative_matrices.unwrap_or(true));
    let on = GpuOptions { adapter: adapter.clone(), f16, matrix_units, ..GpuOptions::default() };
    let tries_matrices = has_matrix_units && on.allows_matrix_units();
    gpu_driver::explain_crash(match (&options.report, tries_matrices) {
        (Some(_), _) => "The report has the results up to the crash; please attach it to an issue.",
        (None, true) => "Try it with --cooperative-matrices false.",
        (None, false) => "Update that driver, or use --device cpu.",
    });
    let mut report = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "system": format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
        "gpu": gpu,
        "self_test": "not passed",
    });
    // It is saved after every stage, since a driver may crash the program.
    let inputs = Inputs::new([&options.model]);
    let mut record = |name: &str, value: Value| {
        report[name] = value;
        options.report.iter().try_for_each(|path| files::write(path, format!("{report:#}\n"), &inputs))
    };
    record("f16", on.uses_f16(has_matrix_units).into())?;

    output.note(&format!(
        "training {} with batch size {} for about {} s",
        options.model, engine.batch, options.seconds
    ));
    let open = |matrix_units| {
        let on = GpuOptions { matrix_units, ..on.clone() };
        GpuEngine::open(shape.into(), engine, &on, base.as_ref(), None)
    };
    // The kernels in float32 are measured first, so that a crash with matrix units does not lose it.
    if tries_matrices && options.report.is_some() {
        let plain = match open(false).and_then(|opened| gpu_bench::measure(opened, options.seconds)) {
            Ok(measured) => object_of(&measured, options, engine.batch, "turned off"),
            Err(error) => json!({ "error": error.to_string() }),
        };
        record("without_cooperative_matrices", plain)?;
        output.note("training again, with cooperative matrices");
    }
    let mut measure = || {
        let opened = open(matrix_units)?;
        let matrices = opened.cooperative_matrices();
        record("self_test", "passed".into())?;
        let measured = gpu_bench::measure(opened, options.seconds)?;
        let object = object_of(&measured, options, engine.batch, &matrices);
        output.result(&object, || format!("{}\ncooperative matrices: {matrices}", text_of(&measured)));
        record("driftless", object)
    };
    let measured = measure();
    let Some(path) = &options.report else { return measured };
    if let Err(error) = &measured {
        record("error", error.to_string().into())?;
    }
    let compared = pytorch::measure(&shape, engine, options.seconds).await;
    output.note(&format!("PyTorch: {compared}"));
    record("pytorch", compared)?;
    output.note(&format!("wrote {}; nothing was sent, so please attach it to an issue", path.display()));
    measured
}

fn object_of(report: &GpuBenchReport, options: &Options, batch: usize, matrices: &str) -> Value {
    let kernels = report.kernels.iter().map(|(name, kernel)| {
        json!({ "name": name, "count": kernel.count, "seconds": kernel.seconds, "gflops": kernel.gflops })
    });
    json!({
        "tokens_per_second": report.tokens_per_second,
        "ceiling_share": report.ceiling_share,
        "ceiling_gflops": report.ceiling_gflops,
        "copy_bandwidth": report.copy_bandwidth,
        "dispatches": report.dispatches,
        "dispatch_seconds": report.dispatch_seconds,
        "submit_seconds": report.submit_seconds,
        "allocated_bytes": report.allocated.1,
        "model": options.model,
        "optimizer": options.optimizer,
        "batch": batch,
        "cooperative_matrices": matrices,
        "device": report.adapter.name,
        "software": report.adapter.software,
        "kernels": kernels.collect::<Vec<_>>(),
        "losses": report.losses.iter().take(20).collect::<Vec<_>>(),
    })
}

fn text_of(report: &GpuBenchReport) -> String {
    let kernels = report.kernels.iter().map(|(name, kernel)| {
        let speed = if kernel.gflops > 0.0 { format!("{:.1}", kernel.gflops) } else { String::new() };
        [name.to_string(), kernel.count.to_string(), format!("{:.3}", kernel.seconds * 1e3), speed]
    });
    format!(
        "{}\n{:.0} tokens per second, {:.2} of peak matrix multiplication throughput ({:.1} GFLOP/s); \
         memory bandwidth {:.1} GB/s\n{} dispatches per step, {:.1} us of overhead each, submitted in {:.2} \
         ms; {} of GPU memory\n{}",
        report.adapter,
        report.tokens_per_second,
        report.ceiling_share,
        report.ceiling_gflops,
        report.copy_bandwidth / 1e9,
        report.dispatches,
        report.dispatch_seconds * 1e6,
        report.submit_seconds * 1e3,
        bytes(report.allocated.1),
        table(1, ["kernel", "count", "ms/step", "GFLOP/s"], kernels),
    )
}
