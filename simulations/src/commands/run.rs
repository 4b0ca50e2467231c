//! `driftless-sim run`: runs one simulation.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use driftless_protocol::basics::quantity;
use driftless_protocol::basics::time::{Span, Time};
use serde_json::Value;

use super::CommandError;
use super::living::{live, summary};
use crate::faults;
use crate::report::{Run, check_folder};
use crate::scenario::{Plan, Scenario, ScenarioError};
use crate::setup::Setup;
use crate::world::World;

/// Arguments of `run`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A scenario file in TOML (see docs/scenarios.md); without one, the options below define the
    /// simulation
    pub scenario: Option<PathBuf>,
    /// Random seed [default: the scenario's, or 1]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Output folder for events, tables and the HTML report [default: with a scenario, its name and the
    /// seed]
    #[arg(long, value_name = "FOLDER")]
    pub out: Option<PathBuf>,
    /// Also write the plots as files in this format
    #[arg(long, value_enum)]
    pub plot: Option<Plot>,
    /// Number of peers, all of which vote
    #[arg(long, default_value_t = 4, conflicts_with = "scenario")]
    pub peers: usize,
    /// Train gpt:tiny on the embedded text instead of the mock model
    #[arg(long, conflicts_with = "scenario")]
    pub real: bool,
    /// Total number of tokens to train on
    #[arg(long, value_parser = quantity::count)]
    pub tokens: Option<u64>,
    /// Message loss, in messages per 1000
    #[arg(long, default_value_t = 0, conflicts_with = "scenario")]
    pub loss: u32,
    /// Number of power cuts in the first 30 seconds
    #[arg(long, default_value_t = 0, conflicts_with = "scenario")]
    pub crashes: usize,
    /// Time limit in virtual seconds [default: the scenario's, or 3600]
    #[arg(long, value_parser = seconds)]
    pub limit: Option<u64>,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

fn seconds(text: &str) -> Result<u64, String> {
    quantity::span_in(Span::seconds(1), text).map(|time| time.0.div_ceil(1_000_000))
}

/// Formats of plots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Plot {
    /// Scalable vector graphics
    Svg,
}

/// The interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A simulation that is ready to run, with its time limit and name.
struct Prepared {
    plan: Plan,
    limit: Span,
    name: String,
    about: String,
    /// The scenario's text.
    text: String,
    out: Option<PathBuf>,
}

/// Runs the simulation and prints the result.
///
/// # Errors
/// An invariant is violated, or some peers did not finish.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let prepared = match &arguments.scenario {
        Some(path) => read(arguments, path)?,
        None => make(arguments)?,
    };
    let Prepared { plan, limit, .. } = &prepared;
    let seed = plan.setup.seed;
    let mut world = plan.world().map_err(|error| CommandError::Usage(error.to_string()))?;
    let (begun, mut told) = (Instant::now(), Instant::now());
    let over = live(&mut world, plan, *limit, &mut |world, tokens| {
        if told.elapsed() >= PROGRESS_INTERVAL {
            told = Instant::now();
            eprintln!("{}", progress(world, tokens, begun));
        }
    });
    let summary = summary(seed, &world, over.as_ref().err());
    if let Some(out) = &prepared.out {
        let Prepared { name, about, text, .. } = &prepared;
        let run =
            Run { name, about, scenario: text, regions: &plan.regions, summary: &summary, world: &world };
        run.write(out, arguments.plot.is_some()).map_err(CommandError::Failed)?;
        eprintln!("wrote the report to {}", out.join("report.html").display());
    }
    tell(arguments, &world, &summary);
    over
}

