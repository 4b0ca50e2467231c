//! The benchmark of the data plane, compiled with the optimization that sessions have.

use std::path::Path;

use driftless_network::bandwidth::Rate;
use driftless_network::blobs::bench::{self, BenchError, Options, Report};
use futures::future::BoxFuture;

/// See [`bench::run`].
pub fn run<'a>(
    options: &'a Options,
    server: tokio::process::Command,
    report: &'a mut (dyn FnMut(Report) + Send),
) -> BoxFuture<'a, Result<(), BenchError>> {
    Box::pin(bench::run(options, server, report))
}

/// See [`bench::serve`].
pub fn serve(folder: &Path, size: u64, cap: Rate) -> BoxFuture<'_, Result<(), BenchError>> {
    Box::pin(bench::serve(folder, size, cap))
}
