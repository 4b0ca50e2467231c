//! The `driftless-sim` program: parses the command line and runs a subcommand.

use std::process::ExitCode;

use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};
use driftless_sim::commands::table::{Options, Table, worth};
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
    Run {
        #[command(flatten)]
        arguments: commands::run::Arguments,
        #[command(flatten)]
        extra: commands::run::ExtraOptions,
    },
    /// Try a PyTorch script as several peers, without a scenario file
    #[command(
        after_help = "Examples:\n  driftless-sim script --peers 8 train.py --epochs 2\n  driftless-sim script --peers 3 \
             train.py --data 'site-{peer}.csv'\n\nThis runs the script's code, with the Python that DRIFTLESS_PYTHON names or else the \
             one on the PATH. The output folder has the scenario.toml of the run; docs/research/own-model.md says more."
    )]
    Script(commands::script::Arguments),
    /// Run a scenario with every combination of values for some of its fields
    #[command(after_help = "Examples:\n  driftless-sim sweep simulations/studies/methods-on-adsl.toml\n  \
         driftless-sim sweep simulations/scenarios/lan-lab.toml --vary method=muloco,co2 --vary \
         seed=1,2,3\n\nFields are named by their path: peers.0.up is the upload bandwidth of the first \
         group of peers. Each run gets its own folder. sweep.csv has the results and settings of all runs, \
         and index.html the figures. An interrupted sweep resumes with the missing runs when you start it \
         again.")]
    Sweep {
        #[command(flatten)]
        arguments: commands::sweep::Arguments,
        #[command(flatten)]
        extra: commands::sweep::ExtraOptions,
    },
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
        after_help = "Examples:\n  driftless demo --dir D && driftless-sim replay D\n  driftless-sim replay \
             D/peer-1 --threads 2 --certificates late\n\nReports the first contribution or digest that \
             differs. Contributions are bit-identical only on the same type of machine. The chain records \
             enough to recompute them only if max_overrun is strict, as in a demo, and every slot counts \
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
        table: AnyTable,
    },
}

#[derive(Debug, Subcommand)]
enum AnyTable {
    /// The speedup of several peers over one machine, with real training on home links
    #[command(
        after_help = "Example:\n  driftless-sim table worth --data gcide.txt --peers 4,16 --seeds 1\n\nThe speedup is the \
         time that one tuned machine needs to reach the peers' final validation loss, divided by the peers' time. The \
         whole table takes about an hour on one core. --check requires speedups of 3.2, 10 and 18 for 4, 16 and 64 \
         peers, and an estimate within 25%. With --from, it requires 0.9 for one peer. Four peers must reach 2 with lora, \
         2.5 with lora-8b and 1.5 with full-0.6b, and 16 peers 3.5 with lora-8b."
    )]
    Worth(worth::Arguments),
    #[command(flatten)]
    Published(Table),
}

/// Parses the command line. Also returns `--tune` of `table methods`, for which the public [`Table`] has no field.
fn parse() -> (Arguments, bool) {
    let help = "Try every row with 0.7, 1 and 1.4 times its outer learning rate";
    let tune = Arg::new("tune").long("tune").action(ArgAction::SetTrue).help(help);
    let add_tune = |table: clap::Command| table.mut_subcommand("methods", |methods| methods.arg(tune));
    let matches = Arguments::command().mut_subcommand("table", add_tune).get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let methods = match matches.subcommand() {
        Some(("table", table)) => table.subcommand_matches("methods"),
        _ => None,
    };
    (arguments, methods.is_some_and(|methods| methods.get_flag("tune")))
}

fn main() -> ExitCode {
    let (arguments, tune) = parse();
    let result = match &arguments.command {
        Command::Run { arguments, extra } => commands::run::run_with(arguments, extra),
        Command::Sweep { arguments, extra } => commands::sweep::run_with(arguments, extra),
        Command::Script(arguments) => commands::script::run(arguments),
        Command::Search(arguments) => commands::search::run(arguments),
        Command::Traces(arguments) => commands::traces::run(arguments),
        #[cfg(feature = "mutants")]
        Command::Mutants(arguments) => commands::mutants::run(arguments),
        Command::Record(arguments) => commands::record::run(arguments),
        Command::Replay(arguments) => commands::replay::run(arguments),
        Command::ReplayFedcompass(arguments) => commands::replay_fedcompass::run(arguments),
        Command::Table { check, table: AnyTable::Worth(arguments) } => worth::run(arguments, *check),
        Command::Table { check, table: AnyTable::Published(table) } => {
            commands::table::run_with(table, Options { check: *check, tune })
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", driftless_output::printable(&error.to_string()));
            ExitCode::from(if matches!(error, CommandError::Usage(_)) { 2 } else { 1 })
        }
    }
}
