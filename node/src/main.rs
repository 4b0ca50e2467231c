//! The `driftless` program: parses the arguments, sets up logging and runs the command.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use driftless::cli::Invocation;
use driftless::cli::streams::Log;
use driftless::engine::memory;
use tracing_subscriber::EnvFilter;

fn main() -> ExitCode {
    memory::give_back();
    driftless_platform::allow_many_files();
    // Exits here with code 2 for invalid usage, and with 0 for `--help`.
    let invocation = Invocation::parse();
    start_log(invocation.arguments.verbose);
    match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        // The main task stays on this thread: children that `demo` starts die with the thread that
        // started them.
        Ok(runtime) => {
            let code = runtime.block_on(invocation.run());
            // Do not wait long for tasks that are still blocking.
            runtime.shutdown_timeout(Duration::from_secs(2));
            code
        }
        Err(error) => {
            eprintln!("error: cannot start the async runtime: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Logs go to standard error: warnings, or more with `-v`.
fn start_log(verbose: u8) {
    let filter = match verbose {
        0 => "off,driftless=warn,driftless::engine::device=info",
        1 => "warn,driftless=info",
        2 => "info,driftless=debug",
        _ => "debug,driftless=trace",
    };
    let log = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(filter))
        .with_writer(|| Log)
        .with_ansi(false)
        .with_target(verbose > 1);
    // The log file has the time.
    if verbose == 0 { log.without_time().init() } else { log.init() }
}