/// Reads a scenario and applies the options to its text, so that the output folder shows exactly what
/// ran.
fn read(arguments: &Arguments, path: &Path) -> Result<Prepared, CommandError> {
    let mut text = Scenario::text(path).map_err(|error| CommandError::Usage(error.to_string()))?;
    let wrong = |error: ScenarioError| CommandError::Failed(format!("{}, {error}", path.display()));
    let limit = arguments.limit.map(|seconds| format!("{seconds}s"));
    let number = |value: Option<u64>| value.map(|value| value.to_string());
    for (field, value) in
        [("seed", number(arguments.seed)), ("tokens", number(arguments.tokens)), ("limit", limit)]
    {
        if let Some(value) = value {
            text = Scenario::vary(&text, field, &value).map_err(wrong)?;
        }
    }
    let scenario = Scenario::parse(&text).map_err(wrong)?;
    let stem = path.file_stem().map_or_else(|| "scenario".into(), |stem| stem.to_string_lossy());
    let folder = || PathBuf::from(format!("{stem}-{}", scenario.seed));
    let out = arguments.out.clone().unwrap_or_else(folder);
    check_folder(&out, path, &text).map_err(CommandError::Failed)?;
    Ok(Prepared {
        plan: scenario.plan().map_err(wrong)?,
        limit: scenario.limit,
        out: Some(out),
        name: scenario.name,
        about: scenario.about,
        text,
    })
}

fn make(arguments: &Arguments) -> Result<Prepared, CommandError> {
    if !(1..=16).contains(&arguments.peers) || arguments.loss > 1000 {
        return Err(CommandError::Usage("--peers must be 1 to 16, and --loss at most 1000".into()));
    }
    let seed = arguments.seed.unwrap_or(1);
    let mut setup = Setup::small(seed, arguments.peers);
    if arguments.real {
        let tokens = arguments.tokens.unwrap_or(100_000);
        setup = Setup::real(seed, arguments.peers, "gpt:tiny", tokens).map_err(CommandError::Failed)?;
    } else if let Some(tokens) = arguments.tokens {
        setup.manifest.stop_at = Some(tokens);
        setup.manifest.training.budget_tokens = tokens;
    }
    setup.link.loss = arguments.loss;
    let end = Time(Span::seconds(30).0);
    setup.faults = faults::crashes(seed, arguments.peers, arguments.crashes, end, Span::seconds(10));
    Ok(Prepared {
        plan: Plan { setup, wishes: Vec::new(), regions: Vec::new() },
        limit: Span::seconds(arguments.limit.unwrap_or(3600)),
        name: format!("{} peers, seed {seed}", arguments.peers),
        about: String::new(),
        text: String::new(),
        out: arguments.out.clone(),
    })
}

fn progress(world: &World, tokens: u64, begun: Instant) -> String {
    let counted = world.certified().control.counted_tokens;
    let share = (counted as f64 / tokens as f64).min(1.0);
    let left = begun.elapsed().as_secs_f64() * (1.0 - share) / share.max(1e-9);
    let now = world.now().0 as f64 / 1e6;
    let left = if share > 0.0 { format!(", {left:.0} s left") } else { String::new() };
    format!("{counted} of {tokens} tokens after {now:.0} virtual seconds{left}")
}

fn tell(arguments: &Arguments, world: &World, summary: &Value) {
    if arguments.json {
        return say!("{summary}");
    }
    say!(
        "seed {}: height {}, {} tokens in {:.3} virtual seconds",
        summary["seed"],
        summary["heights"],
        summary["tokens"],
        summary["seconds"].as_f64().unwrap_or_default()
    );
    for (index, peer) in world.peers().iter().enumerate() {
        let (height, digest) = peer.head().unwrap_or_default();
        say!(
            "peer {index}: {}, height {height}, digest {}, crashed {} times",
            peer.standing(),
            digest.short(),
            peer.crashes()
        );
    }
    let loss = summary["validation_loss"].as_f64();
    let loss = loss.map_or("not evaluated".into(), |loss| format!("{loss:.4}"));
    let identical = &summary["replicas_identical"];
    say!("validation loss {loss}; identical replicas: {identical}; trace {}", world.trace().short());
}
