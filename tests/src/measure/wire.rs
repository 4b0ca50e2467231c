//! `driftless-measure wire`: the delayed link of the test hosts, for the networks that Python builds.

use std::io;

use clap::Parser;
use driftless_tests::hosts::{Conditions, Wire};
use driftless_tests::peers::failure::Failure;

/// Create a network device that gives each packet that is routed into it back to the kernel, until standard input ends.
///
/// Each line of input sets the delay in seconds and the share of packets that is lost, as `[0.05, 0.01]`. It is echoed once it applies.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// The name of the device.
    device: String,
}

pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let unlimited = Conditions::clean(f64::INFINITY, 0);
    let wire = Wire::looped(&arguments.device, unlimited)?;
    for line in io::stdin().lines() {
        let line = line.map_err(Failure::system("standard input"))?;
        let (seconds, loss): (f64, f64) = serde_json::from_str(&line).map_err(Failure::setup)?;
        // A packet passes once, which is half of a round trip.
        wire.set(Conditions { rtt_ms: (2e3 * seconds).round() as u64, loss, ..unlimited });
        println!("{line}");
    }
    Ok(true)
}
