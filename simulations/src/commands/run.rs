//! `driftless-sim run`: runs one simulation.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use driftless_output::Inputs;
use driftless_protocol::basics::quantity;
use driftless_protocol::basics::time::{Span, Time};
use serde_json::Value;

use super::CommandError;
use super::living::simulate;
use crate::faults;
use crate::report::{ModelOutput, Run, counted_unit, folder};
use crate::scenario::{Plan, Scenario, ScenarioError, Timing};
use crate::setup::Setup;
use crate::world::{LossSource, World};

/// Arguments of `run`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// A scenario file in TOML (see docs/research/scenarios.md); without one, the options below define the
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
    /// End the run normally after this virtual time, such as 3h [default: the scenario's, or none]
    #[arg(long, value_parser = seconds, conflicts_with = "limit")]
    duration: Option<u64>,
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

/// A simulation that is ready to run, with its timing and name.
struct Prepared {
    plan: Plan,
    timing: Timing,
    name: String,
    about: String,
    /// The scenario's text.
    text: String,
    inputs: Inputs,
    model: ModelOutput,
    out: Option<PathBuf>,
}

/// Runs the simulation and prints the result.
///
/// # Errors
/// An invariant is violated, or some peers did not finish.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let prepared = match &arguments.scenario {
        Some(path) => {
            let text = Scenario::text(path).map_err(|error| CommandError::Usage(error.to_string()))?;
            prepare(with_options(arguments, text).map_err(wrong_in(path))?, path, arguments.out.clone())?
        }
        None => make(arguments)?,
    };
    execute(&prepared, arguments.plot.is_some(), arguments.json)
}

/// Runs a scenario that was written for the file at `path`.
pub(super) fn run_text(
    text: String,
    path: &Path,
    out: Option<PathBuf>,
    as_json: bool,
) -> Result<(), CommandError> {
    execute(&prepare(text, path, out)?, false, as_json)
}

fn execute(prepared: &Prepared, has_plots: bool, as_json: bool) -> Result<(), CommandError> {
    let Prepared { plan, timing, .. } = prepared;
    let mut world = plan.world().map_err(|error| CommandError::Usage(error.to_string()))?;
    let (begun, mut reported) = (Instant::now(), Instant::now());
    let (summary, over) = simulate(&mut world, timing, &mut |world| {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            eprintln!("{}", progress(world, timing, begun));
        }
    });
    if let refused @ 1.. = world.topology.refused() {
        eprintln!(
            "warning: {refused} peers were refused by voters that had reached their connection limit \
             (`network.connection-limit`)"
        );
    }
    if let Some(warning) = summary["warning"].as_str() {
        eprintln!("warning: {warning}");
    }
    if let Some(out) = &prepared.out {
        let Prepared { name, about, text, .. } = prepared;
        let run = Run {
            name,
            about,
            is_of_sweep: false,
            scenario: text,
            regions: &plan.regions,
            summary: &summary,
            world: &world,
        };
        run.save(plan, &prepared.model, out, &prepared.inputs, has_plots).map_err(CommandError::Failed)?;
        eprintln!("wrote the report to {}", out.join("report.html").display());
    }
    if let Some(output) = world.script_output().filter(|_| over.is_ok()) {
        eprintln!("the script of peer 0 has printed:\n{}", driftless_output::printable(&output));
    }
    print_summary(as_json, &world, &summary);
    over
}

fn wrong_in(path: &Path) -> impl Fn(ScenarioError) -> CommandError + Copy {
    move |error| CommandError::Failed(format!("{}, {error}", path.display()))
}

/// Applies the options to a scenario's text, so that the output folder shows exactly what ran.
fn with_options(arguments: &Arguments, mut text: String) -> Result<String, ScenarioError> {
    let time = |value: Option<u64>| value.map(|seconds| format!("{seconds}s"));
    let number = |value: Option<u64>| value.map(|value| value.to_string());
    for (field, value) in [
        ("seed", number(arguments.seed)),
        ("tokens", number(arguments.tokens)),
        ("limit", time(arguments.limit)),
        ("duration", time(arguments.duration)),
    ] {
        if let Some(value) = value {
            text = Scenario::vary(&text, field, &value)?;
        }
    }
    Ok(text)
}

