//! `driftless-measure limits`: measures whether a volunteer's limits hold in a real session.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use driftless_tests::hosts::{Direction, Families, Internet, Link, Person};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::{LONG_TIMEOUT, Outcome, Running, pid_of};

/// 2 Mbit/s in bytes.
const CAP: f64 = 250_000.0;
const MINUTE: Duration = Duration::from_secs(60);

/// Measure whether a member's limits hold, on hosts in network namespaces. The exit code is 1 if one does not.
#[derive(Debug, Parser)]
#[command(after_help = "Example (as root):\n  driftless-measure limits bandwidth")]
pub struct Arguments {
    /// What to measure [default: each of these in turn].
    #[arg(value_enum)]
    checks: Vec<Check>,
    /// The length of the chain for `disk`.
    #[arg(long, default_value_t = 200_000)]
    heights: u64,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Check {
    /// The busiest ten seconds in five minutes, after `set` has capped a running member's upload or download.
    Bandwidth,
    /// The CPU time under `set --cpu`.
    Cpu,
    /// The folder's size, and the time to restart, at a tenth of the heights and at all.
    Disk,
}

/// A creator and a member that has joined.
struct Pair {
    creator: Running,
    member: Running,
    owner: Person,
    user: Person,
    link: Link,
    _others: (Internet, Link),
}

impl Pair {
    fn start(session: &str) -> Result<Pair, Failure> {
        let internet = Internet::build()?;
        let (first, link) = (internet.link(Families::V4)?, internet.link(Families::V4)?);
        let (owner, user) = (Person::at(&first.end), Person::at(&link.end));
        let (creator, invitation) = owner.creates_at(session, "--forever");
        let mut member = user.starts(&format!("join {invitation} --threads 1"));
        member.event("announced");
        Ok(Pair { creator, member, owner, user, link, _others: (internet, first) })
    }

    /// Lets time pass, and discards the events.
    fn pass(&mut self, time: Duration) {
        self.member.within(time, |_| false);
        self.creator.within(Duration::ZERO, |_| false);
        self.member.said.clear();
        self.creator.said.clear();
    }

    /// The bytes that the member's network interface has sent and received, with all headers.
    fn traffic(&self) -> [f64; 2] {
        Direction::BOTH
            .map(|direction| self.link.traffic(direction).expect("the host has counters").bytes as f64)
    }

    /// The member's CPU seconds and resident bytes.
    fn usage(&self) -> [f64; 2] {
        let file = |name: &str| read(Path::new(&format!("/proc/{}/{name}", pid_of(&self.user.dir()))));
        let times = numbers_after(&file("stat"), ") ");
        [(times[10] + times[11]) / 100.0, 1024.0 * numbers_after(&file("status"), "VmRSS:")[0]]
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

fn numbers_after(text: &str, label: &str) -> Vec<f64> {
    let line = text.split_once(label).and_then(|(_, rest)| rest.lines().next()).unwrap_or_default();
    line.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// Returns whether every limit holds.
pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let checks = if arguments.checks.is_empty() { Check::value_variants() } else { &arguments.checks };
    checks.iter().try_fold(true, |all, check| {
        Ok(all
            & match check {
                Check::Bandwidth => bandwidth("up", 0)? & bandwidth("down", 1)?,
                Check::Cpu => cpu()?,
                Check::Disk => disk(arguments.heights)?,
            })
    })
}

/// Caps one direction only, since a capped download also holds back the upload.
fn bandwidth(direction: &str, counter: usize) -> Result<bool, Failure> {
    let mut pair = Pair::start("--method streaming-diloco --codec f32 --period 4 --batch 1")?;
    pair.user.asks(&format!("set --{direction} 2Mbit")).done();
    pair.pass(Duration::from_secs(10));
    let mut sample = || {
        pair.pass(Duration::from_millis(250));
        (Instant::now(), pair.traffic()[counter])
    };
    let samples: Vec<_> = (0..1200).map(|_| sample()).collect();
    let rate = |samples: &[(Instant, f64)]| {
        let (first, last) = (samples[0], samples[samples.len() - 1]);
        (last.1 - first.1) / (last.0 - first.0).as_secs_f64() / CAP
    };
    let busiest = samples.windows(41).map(rate).fold(0.0, f64::max);
    println!("{direction}: {busiest:.3} of the cap in the busiest 10 s, {:.3} on average", rate(&samples));
    Ok(busiest <= 1.05)
}

fn cpu() -> Result<bool, Failure> {
    let mut pair = Pair::start("--least-step 1000000")?;
    pair.owner.asks("pause").done();
    pair.user.asks("set --cpu 10%").done();
    pair.pass(Duration::from_secs(5));
    let allowed = 0.1 * std::thread::available_parallelism().map_or(1, usize::from) as f64;
    let [before, _] = pair.usage();
    pair.pass(MINUTE);
    let [after, memory] = pair.usage();
    let cores = (after - before) / MINUTE.as_secs_f64();
    println!(
        "with {:.0}% of a core allowed: {:.2}% of a core, {:.0} MB",
        100.0 * allowed,
        100.0 * cores,
        memory / 1e6
    );
    Ok(cores <= 1.05 * allowed)
}

fn size(folder: &Path) -> u64 {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    entries
        .map(|entry| {
            if entry.path().is_dir() {
                size(&entry.path())
            } else {
                entry.metadata().map_or(0, |file| file.len())
            }
        })
        .sum()
}

/// The session has one member, since a second one makes each block cost six times as much CPU time. With a seed it waits for
/// each block, and does not train on for hundreds of steps meanwhile.
fn disk(heights: u64) -> Result<bool, Failure> {
    let internet = Internet::build()?;
    let link = internet.link(Families::V4)?;
    let user = Person::at(&link.end);
    let (mut member, _) = user.creates_at("--model gpt:1-1-8-4 --period 2 --batch 1", "--forever --seed 1");
    let mut sizes = Vec::new();
    for height in [heights / 10, heights] {
        while user.height() < height {
            member.within(Duration::from_secs(1), |_| false);
            member.said.clear();
        }
        member.interrupt();
        let bytes = size(&user.dir());
        let begun = Instant::now();
        member = user.starts("run");
        member.event("trained");
        let restart = begun.elapsed();
        let reached = user.height();
        let status = begun.elapsed() - restart;
        println!(
            "height {reached}: {:.1} MB, restart {restart:.2?}, status {status:.2?}",
            bytes as f64 / 1e6
        );
        sizes.push(bytes);
    }
    member.interrupt();
    println!("{}", Outcome::within(LONG_TIMEOUT, &mut user.command("verify --replay")).done().trim());
    Ok(sizes[1] <= 2 * sizes[0])
}
