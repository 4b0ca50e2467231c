//! `driftless-sim table worth`: the speedup of several peers over one machine.
//!
//! That is the time that one tuned machine needs to reach the peers' final validation loss, divided by the peers' time. That
//! machine is as fast as the fastest member. Only the JSON field `worth` counts machines of the members' mean speed.

mod distributed;
mod figure;
mod fine_tuning;
mod job;
mod scratch;
mod single;
mod task;

use std::path::{Path, PathBuf};

use driftless_output::{Inputs, OutputFile};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::bounds::Bounds;
use super::cells::{Choice, each, mean, run_all};
use super::results::Results;
use crate::commands::CommandError;
use crate::table::Progress;
use crate::table::runs::Outcome;
use distributed::Distributed;
use fine_tuning::FineTuning;
use scratch::{Links, RealSpeed, Scratch, fastest_speed};
use single::{Curve, Offsets};
use task::{Members, Task};

/// How far the planner's estimate may be from a measurement.
const ESTIMATE: f64 = 0.25;

/// The options of `table worth`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A text with at least 28 bytes for each of the model's parameters, so that nothing is seen twice; with --from, at least 1 MiB
    #[arg(long, value_name = "FILE")]
    data: PathBuf,
    /// The model, which trains on 20 tokens per parameter
    #[arg(long, default_value = "gpt:2-3-48-32")]
    model: String,
    /// The numbers of peers; on the scale model, all of them are candidates
    #[arg(long, value_delimiter = ',', default_value = "4,16,64", value_parser = clap::value_parser!(u16).range(1..=256))]
    peers: Vec<u16>,
    /// Random seeds; every number of peers is run once with each
    #[arg(long, value_delimiter = ',', default_value = "1,2,3")]
    seeds: Vec<u64>,
    /// Let speeds differ by a factor of four, every peer fail once in 50 rounds, and half of the peers join after a quarter of the time
    #[arg(long)]
    rough: bool,
    /// Give this many peers links of 1 Gbit/s, without telling the planner
    #[arg(long, value_name = "PEERS", default_value_t = 0, conflicts_with = "tokens_per_second")]
    fast_lines: u16,
    /// Give every link this share of its bandwidth, as a faster GPU or a smaller model does
    #[arg(long, value_name = "SHARE", default_value_t = 1.0, conflicts_with = "tokens_per_second")]
    bandwidth: f64,
    /// Measure at this real speed instead of on the scale model: the session of a plain `driftless new`, with one voter, links of 20 and
    /// 100 Mbit/s, a round trip of 100 ms, and the costs of the optimizer, the exchanges and the messages. With --from, it only
    /// replaces the job's speed
    #[arg(long, value_name = "TOKENS", conflicts_with = "rough", value_parser = clap::value_parser!(u32).range(1..))]
    tokens_per_second: Option<u32>,
    /// With --tokens-per-second, make a quarter of the peers this many times as fast as the others, with the same sum of speeds
    #[arg(long, value_name = "FACTOR", requires = "tokens_per_second", value_parser = clap::value_parser!(u32).range(1..=1000))]
    spread: Option<u32>,
    /// Measure one session whose members have these relative speeds, the creator's first, such as 1,0.5,0.2. The fastest has the
    /// usual speed
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["peers", "spread", "rough", "fast_lines"], value_parser = relative_speed)]
    speeds: Vec<f64>,
    #[command(flatten)]
    fine_tuning: fine_tuning::Options,
    /// Set a field of the peers' scenario, such as period=50; may be repeated
    #[arg(long, value_name = "FIELD=VALUE")]
    set: Vec<String>,
    /// With --check, require only this share of each goal
    #[arg(long, value_name = "SHARE", default_value_t = 1.0)]
    goal: f64,
    /// Keep the finished runs in this file, and reuse them unless the code now trains them differently
    #[arg(long, value_name = "FILE")]
    results: Option<PathBuf>,
    /// Fail instead of training a run that --results lacks, or that the code now trains differently
    #[arg(long, requires = "results")]
    no_training: bool,
    /// Tune the single machine only in runs of at most 1/2^N of the peers' tokens; longer runs keep those settings
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..8))]
    tuning_halvings: u32,
    /// Draw the speedup against the number of peers into this SVG file
    #[arg(long, value_name = "FILE")]
    figure: Option<PathBuf>,
    /// Number of runs in parallel
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// A run in the file of `--results`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Finished {
    Single(Outcome),
    Distributed(Distributed),
}

fn failed(path: &Path, error: &dyn std::error::Error) -> CommandError {
    CommandError::Failed(format!("{}: {error}", path.display()))
}

fn relative_speed(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|speed| (0.01..=100.0).contains(speed))
        .ok_or("expected a number from 0.01 to 100")
}

impl Arguments {
    /// The numbers of peers.
    fn sizes(&self) -> Result<Vec<u16>, CommandError> {
        match self.speeds.len() {
            0 => Ok(self.peers.clone()),
            count @ ..=256 => Ok(vec![count as u16]),
            _ => Err(CommandError::Usage("--speeds takes at most 256 speeds".into())),
        }
    }
}