fn prepare(text: String, path: &Path, out: Option<PathBuf>) -> Result<Prepared, CommandError> {
    let wrong = wrong_in(path);
    let scenario = Scenario::parse(&text).map_err(wrong)?.located_at(path);
    let stem = path.file_stem().map_or_else(|| "scenario".into(), |stem| stem.to_string_lossy());
    let out = out.unwrap_or_else(|| PathBuf::from(format!("{stem}-{}", scenario.seed)));
    folder::check(&out, path, &text).map_err(CommandError::Failed)?;
    let (plan, chosen) = scenario.plan_with_choices().map_err(wrong)?;
    if let Some(warning) = chosen.warning {
        eprintln!("{warning}");
    }
    if let Some(method) = chosen.name {
        eprintln!("method {method} with a period of {} steps", plan.setup.manifest.method.period());
    }
    Ok(Prepared {
        plan,
        timing: scenario.timing(),
        inputs: Inputs::new([path]).and(scenario.input_files()),
        model: scenario.model_output(),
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
    arguments
        .out
        .iter()
        .try_for_each(|out| folder::check(out, Path::new(""), ""))
        .map_err(CommandError::Failed)?;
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
        plan: Plan { setup, commands: Vec::new(), regions: Vec::new() },
        timing: Timing::new(
            arguments.duration.map(Span::seconds),
            Span::seconds(arguments.limit.unwrap_or(3600)),
        ),
        name: format!("{} peers, seed {seed}", arguments.peers),
        about: String::new(),
        text: String::new(),
        inputs: Inputs::default(),
        model: ModelOutput::default(),
        out: arguments.out.clone(),
    })
}

fn progress(world: &World, timing: &Timing, begun: Instant) -> String {
    let (counted, stop_at) = (world.certified().control.counted_tokens, world.charter().manifest.stop_at);
    let of_tokens = stop_at.map_or(0.0, |tokens| counted as f64 / tokens as f64);
    let share = of_tokens.max(world.now().0 as f64 / timing.end.0.max(1) as f64).min(1.0);
    let left = begun.elapsed().as_secs_f64() * (1.0 - share) / share.max(1e-9);
    let now = world.now().0 as f64 / 1e6;
    let left = if share > 0.0 { format!(", {left:.0} s left") } else { String::new() };
    let goal = stop_at.map_or(String::new(), |tokens| format!(" of {tokens}"));
    let unit = counted_unit(&world.charter().manifest);
    format!("{counted}{goal} {unit} after {now:.0} virtual seconds{left}")
}

fn print_summary(as_json: bool, world: &World, summary: &Value) {
    if as_json {
        return say!("{summary}");
    }
    let unit = counted_unit(&world.charter().manifest);
    say!(
        "seed {}: height {}, {} {unit} in {:.3} virtual seconds",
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
    if let (Some(share), Some(steps)) = (world.counted_share(), world.steps_per_contribution()) {
        say!(
            "{:.1}% of the peers' compute was counted, with {steps:.1} steps per contribution",
            100.0 * share
        );
    }
    let factors = || world.rate_factors.iter().map(|(_, factor)| *factor);
    if let Some((least, most)) = factors().reduce(f32::min).zip(factors().reduce(f32::max)) {
        say!("the session multiplied the learning rate by factors from {least:.2} to {most:.2}");
    }
    let kind = match world.loss_source() {
        LossSource::Measured => "",
        LossSource::StandIn => " (of the stand-in model)",
        LossSource::Assumed => " (assumed by the cost model, not measured)",
    };
    match (summary["target_loss"].as_f64(), summary["seconds_to_target"].as_f64()) {
        (Some(target), Some(seconds)) => say!(
            "the target loss of {target}{kind} was reached after {seconds:.0} virtual seconds, {} {unit} and \
             {} bytes",
            summary["tokens_to_target"],
            summary["bytes_to_target"]
        ),
        (Some(target), None) => say!("the target loss of {target}{kind} was not reached"),
        (None, _) => {}
    }
    let loss = summary["validation_loss"].as_f64();
    let loss = loss.map_or("not available".into(), |loss| format!("{loss:.4}{kind}"));
    let identical = &summary["replicas_identical"];
    say!("validation loss {loss}; identical replicas: {identical}; trace {}", world.trace().short());
}
