//! `driftless-sim mutants`: mutation testing, which checks that the search detects seeded bugs.

use driftless_protocol::basics::mutant::Mutant;
use serde_json::json;

use super::{CommandError, threads};
use crate::search::{Draw, quietly, search, shrink};

/// Arguments of `mutants`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Number of simulations to try for each bug
    #[arg(long, default_value_t = 2_000)]
    pub seeds: u64,
    /// Seed of the first simulation
    #[arg(long, default_value_t = 0)]
    pub first_seed: u64,
    /// Test only these bugs
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Number of simulations to run in parallel [default: the number of CPU cores]
    #[arg(long)]
    pub threads: Option<usize>,
    /// Shrink each failing simulation
    #[arg(long)]
    pub shrink: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

/// Enables each bug in turn and searches the same simulations for it.
///
/// # Errors
/// A name is unknown, or no simulation detects a bug.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    quietly();
    let threads = threads(arguments.threads);
    let mut lived = Vec::new();
    for mutant in chosen(&arguments.only)? {
        Mutant::release(Some(mutant));
        let seeds = arguments.first_seed..arguments.first_seed.saturating_add(arguments.seeds);
        let found = search(seeds, threads, &|_| {});
        let name = format!("{mutant:?}");
        let Some((seed, finding)) = found else {
            print(arguments.json, &json!({"event": "mutant", "name": name, "seed": null}));
            lived.push(name);
            continue;
        };
        let mut line = json!({"event": "mutant", "name": name, "seed": seed, "by": finding.by()});
        if arguments.shrink {
            let (cut, finding) = shrink(&Draw::new(seed), finding, &mut |_| {});
            line["cut"] = cut.options().trim().into();
            line["peers"] = cut.of(&Draw::new(seed)).setup.peers.len().into();
            line["finding"] = finding.to_string().into();
        }
        print(arguments.json, &line);
    }
    Mutant::release(None);
    if lived.is_empty() {
        return Ok(());
    }
    Err(CommandError::Failed(format!("no simulation detected {}", lived.join(", "))))
}

fn chosen(names: &[String]) -> Result<Vec<Mutant>, CommandError> {
    let known = || Mutant::ALL.iter().map(|mutant| format!("{mutant:?}")).collect::<Vec<_>>().join(", ");
    let named = |name: &String| {
        let mutant = Mutant::ALL.into_iter().find(|mutant| format!("{mutant:?}") == *name);
        mutant.ok_or_else(|| CommandError::Usage(format!("unknown mutant {name:?}: use one of {}", known())))
    };
    if names.is_empty() { Ok(Mutant::ALL.to_vec()) } else { names.iter().map(named).collect() }
}

fn print(as_json: bool, line: &serde_json::Value) {
    if as_json {
        return say!("{line}");
    }
    let text = |key: &str| line[key].as_str().unwrap_or_default().to_owned();
    match line["seed"].as_u64() {
        Some(seed) => say!("{:<22} seed {seed:>5}  {:<14} {}", text("name"), text("by"), text("cut")),
        None => say!("{:<22} not caught", text("name")),
    }
}