fn task(arguments: &Arguments) -> Result<Box<dyn Task>, CommandError> {
    let Arguments { data, fine_tuning, .. } = arguments;
    let members = Members::new(&arguments.speeds);
    if let Some(from) = &fine_tuning.from {
        return Ok(Box::new(FineTuning::new(from, data, arguments.tokens_per_second, fine_tuning, members)?));
    }
    if arguments.tokens_per_second.is_none() && arguments.sizes()?.iter().any(|peers| *peers < 4) {
        return Err(CommandError::Usage("--peers must be at least 4 without --tokens-per-second".into()));
    }
    if arguments.fast_lines > 0 && arguments.peers.iter().any(|peers| *peers / 4 < arguments.fast_lines) {
        return Err(CommandError::Usage("--fast-lines must be at most a quarter of --peers".into()));
    }
    if !(0.01..=100.0).contains(&arguments.bandwidth) {
        return Err(CommandError::Usage("--bandwidth must be 0.01 to 100".into()));
    }
    let links = Links { share: arguments.bandwidth, fast: arguments.fast_lines.into() };
    let real = arguments
        .tokens_per_second
        .map(|speed| RealSpeed { speed: speed.into(), spread: arguments.spread.unwrap_or(1).into() });
    Ok(Box::new(Scratch::new(&arguments.model, data, real, links, arguments.rough, members)?))
}

/// Measures the distributed runs and prints their speedups. With `check`, a missed goal is an error.
///
/// # Errors
/// The text is too short, a setting is invalid, or a run failed.
pub fn run(arguments: &Arguments, check: bool) -> Result<(), CommandError> {
    let Arguments { json, threads, seeds, .. } = arguments;
    let choice = Choice { json: *json, seeds: seeds.clone(), rows: Vec::new(), threads: *threads };
    choice.check()?;
    let task = &*task(arguments)?;
    let inputs = Inputs::new([&arguments.data]).and(&arguments.results);
    let output = |path| OutputFile::new(path, &inputs).map_err(|error| failed(path, &error));
    let output = arguments.figure.as_deref().map(output).transpose()?;
    let open = |path| Results::open(path).map_err(|error| failed(path, &error));
    let mut results = arguments.results.as_deref().map(open).transpose()?;
    results.iter_mut().for_each(|results| results.may_train = !arguments.no_training);
    let mut curve = Curve::new(task, &choice, results.as_ref(), arguments.tuning_halvings);
    let tuned = if arguments.fine_tuning.from.is_some() { curve.tune()? } else { Offsets::default() };
    let sizes = arguments.sizes()?;
    let progress = Progress::new(task.tokens() * (sizes.len() * seeds.len()) as u64);
    let crowds = run_all(&sizes, &choice, &progress, |peers, seed| {
        let distributed = task
            .distributed(peers.into(), tuned, &arguments.set, seed)
            .and_then(|planned| planned.run(task, &arguments.set, seed, results.as_ref(), &progress));
        let distributed = distributed.map_err(|error| format!("{peers} peers: {error}"))?;
        let Distributed { loss, tokens_of_one, settings, .. } = &distributed;
        eprintln!(
            "{peers} peers reach {loss:.4} with seed {seed}, while one machine trains on {tokens_of_one:.0} tokens; {settings}"
        );
        Ok(distributed)
    })?;
    let (mut bounds, mut points) = (Bounds::default(), Vec::new());
    for (peers, runs) in crowds {
        let of = |value: fn(&Distributed) -> f64| mean(runs.iter().map(value));
        let (loss, losses) = (of(|run| run.loss), runs.iter().map(|run| run.loss).collect::<Vec<_>>());
        let at_mean_speed = curve.tokens_to(loss)? / of(|run| run.tokens_of_one);
        let speedup = at_mean_speed / fastest_speed(peers.into(), arguments.spread.unwrap_or(1).into());
        let at_mean_speed = at_mean_speed / Members::new(&arguments.speeds).mean_speed();
        let (Distributed { estimate, settings, .. }, present, rounds) =
            (&runs[0], of(|run| run.present), of(|run| run.rounds));
        let digits = if arguments.speeds.is_empty() { 1 } else { 2 };
        match json {
            true => println!(
                "{}",
                json!({"table": "worth", "peers": peers, "worth": at_mean_speed, "worth_in_fastest": speedup, "present": present,
                    "losses": losses, "rounds": rounds, "counted_share": of(|run| run.counted_share), "estimate": estimate, "settings": settings})
            ),
            false => println!(
                "{peers} peers have a speedup of {speedup:.digits$} (estimate: {}): loss {}, {rounds:.0} rounds, {:.0}% of {present:.1} \
                 machines counted; {settings}",
                estimate.map_or("none".into(), |machines| format!("{machines:.1}")),
                each(&losses),
                100.0 * of(|run| run.counted_share),
            ),
        }
        let goals = if arguments.speeds.is_empty() { task.goals() } else { &[] };
        for (_, goal) in goals.iter().filter(|(size, _)| *size == usize::from(peers)) {
            let goal = goal * arguments.goal * present / f64::from(peers);
            bounds.require(
                speedup >= goal,
                format_args!("{peers} peers have a speedup of {speedup:.2}, not {goal:.2}"),
            );
        }
        if let Some(estimate) = estimate.filter(|_| !arguments.rough) {
            bounds.near(&format!("the estimate for {peers} peers"), estimate, speedup, ESTIMATE * speedup);
        }
        points.push((f64::from(peers), speedup));
    }
    if let Some((path, file)) = arguments.figure.as_deref().zip(output) {
        let svg = figure::svg(&points).map_err(|error| failed(path, &*error))?;
        file.write(svg.as_bytes()).map_err(|error| failed(path, &error))?;
    }
    if check { bounds.check() } else { Ok(()) }
}
