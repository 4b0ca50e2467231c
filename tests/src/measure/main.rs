//! `driftless-measure`: measurements and fault injection with real processes. Each subcommand has a module.
//!
//! Some run commands as a user would, with `driftless_tests::hosts::Person`. Those that must know a session's keys and
//! manifest use a `cluster`.

#![allow(unreachable_pub, reason = "a program has no public API")]

mod bytes;
mod cluster;
mod crowd;
mod fast_lines;
mod homes;
mod late_friends;
mod limits;
mod links;
mod machines;
mod pooled;
mod random;
mod silos;
mod stalls;
mod throttled;
mod torture;
mod whole_job;

use std::process::ExitCode;

use clap::Parser;

/// Measure Driftless with real processes, and inject faults. Test hosts need root.
#[derive(Parser)]
#[command(name = "driftless-measure")]
#[command(after_help = "Exit codes: 0 success, 1 a missed bound or a failure, 2 usage error.")]
enum Measurement {
    Torture(torture::Arguments),
    Stalls(stalls::Arguments),
    Limits(limits::Arguments),
    Links(links::Arguments),
    Crowd(crowd::Arguments),
    FastLines(fast_lines::Arguments),
    LateFriends(late_friends::Arguments),
    WholeJob(whole_job::Arguments),
    Throttled(throttled::Arguments),
    Machines(machines::Arguments),
    Homes(homes::Arguments),
    Bytes(bytes::Arguments),
    Silos(silos::Arguments),
    Pooled(pooled::Arguments),
}

fn main() -> ExitCode {
    let passed = match &Measurement::parse() {
        Measurement::Torture(arguments) => Ok(torture::run(arguments)),
        Measurement::Stalls(arguments) => stalls::run(arguments),
        Measurement::Limits(arguments) => limits::run(arguments),
        Measurement::Links(arguments) => links::run(arguments),
        Measurement::Crowd(arguments) => crowd::run(arguments),
        Measurement::FastLines(arguments) => fast_lines::run(arguments),
        Measurement::LateFriends(arguments) => late_friends::run(arguments),
        Measurement::WholeJob(arguments) => whole_job::run(arguments),
        Measurement::Throttled(arguments) => throttled::run(arguments),
        Measurement::Machines(arguments) => machines::run(arguments),
        Measurement::Homes(arguments) => homes::run(arguments),
        Measurement::Bytes(arguments) => bytes::run(arguments),
        Measurement::Silos(arguments) => silos::run(arguments),
        Measurement::Pooled(arguments) => pooled::run(arguments),
    };
    match passed.inspect_err(|failure| eprintln!("error: {failure}")) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}
