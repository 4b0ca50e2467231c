//! `driftless-measure stalls`: measures how much one member that does not deliver slows three others down.

use std::time::Duration;

use clap::{Parser, ValueEnum};
use driftless_tests::hosts::{Direction, Internet, Person};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::{Running, SMALL};
use serde_json::Value;

/// The members that keep working.
const OTHERS: u64 = 3;
/// The share of their rate that they must keep.
const REQUIRED: f64 = 0.9;
/// Steps sleep for most of their second, so that the rate does not depend on the number of cores.
const STEPS: &str = "--least-step 1000000";
/// A twentieth of the 1 Mbit/s that sessions admit by default, in bytes per second.
const SLOW: u64 = 50_000 / 8;
/// The last member listens on this port, and transfers blobs on the next one.
const PORT: u16 = 4001;

/// Measure how much one member that does not deliver slows three others down, on hosts in network namespaces.
///
/// The exit code is 1 if they keep less than 90% of the rate that they have alone.
#[derive(Debug, Parser)]
#[command(after_help = "Example (as root):\n  driftless-measure stalls paused blocked")]
pub struct Arguments {
    /// What happens to the fourth member [default: each of these in turn].
    #[arg(value_enum)]
    troubles: Vec<Trouble>,
    /// How long each rate is measured, in seconds. The first timeout is part of the measurement.
    #[arg(long, default_value_t = 180)]
    seconds: u64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Trouble {
    /// Its user pauses it.
    Paused,
    /// Its process is frozen.
    Blocked,
    /// A firewall drops the traffic of its port for blobs, so that they have to travel over TCP.
    Firewalled,
    /// It restarts with a download limit so low that no blob arrives in time.
    NoBlobs,
    /// Its uplink has a twentieth of the admitted bandwidth.
    Slow,
    /// Its uplink and its downlink have a twentieth of the admitted bandwidth.
    SlowBothWays,
}

pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let troubles =
        if arguments.troubles.is_empty() { Trouble::value_variants() } else { &arguments.troubles };
    let mut kept = true;
    for trouble in troubles {
        let [alone, beside] = measure(*trouble, Duration::from_secs(arguments.seconds))?;
        let share = beside / alone;
        println!(
            "{trouble:?}: {alone:.2} contributions/s alone, {beside:.2} beside it: {:.0}%",
            100.0 * share
        );
        kept &= share >= REQUIRED;
    }
    Ok(kept)
}

/// The rate of three members before a fourth joins, and after it has got into trouble.
fn measure(trouble: Trouble, time: Duration) -> Result<[f64; 2], Failure> {
    let links = Internet::build()?.links(OTHERS as usize + 1)?;
    let people: Vec<Person> = links.iter().map(|link| Person::at(&link.end)).collect();
    let (mut creator, invitation) =
        people[0].creates_at(&format!("--model {SMALL} --period 2 --batch 2 {STEPS}"), "");
    let join =
        |person: &Person| person.starts(&format!("join {invitation} --threads 1 --listen {PORT} {STEPS}"));
    let _members = [join(&people[1]), join(&people[2])];
    creator.until("a block that counts three", |line| counted(line) == OTHERS);
    let alone = rate(&mut creator, time);

    let (mut fourth, host) = (join(&people[3]), &links[3].end);
    creator.until("a block that counts four", |line| counted(line) > OTHERS);
    let slow = |direction| links[3].limit(direction, SLOW, Duration::from_millis(200));
    match trouble {
        Trouble::Paused => drop(people[3].asks("pause").done()),
        Trouble::Blocked => fourth.signal(libc::SIGSTOP),
        Trouble::Firewalled => {
            let chain = format!("type filter hook input priority 0; udp dport {} drop;", PORT + 1);
            host.run("nft", &["-f", "-"], &format!("table inet stalls {{\nchain input {{ {chain} }}\n}}\n"))?;
        }
        Trouble::NoBlobs => {
            fourth.signal(libc::SIGTERM);
            fourth.wait();
            fourth = people[3].starts(&format!("run --down 1kbit {STEPS}"));
        }
        Trouble::Slow => slow(Direction::Up)?,
        Trouble::SlowBothWays => Direction::BOTH.into_iter().try_for_each(slow)?,
    }
    let beside = rate(&mut creator, time);
    drop(fourth);
    Ok([alone, beside])
}

/// The contributions per second that the next blocks count, up to three in each slot.
fn rate(creator: &mut Running, time: Duration) -> f64 {
    let before = creator.said.len();
    creator.within(time, |_| false);
    let slots = creator.said[before..].iter().filter_map(|line| line["closed"].as_array()).flatten();
    let contributions: u64 =
        slots.filter_map(|slot| slot["counted"].as_u64()).map(|count| count.min(OTHERS)).sum();
    contributions as f64 / time.as_secs_f64()
}

/// The most contributions that a block counts in one slot.
fn counted(line: &Value) -> u64 {
    let slots = line["closed"].as_array().into_iter().flatten();
    slots.filter_map(|slot| slot["counted"].as_u64()).max().unwrap_or(0)
}
