//! `driftless-measure stalls`: measures how much one frozen member slows three others down.

use std::time::Duration;

use clap::Parser;
use driftless_tests::hosts::{Internet, Person};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::{Running, SMALL};
use serde_json::Value;

/// The members that keep working.
const OTHERS: u64 = 3;
/// The share of their rate that they must keep.
const REQUIRED: f64 = 0.9;
/// Steps sleep for most of their second, so that the rate does not depend on the number of cores.
const STEPS: &str = "--least-step 1000000";

/// Measure how much one frozen member slows three others down, on hosts in network namespaces.
///
/// The exit code is 1 if they keep less than 90% of the rate that they have alone.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// How long each rate is measured, in seconds. The first timeout is part of the measurement.
    #[arg(long, default_value_t = 180)]
    seconds: u64,
}

pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let [alone, beside] = measure(Duration::from_secs(arguments.seconds))?;
    let share = beside / alone;
    println!("{alone:.2} contributions/s alone, {beside:.2} beside it: {:.0}%", 100.0 * share);
    Ok(share >= REQUIRED)
}

/// The rate of three members before a fourth joins, and after its process is frozen.
fn measure(time: Duration) -> Result<[f64; 2], Failure> {
    let links = Internet::build()?.links(OTHERS as usize + 1)?;
    let people: Vec<Person> = links.iter().map(|link| Person::at(&link.end)).collect();
    let (mut creator, invitation) =
        people[0].creates_at(&format!("--model {SMALL} --period 2 --batch 2 {STEPS}"), "");
    let join = |person: &Person| person.starts(&format!("join {invitation} --threads 1 {STEPS}"));
    let _members = [join(&people[1]), join(&people[2])];
    creator.until("a block that counts three", |line| counted(line) == OTHERS);
    let alone = rate(&mut creator, time);

    let fourth = join(&people[3]);
    creator.until("a block that counts four", |line| counted(line) > OTHERS);
    fourth.signal(libc::SIGSTOP);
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
