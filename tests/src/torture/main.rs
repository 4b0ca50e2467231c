//! `driftless-torture`: runs a session of real processes, injects faults from one printed seed, and checks
//! invariants.
//!
//! | file | purpose |
//! |---|---|
//! | `args` | command-line options |
//! | `plan` | every fault's kind, time and target, from the seed |
//! | `terms` | the session's configuration |
//! | `faults/` | one file per kind of fault |
//! | `goodput` | goodput with one kill per minute, compared with the simulator's |
//! | `tmpfs` | small disks that can be filled, where they are permitted |
//! | `checks` | checks of the folders after the run |
//! | `report` | text and JSON output; the last line is the summary |
//!
//! The code that creates, starts, monitors and partitions the processes is in `tests/src/peers/`.

#![allow(unreachable_pub, reason = "a program has no public API")]

mod args;
mod checks;
mod faults;
mod goodput;
mod plan;
mod report;
mod terms;
mod tmpfs;
mod torture;

use std::process::ExitCode;

use clap::Parser;
use driftless_tests::peers::{failure, founding, netns, random};

use driftless_tests::peers::{processes, transcript};

fn main() -> ExitCode {
    let args = args::Arguments::parse();
    let mut report = report::Report::new(&args);
    match torture::run(&args, &mut report) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            report.failed(&failure);
            ExitCode::FAILURE
        }
    }
}
