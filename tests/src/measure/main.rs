//! `driftless-measure`: measurements with real processes. Each subcommand has a module.
//!
//! Some run commands as a user would, with `driftless_tests::hosts::Person`. Those that must know a session's keys and
//! manifest use a `cluster`.

#![allow(unreachable_pub, reason = "a program has no public API")]

mod cluster;
mod homes;
mod limits;
mod links;
mod many_peers;
mod stalls;
mod whole_job;
mod wire;

use std::process::ExitCode;

use clap::Parser;

/// Measure Driftless with real processes. Test hosts need root.
#[derive(Parser)]
#[command(name = "driftless-measure")]
#[command(after_help = "Exit codes: 0 success, 1 a missed bound or a failure, 2 usage error.")]
enum Measurement {
    Stalls(stalls::Arguments),
    Limits(limits::Arguments),
    Links(links::Arguments),
    #[command(name = "crowd")]
    ManyPeers(many_peers::Arguments),
    WholeJob(whole_job::Arguments),
    Homes(homes::Arguments),
    Wire(wire::Arguments),
}

fn main() -> ExitCode {
    let passed = match &Measurement::parse() {
        Measurement::Stalls(arguments) => stalls::run(arguments),
        Measurement::Limits(arguments) => limits::run(arguments),
        Measurement::Links(arguments) => links::run(arguments),
        Measurement::ManyPeers(arguments) => many_peers::run(arguments),
        Measurement::WholeJob(arguments) => whole_job::run(arguments),
        Measurement::Homes(arguments) => homes::run(arguments),
        Measurement::Wire(arguments) => wire::run(arguments),
    };
    match passed.inspect_err(|failure| eprintln!("error: {failure}")) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}
