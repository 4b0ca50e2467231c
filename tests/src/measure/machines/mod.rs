//! `driftless-measure machines`: measures how soon peers train together in different network topologies and after
//! network changes.
//!
//! | file | purpose |
//! |---|---|
//! | `joining` | the time from joining to the first block that counts both peers |
//! | `moving` | addresses change while a session runs |

mod joining;
mod moving;

use std::time::{Duration, Instant};

use clap::Parser;
use driftless_tests::hosts::Internet;
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::Running;
use serde_json::Value;

/// Measure how soon peers train together in different network conditions, on a simulated internet of network
/// namespaces.
///
/// The exit code is 1 if any measurement exceeds --limit.
#[derive(Debug, Clone, Parser)]
#[command(
    after_help = "Example (as root):\n  driftless-measure machines --repeat 20 --limit 15 plain forwarded routers ipv6"
)]
pub struct Arguments {
    /// The scenarios to run.
    #[arg(value_enum, required = true)]
    scenes: Vec<Scenario>,
    /// Number of runs per scenario.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    repeat: u16,
    /// The longest acceptable time, in seconds.
    #[arg(long, default_value_t = 30)]
    limit: u64,
    /// Options for `driftless new` that set the duration of steps and slots.
    #[arg(long, default_value = "--period 10 --batch 2", allow_hyphen_values = true)]
    pace: String,
}

/// A network topology or event.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Scenario {
    /// A peer joins; both peers have public addresses.
    Plain,
    /// A peer joins; the creator's router forwards its port.
    Forwarded,
    /// A peer joins; both are behind port-preserving NAT, with one bootstrap node.
    Routers,
    /// A peer joins over IPv6 only.
    Ipv6,
    /// A member is disconnected for a minute.
    Cable,
    /// The creator and two members get new addresses one after another; there is a bootstrap node.
    Moves,
    /// The creator and two members get new addresses at the same time.
    MoveTogether,
}

/// Whether all measurements were within the limit.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    let limit = Duration::from_secs(args.limit);
    let mut soon = true;
    for scenario in &args.scenes {
        let mut times = Vec::new();
        for _ in 0..args.repeat {
            let internet = Internet::build()?;
            let pace = args.pace.as_str();
            match scenario {
                Scenario::Plain => times.push(joining::plain(&internet, pace)?),
                Scenario::Forwarded => times.push(joining::forwarded(&internet, pace)?),
                Scenario::Routers => times.push(joining::routers(&internet, pace)?),
                Scenario::Ipv6 => times.push(joining::ipv6(&internet, pace)?),
                Scenario::Cable => times.push(joining::cable(&internet, pace)?),
                Scenario::Moves => times.extend(moving::one_by_one(&internet, pace)?),
                Scenario::MoveTogether => times.push(moving::together(&internet, pace)?),
            }
        }
        let in_time = times.iter().filter(|time| time.is_some_and(|time| time <= limit)).count();
        soon &= in_time == times.len();
        let shown: Vec<String> = times.into_iter().map(shown).collect();
        println!("{scenario:?}: {in_time} of {} within {limit:?}; seconds: {}", shown.len(), shown.join(" "));
    }
    Ok(soon)
}

fn shown(time: Option<Duration>) -> String {
    time.map_or_else(|| "never".to_owned(), |time| format!("{:.1}", time.as_secs_f64()))
}

/// The time until a block at `height` or later counts `number` contributions.
fn time_until(running: &mut Running, height: u64, number: u64) -> Option<Duration> {
    let begun = Instant::now();
    let counts = |line: &Value| {
        line["event"] == "block" && line["counted"] == number && line["height"].as_u64() >= Some(height)
    };
    running.within(Duration::from_secs(300), counts).map(|_| begun.elapsed())
}
