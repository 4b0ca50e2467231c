//! The `driftless-sim` program: parses the command line and runs a subcommand.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use driftless_sim::commands::table::Table;
use driftless_sim::commands::{self, CommandError};

/// A deterministic simulator for Driftless: runs the real protocol on simulated networks and disks, in
/// virtual time.
#[derive(Debug, Parser)]
#[command(name = "driftless-sim", version)]
#[command(after_help = "Exit codes: 0 success, 1 failure, 2 usage error.")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one simulated session and check every invariant at every step
    #[command(
        after_help = "Examples:\n  driftless-sim run simulations/scenarios/home-volunteers.toml\n  driftless-sim \
             run --peers 4 --seed 7 --loss 200 --crashes 5\n\nRunning a scenario writes a folder with \
             events, tables and report.html; docs/research/scenarios.md describes the scenario format. With \
             --json, the last line is {\"event\":\"summary\",...}. The same seed and options always give \
             the same trace."
    )]
    Run(commands::run::Arguments),
    /// Try a PyTorch script as several peers, without a scenario file
    #[command(
        after_help = "Examples:\n  driftless-sim script --peers 8 train.py --epochs 2\n  driftless-sim script --peers 3 \
             train.py --data 'site-{peer}.csv'\n\nThis runs the script's code, with the Python that DRIFTLESS_PYTHON names or else the \
             one on the PATH. The output folder has the scenario.toml of the run; docs/research/own-code.md says more."
    )]
    Script(commands::script::Arguments),
    /// Run a scenario with every combination of values for some of its fields
    #[command(after_help = "Examples:\n  driftless-sim sweep simulations/studies/methods-on-adsl.toml\n  \
         driftless-sim sweep simulations/scenarios/lan-lab.toml --vary method=muloco,co2 --vary \
         seed=1,2,3\n\nFields are named by their path: peers.0.up is the upload bandwidth of the first \
         group of peers. Each run gets its own folder. sweep.csv has the results and settings of all runs, \
         and index.html the figures. An interrupted sweep resumes with the missing runs when you start it \
         again.")]
    Sweep(commands::sweep::Arguments),
    /// Run random simulations until one violates an invariant, then shrink it
    #[command(
        after_help = "Example:\n  driftless-sim search --seeds 1000 --first-seed 5000\n\nEach seed generates a \
         committee, peers, links, faults and user commands. A simulation fails if an invariant is \
         violated, the code panics, or the voters do not finish. The failing simulation is shrunk, and \
         the command that replays it is printed."
    )]
    Search(commands::search::Arguments),
    /// Enable one seeded protocol bug at a time, and search until a checker detects it
    #[cfg(feature = "mutants")]
    #[command(after_help = "Example:\n  driftless-sim mutants --only SkipsLock --shrink")]
    Mutants(commands::mutants::Arguments),
    /// Convert a real session into a scenario: its configuration, its peers' speeds, and when they
    /// joined and left
    #[command(
        after_help = "Example:\n  driftless demo --dir D && driftless-sim record D --out demo.toml && \
             driftless-sim run demo.toml\n\nBlocks have no timestamps, so times are estimated from step \
             counts and speeds."
    )]
    Record(commands::record::Arguments),
    /// Recompute every contribution and every state of a real session
    #[command(
        after_help = "Examples:\n  driftless demo --method diloco --dir D && driftless-sim replay D\n  driftless-sim replay \
             D/peer-1 --threads 2 --certificates late\n\nReports the first contribution or digest that \
             differs. Contributions are bit-identical only on the same type of machine. The chain records \
             enough to recompute them only if max_overrun is strict, as with diloco, and every slot counts \
             all selected peers."
    )]
    Replay(commands::replay::Arguments),
    /// Print a hash of all events for each simulation of the search
    #[command(
        after_help = "Example:\n  driftless-sim traces --seeds 200 > before.txt\n\nA refactoring that preserves \
             behaviour leaves every line unchanged."
    )]
    Traces(commands::traces::Arguments),
    /// Replay a trace of FedCompass's reference implementation, event by event
    #[command(
        after_help = "Example:\n  driftless-sim replay-fedcompass simulations/traces/fedcompass.json --json\n\nThe \
             last line has \"unequal\", \"time_deviation\" and \"model_deviation\". The exit code is 1 \
             if a field differs or a deviation is above 1e-9."
    )]
    ReplayFedcompass(commands::replay_fedcompass::Arguments),
    /// Reproduce a table from a paper and print it beside the published values
    Table {
        /// Exit with code 1 if a result misses its bound, and name those that do
        #[arg(long, global = true)]
        check: bool,
        #[command(subcommand)]
        table: Table,
    },
}

fn main() -> ExitCode {
    let result = match &Arguments::parse().command {
        Command::Run(arguments) => commands::run::run(arguments),
        Command::Sweep(arguments) => commands::sweep::run(arguments),
        Command::Script(arguments) => commands::script::run(arguments),
        Command::Search(arguments) => commands::search::run(arguments),
        Command::Traces(arguments) => commands::traces::run(arguments),
        #[cfg(feature = "mutants")]
        Command::Mutants(arguments) => commands::mutants::run(arguments),
        Command::Record(arguments) => commands::record::run(arguments),
        Command::Replay(arguments) => commands::replay::run(arguments),
        Command::ReplayFedcompass(arguments) => commands::replay_fedcompass::run(arguments),
        Command::Table { check, table } => commands::table::run(table, *check),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", driftless_output::printable(&error.to_string()));
            ExitCode::from(if matches!(error, CommandError::Usage(_)) { 2 } else { 1 })
        }
    }
}
