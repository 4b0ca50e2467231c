//! Test hosts and real processes, for the end-to-end tests (`end_to_end.rs`) and `driftless-measure` (`measure/`).

pub mod hosts;
pub mod peers;
pub mod stand_in_gpu;

use std::io::Write;

/// Reports that the running test cannot run on this machine, in a line that `./test` lists at its end. It is written past the
/// harness, which hides the output of passing tests.
pub fn skip(reason: impl std::fmt::Display) {
    let line = format!("\nskipped: {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).expect("a skip must be seen");
}
