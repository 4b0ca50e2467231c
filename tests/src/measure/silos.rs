//! `driftless-measure silos`: measures time to accuracy of federated sites with unequal speeds, on a simulated
//! internet.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use driftless_compute::DIGITS;
use driftless_sim::federated::digits::{CLIENTS, Parts, share_of};
use driftless_tests::hosts::{Internet, Person};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::Running;
use serde_json::Value;

/// Measure time to accuracy of five federated sites on unevenly partitioned handwritten digits. The slowest
/// site is eight times slower than the fastest.
#[derive(Debug, Parser)]
#[command(
    after_help = "Examples (as root):\n  driftless-measure silos fedcompass fedavg --target .9\n  driftless-measure silos fedcompass --kills 2"
)]
pub struct Arguments {
    /// The methods to compare, as `driftless new --method` accepts them.
    #[arg(required = true)]
    methods: Vec<String>,
    /// Runs per method, each with a different partition.
    #[arg(long, default_value_t = 3)]
    repeat: u64,
    /// Partition by class (three to five classes per site) instead of with two Dirichlet distributions.
    #[arg(long)]
    by_class: bool,
    /// Number of times to kill the coordinator.
    #[arg(long, default_value_t = 0)]
    kills: u64,
    /// Halfway through, replace one site with a new one that has the same rows.
    #[arg(long)]
    changes: bool,
    /// The target accuracy whose time is reported.
    #[arg(long, default_value_t = 0.9)]
    target: f64,
    /// Number of training rows, counted over all epochs.
    #[arg(long, default_value_t = 60_000)]
    tokens: u64,
    /// Additional options for `driftless new`.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    options: String,
}

/// The fastest site's step time in microseconds, and the ratio of the slowest to it.
const FASTEST: f64 = 5000.0;
const SPREAD: f64 = 8.0;
/// Every fifth row is for testing.
const TEST: usize = 5;

/// The result of a run.
struct Outcome {
    /// When the target was reached.
    reached: Option<Duration>,
    accuracy: f64,
}

pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let mut all_reach = true;
    for seed in 0..arguments.repeat {
        for method in &arguments.methods {
            let Outcome { reached, accuracy } = session(arguments, method, seed)?;
            all_reach &= reached.is_some();
            let reached =
                reached.map_or_else(|| "never".into(), |time| format!("{:.1} s", time.as_secs_f64()));
            println!(
                "{method}, partition {seed}: accuracy {} after {reached}, final accuracy {accuracy:.4}",
                arguments.target
            );
        }
    }
    Ok(all_reach)
}

fn session(arguments: &Arguments, method: &str, seed: u64) -> Result<Outcome, Failure> {
    let links = Internet::build()?.links(CLIENTS + 1)?;
    let people: Vec<Person> = links.iter().map(|link| Person::at(&link.end)).collect();
    let (parts, test) = tables(arguments, seed);
    for (person, part) in people.iter().zip(parts.iter().chain(parts.last())) {
        person.keeps("mine.csv", part);
    }
    people[0].keeps("test.csv", &test);
    // Each site is slower than the previous one by the same factor; the creator is the fastest.
    let pace = |silo: usize| {
        let step = FASTEST * SPREAD.powf(silo.min(CLIENTS - 1) as f64 / (CLIENTS - 1) as f64);
        format!("--threads 1 --least-step {}", step as u64)
    };
    let Arguments { tokens, options, .. } = arguments;
    let mut creator = people[0].starts(&format!(
        "new digits --data mine.csv --label label --private --method {method} --model mlp:64 --batch 16 --start-with {CLIENTS} \
         --tokens {tokens} --stop-at {tokens} --keep-history {options} {}",
        pace(0)
    ));
    let invitation = creator.event("founded")["invitation"].as_str().unwrap_or_default().to_owned();
    let join =
        |silo: usize| people[silo].starts(&format!("join {invitation} --data mine.csv {}", pace(silo)));
    let mut others: Vec<Running> = (1..CLIENTS).map(join).collect();
    creator.event("block");
    let (begun, over) = (Instant::now(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let evaluator = scope.spawn(|| {
            let mut reached = None;
            while reached.is_none() && !over.load(Ordering::Relaxed) {
                let at = begun.elapsed();
                reached = accuracy(&people[0]).filter(|accuracy| *accuracy >= arguments.target).map(|_| at);
            }
            reached
        });
        for kill in 1..=arguments.kills {
            let after = tokens * kill / (arguments.kills + 1);
            creator.until("half of it", |line| line["tokens"].as_u64() >= Some(after));
            creator.signal(libc::SIGKILL);
            creator.wait();
            creator = people[0].starts(&format!("run {}", pace(0)));
        }
        if arguments.changes {
            creator.until("half of it", |line| line["tokens"].as_u64() >= Some(tokens / 2));
            people[CLIENTS - 1].asks("leave --yes").done();
            others.push(join(CLIENTS));
        }
        creator.wait();
        over.store(true, Ordering::Relaxed);
        let reached = evaluator.join().map_err(|_| Failure::setup("the accuracy cannot be read"))?;
        for other in &mut others {
            other.wait();
        }
        people[0].asks("verify --replay").done();
        Ok(Outcome { reached, accuracy: accuracy(&people[0]).unwrap_or(0.0) })
    })
}

/// Accuracy on the test set. `None` while the session's folder is being created or written.
fn accuracy(creator: &Person) -> Option<f64> {
    let result = creator.asks("eval digits --data test.csv --threads 1");
    let result: Value = serde_json::from_str(&result.stdout).ok()?;
    result["quality"]["accuracy"].as_f64()
}

/// Each site's rows, and the test set.
fn tables(arguments: &Arguments, seed: u64) -> (Vec<String>, String) {
    let text = String::from_utf8_lossy(DIGITS);
    let mut lines = text.lines();
    let header = lines.next().unwrap_or_default();
    let (mut test, mut train) = (vec![header], Vec::new());
    for (index, row) in lines.enumerate() {
        if index % TEST == 0 { test.push(row) } else { train.push(row) }
    }
    let class = |row: &&str| row.rsplit(',').next().and_then(|label| label.trim().parse().ok()).unwrap_or(0);
    let classes: Vec<usize> = train.iter().map(class).collect();
    let parts = if arguments.by_class { Parts::Classes } else { Parts::Dirichlet };
    let table = |rows: &[&str]| rows.join("\n") + "\n";
    let mut silos = share_of(&classes, parts, seed);
    // The creator's table must contain every class, since it defines the schema.
    for class in classes.iter().collect::<BTreeSet<_>>() {
        if !silos[0].iter().any(|row| classes[*row] == *class) {
            silos[0].extend(classes.iter().position(|other| other == class));
        }
    }
    let rows = |silo: &Vec<usize>| {
        let rows: Vec<&str> = silo.iter().map(|row| train[*row]).collect();
        table(&[&[header], &rows[..]].concat())
    };
    (silos.iter().map(rows).collect(), table(&test))
}
