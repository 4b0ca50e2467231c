// The whole of each program in `bin/`: `driftless-NAME ARGUMENTS` becomes `driftless-measure NAME ARGUMENTS`.
// It uses only the standard library, so that it links in no time.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

#[path = "peers/built.rs"]
mod built;

fn main() -> ExitCode {
    let subcommand = env!("CARGO_BIN_NAME").trim_start_matches("driftless-");
    let error = match built::program("driftless-measure", &["driftless-tests"]) {
        Ok(program) => Command::new(program).arg(subcommand).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    eprintln!("error: cannot run driftless-measure: {error}");
    ExitCode::FAILURE
}
