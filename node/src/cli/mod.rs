//! The command line. [`main`] is the whole program.

mod commands;
mod costs;
pub(crate) mod demo;
mod flags;
mod overview;
mod terms;
mod tree;

use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser};
use tracing_subscriber::EnvFilter;

use crate::error::CommandError;
use crate::terminal::output::{self, Output};
use crate::terminal::report::{Line, Report};
use crate::terminal::streams::{self, Log, Stdout};
use crate::terminal::{hints, signals};
use driftless_runtime::engine::{gpu_driver, memory};
use tree::CommandLine;

/// The subcommands with their flags and help.
pub fn command() -> clap::Command {
    CommandLine::command()
}

/// The `driftless` program: parses the process's arguments, sets up logging and the async runtime, and runs the command.
pub fn main() -> ExitCode {
    memory::give_back();
    driftless_platform::allow_many_files();
    // Exits here with code 2 for invalid usage, and with 0 for `--help`.
    let line = CommandLine::parse();
    start_log(line.verbose);
    let _protection = gpu_driver::Protection::new(hints::with_dir);
    match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        // The main task stays on this thread: children that `demo` starts die with the thread that
        // started them.
        Ok(runtime) => {
            let code = runtime.block_on(execute(line));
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

/// Runs a parsed command and reports its error.
async fn execute(line: CommandLine) -> ExitCode {
    let output = Output::new(line.json);
    streams::set_json(line.json);
    output::set_verbose(line.verbose > 0);
    // A demo's folder holds those of its peers.
    if let Some(dir) = line.dir.as_ref().filter(|_| !matches!(line.command, tree::Command::Demo(_))) {
        hints::set_dir(dir);
    }
    let lost = |why| {
        Err(CommandError::Failed(format!(
            "cannot write to standard output, so the output is incomplete: {why}"
        )))
    };
    let outcome = tree::dispatch(line, output).await;
    if outcome.is_ok() {
        streams::drain(signals::stop_is_overdue()).await;
    }
    match outcome.and_then(|()| Stdout::lost().map_or(Ok(()), lost)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = error.to_string();
            output.object(&Line::new(Report::Error { text: text.clone() }));
            if !text.is_empty() {
                output.note(&format!("error: {text}"));
            }
            streams::drain(signals::stop_is_overdue()).await;
            error.code()
        }
    }
}

/// Logs go to standard error: warnings, or more with `-v`.
fn start_log(verbose: u8) {
    let filter = match verbose {
        0 => "off,driftless=warn,driftless_runtime::engine::device=info",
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
