//! `driftless plan`: estimates the cost of a session for each method and role, without running it.

mod chosen;
pub(in crate::cli) mod created;
mod shown;

use clap::{Arg, Args};
use driftless_compute::huggingface::Quantization;
use driftless_presets::NamedMethod;
use driftless_presets::settings::{ExpectedPeers, LATENCY, PEERS, Settings, default_tokens};
use driftless_protocol::agreed::committee::MAX_SEATS;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::quantity;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use driftless_protocol::planner::{
    Advice, ByRole, Circumstances, Limits, Line, Peers, Plan, Role, ShortenedPeriod, misfits, nearest, plan,
    recommend,
};
use driftless_protocol::session::WRITES_PER_DAY;
use serde_json::json;

use crate::cli::flags::{PretrainedFlags, base_bits};
use crate::creation::config::Overrides;
use crate::creation::forecast;
use crate::creation::gpu_memory::{self, GpuNeed};
use crate::creation::hub::{Files, Hub};
use crate::creation::request::Request;
use crate::creation::source::Source;
use crate::creation::source::model::Untrained;
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::terminal::output::Output;
use chosen::print_default;
use driftless_network::bandwidth::Rate;
use driftless_protocol::basics::quantity::size;
use driftless_runtime::privacy::Terms;
use shown::{object, text};

pub(super) const NONE_FITS: &str = "No similar configuration fits";

/// Estimate the traffic, time, memory and disk space of a session, for each method and role.
///
/// The estimate uses only the given options and the config.json of --from; nothing is trained. One of the methods that fit is
/// recommended, and for the others the reason is given. The exit code is 1 if no method fits.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Examples:\n  driftless plan --model gpt:small --peers 8 --up 20Mbit --steps-per-second 4\n  \
                        driftless plan --model gpt:gpt2 --peers 32 --tokens 10G --method muloco\n  \
                        driftless plan --from ./SmolLM2-135M --lora --memory 8GB\n  driftless plan invitation.txt\n  driftless plan plays"
)]
#[command(mut_args = without_invitation)]
pub(crate) struct Options {
    /// The model to train: gpt:tiny, gpt:small, gpt:gpt2, llama:tiny, llama:135m or llama:360m.
    #[arg(long, default_value = "gpt:tiny")]
    pub model: String,
    /// A training method to estimate; may be repeated [default: compare all methods; with --from, the choice of `new`].
    #[arg(long, value_name = "METHOD")]
    pub method: Vec<NamedMethod>,
    /// Number of training peers [default: 4, in the session that `new` creates for an unknown number].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub peers: Option<u32>,
    /// Number of training peers that also vote [default: what `new` chooses for each method, at most 16].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub voters: Option<u32>,
    /// Number of peers that follow without training.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=4096))]
    pub followers: u32,
    /// Upload bandwidth per peer.
    #[arg(long, value_name = "RATE", default_value = "20Mbit")]
    pub up: Rate,
    /// Download bandwidth per peer.
    #[arg(long, value_name = "RATE", default_value = "100Mbit")]
    pub down: Rate,
    /// Upload bandwidth per voter [default: the value of --up].
    #[arg(long, value_name = "RATE")]
    pub voter_up: Option<Rate>,
    /// Download bandwidth per voter [default: the value of --down].
    #[arg(long, value_name = "RATE")]
    pub voter_down: Option<Rate>,
    /// One-way latency between peers, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = LATENCY, value_parser = latency)]
    pub latency: u64,
    /// The share of the packets that is lost between two peers, such as 0.5%. `driftless doctor` measures it [default: 0%].
    #[arg(long, value_name = "PERCENT", value_parser = loss)]
    pub loss: Option<f64>,
    /// Training steps per second of one peer when it is not waiting: the tokens per second from `bench`,
    /// divided by batch size times sequence length [default: what `new` assumes, but 1 for the presets of --model].
    #[arg(long, value_name = "STEPS")]
    pub steps_per_second: Option<f64>,
    /// The same speed in tokens per second. The batch size is then chosen for it too.
    #[arg(long, value_name = "TOKENS", conflicts_with = "steps_per_second", value_parser = tokens_per_second)]
    pub tokens_per_second: Option<f64>,
    /// Expect a quarter of the peers to be this many times as fast as the others. The given speed is then their mean.
    #[arg(long, value_name = "FACTOR", value_parser = spread)]
    pub spread: Option<f64>,
    /// Total number of training tokens, such as 10G [default: the model's].
    #[arg(long, value_parser = quantity::budget)]
    pub tokens: Option<u64>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo) [default: the model's].
    #[arg(long, value_name = "H")]
    pub period: Option<u32>,
    /// Batch size per peer [default: the model's].
    #[arg(long)]
    pub batch: Option<u32>,
    /// CPU threads per peer. In a small model, up to four of them store their own activations.
    #[arg(long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// Memory per peer, such as 16GB [default: unlimited].
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub memory: Option<u64>,
    /// Disk space per peer [default: unlimited].
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub disk: Option<u64>,
    /// Also show the differential privacy cost (epsilon) for this noise multiplier (`--privacy-noise` of
    /// `new` and `join`).
    #[arg(long, value_name = "MULTIPLIER")]
    pub dp: Option<f64>,
    #[command(flatten)]
    pub pretrained: PretrainedFlags,
    /// Quantize the frozen model of --lora to 8 bits or to 4 bits (NF4, as in QLoRA). All peers then need less memory, disk
    /// space and download time, and the model loses some accuracy [default: the model's own precision].
    #[arg(long, value_name = "BITS", requires = "lora", conflicts_with = "model",
        value_parser = base_bits())]
    pub base_bits: Option<Quantization>,
    /// Instead, ask this invitation's peers what their session would cost this machine, without joining it. The name of a
    /// session that was created here shows the estimates that `new` made for it.
    pub invitation: Option<String>,
}

/// The flags describe a session, as an invitation does.
fn without_invitation(flag: Arg) -> Arg {
    if flag.is_positional() { flag } else { flag.conflicts_with("invitation") }
}

pub(in crate::cli) fn latency(text: &str) -> Result<u64, String> {
    let millis = quantity::span_in(Span::millis(1), text)?.0 / 1000;
    if millis <= 10_000 {
        Ok(millis)
    } else {
        Err("the latency must be at most 10s, for example 25ms".into())
    }
}

/// Parses a percentage into a share. The sign is required, since 0.5 could mean either.
fn loss(text: &str) -> Result<f64, String> {
    let percent = text.trim().strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=50.0).contains(percent));
    percent
        .map(|percent| percent / 100.0)
        .ok_or_else(|| "the loss must be from 0% to 50%, such as 0.5%".into())
}

/// Parses a training speed.
pub(super) fn steps_per_second(text: &str) -> Result<f64, String> {
    let steps = text.parse().ok().filter(|steps| (1e-6..=1e6).contains(steps));
    steps.ok_or_else(|| "the steps per second must be between 0.000001 and 1000000".into())
}

/// Parses a speed in tokens.
pub(super) fn tokens_per_second(text: &str) -> Result<f64, String> {
    let tokens = text.parse().ok().filter(|tokens| (0.1..=1e9).contains(tokens));
    tokens.ok_or_else(|| "the tokens per second must be between 0.1 and 1000000000".into())
}

/// Parses the ratio of two speeds.
pub(super) fn spread(text: &str) -> Result<f64, String> {
    let factor = text.parse().ok().filter(|factor| (1.0..=1e3).contains(factor));
    factor.ok_or_else(|| "the factor must be between 1 and 1000".into())
}

impl Options {
    /// The session to estimate. Of a model on the Hub, this downloads only the configuration.
    async fn request(&self, hub: &Hub) -> Result<Request, CommandError> {
        let source = match self.pretrained.model(self.base_bits) {
            Some(model) => Source::Pretrained(model.fetch(Files::Settings, hub).await?),
            None => Source::Untrained(Untrained::named(&self.model, Default::default())?),
        };
        let (period, batch, members) = (self.period, self.batch, self.peers.or(Some(PEERS)));
        let budget_tokens = self.tokens.or(match &source {
            Source::Untrained(model) if model.preset.model.is_of_texts() => {
                Some(default_tokens(&model.preset.model, None))
            }
            _ => None,
        });
        let overrides = Overrides { period, batch, budget_tokens, members, ..Overrides::default() };
        let mut peers = ExpectedPeers::from_links(&circumstances(self, 0)?);
        (peers.count, peers.voters) = (self.peers, self.voters);
        (peers.steps_per_second, peers.tokens_per_second) = (self.steps_per_second, self.tokens_per_second);
        peers.spread = self.spread;
        let seats = self.voters.map(|voters| voters.max(4) as u8);
        Ok(Request { overrides, peers, seats, ..Request::new("plan", source) })
    }
}

/// The estimate for one method.
struct Planned {
    name: NamedMethod,
    manifest: Manifest,
    around: Circumstances,
    plan: Plan,
    /// The reasons why it does not fit.
    misfits: Vec<String>,
}

impl Planned {
    /// The estimate for what `new` decides, at the speed of the `options`.
    fn new(settings: &Settings, options: &Options, limits: Limits) -> Result<Planned, CommandError> {
        let mut around = circumstances(options, settings.around.tokens)?;
        around.peers.voters = settings.around.peers.voters;
        let is_pretrained = options.pretrained.model(None).is_some();
        if options.tokens_per_second.is_some() || is_pretrained {
            around.steps_per_second = settings.around.steps_per_second;
        }
        let ByRole { contributor, voter, .. } = around.lines;
        let slowest = [contributor.up, contributor.down, voter.up, voter.down]
            .into_iter()
            .filter_map(Rate::limit)
            .min();
        let mut manifest = settings.manifest.clone();
        let plan = plan(&manifest, &around);
        // The session need not admit slower links than these.
        manifest.slowest_link = slowest.unwrap_or(manifest.slowest_link);
        let misfits = misfits(&manifest, &around, limits, &plan).iter().map(ToString::to_string).collect();
        Ok(Planned { name: settings.method.into(), manifest, around, plan, misfits })
    }
}

/// Estimates the requested methods and recommends one.
pub(crate) async fn run(options: &Options, hub: &Hub, output: Output) -> Result<(), CommandError> {
    let request = &options.request(hub).await?;
    let tuned = if let Source::Pretrained(model) = &request.source { Some(model.tuning()?) } else { None };
    let model = options
        .pretrained
        .model(None)
        .map_or(options.model.clone(), |model| model.folder.display().to_string());
    let options = &Options { model, ..options.clone() };
    let names: Vec<Option<NamedMethod>> = match &options.method[..] {
        [] if tuned.is_some() => vec![None],
        [] => MethodName::general().map(|name| Some(name.into())).collect(),
        chosen => chosen.iter().copied().map(Some).collect(),
    };
    let limits = Limits { memory: options.memory, disk: options.disk };
    let given = |name: Option<NamedMethod>| {
        name.map_or(Ok(request.overrides), |name| name.overrides(request.overrides))
    };
    let decided = |name| forecast::settings(request, tuned, given(name)?);
    let chosen = options.method.is_empty().then(|| decided(None).ok()).flatten();
    let estimated = |method: Option<NamedMethod>| match (method, &chosen) {
        (None, Some(chosen)) => Planned::new(chosen, options, limits),
        _ => Planned::new(&decided(method)?, options, limits),
    };
    let (mut planned, mut impossible) = (Vec::new(), Vec::new());
    for name in &names {
        match estimated(*name) {
            Ok(one) => planned.push(Planned { name: name.unwrap_or(one.name), ..one }),
            Err(error) => impossible.push((name.unwrap_or(MethodName::TernLoCo.into()), error)),
        }
    }
    if planned.is_empty() {
        return Err(impossible.remove(0).1);
    }
    planned.iter().for_each(|planned| output.object(&object(planned)));
    output.text(&text(options, &planned));
    let gpu = GpuNeed::of(&planned[0].manifest, false);
    if let Some(text) = gpu.text() {
        output.text(&format!("GPU memory for {}: {text}.", planned[0].name));
        gpu_memory::for_creator(&planned[0].manifest, gpu).iter().for_each(|note| output.note(note));
    }
    for (name, error) in impossible {
        output.note(&format!("note: {name} cannot be used: {error}"));
    }
    let step = Span((1e6 / planned[0].around.steps_per_second) as u64);
    for Planned { name, manifest, .. } in &planned {
        if let Some(shortened) = ShortenedPeriod::of(manifest, step) {
            output.note(&format!(
                "warning: {name}: {shortened}. The estimate assumes the full period, so raise the deadline \
                 in a manifest file or lower --period"
            ));
        }
    }
    if let Some(noise) = options.dp {
        print_privacy(noise, output)?;
    }
    let chosen = chosen.filter(|chosen| chosen.manifest.model.is_of_texts());
    let default = chosen.and_then(|chosen| print_default(&chosen, request, limits, output));
    // Zeroth-order methods need the least memory, but cannot pretrain a model in any useful time.
    let is_suitable = |name: NamedMethod| !name.preset().is_fine_tuning() || !options.method.is_empty();
    let fitting: Vec<&Planned> =
        planned.iter().filter(|planned| planned.misfits.is_empty() && is_suitable(planned.name)).collect();
    // A preset's measured loss holds only for its own period, so the rounds that slow links lengthen must not count.
    let presets = fitting.iter().map(|Planned { name, manifest, around, .. }| {
        let preset = forecast::draft(request, tuned, given(Some(*name))?)?;
        Ok((name.as_str(), plan(&Manifest { combine: manifest.combine, ..preset }, around)))
    });
    let presets = presets.collect::<Result<Vec<_>, CommandError>>()?;
    let named: Vec<(&str, &Plan)> = presets.iter().map(|(name, plan)| (*name, plan)).collect();
    match recommend(&named) {
        Some(Advice { index, reason }) => {
            let name = fitting[index].name;
            let object = json!({"event": "recommended", "method": name.as_str(), "reason": reason, "default": default});
            let scope = if default.is_some() && tuned.is_none() {
                "Best preset, if you pass --method"
            } else if names[0].is_none() {
                "Recommended, and what `new` takes without --method"
            } else {
                "Recommended"
            };
            output.result(&object, || format!("{scope}: {name}. {}.", sentence(&reason)));
            Ok(())
        }
        None => {
            let Planned { name, manifest: first, around, misfits, .. } = &planned[0];
            let given = given(names[0])?;
            let near = match tuned {
                Some(tuned) => tuned.nearest(|near| {
                    let settings = forecast::settings(request, Some(near), given);
                    settings
                        .and_then(|near| Planned::new(&near, options, limits))
                        .is_ok_and(|near| near.misfits.is_empty())
                }),
                None => nearest(first, Some(name.preset()), around, limits)
                    .map_or(NONE_FITS.into(), |near| sentence(&near.to_string())),
            };
            Err(CommandError::Failed(format!("{name} does not fit: {}. {near}", misfits.join("; "))))
        }
    }
}

/// Prints epsilon after 10, 100 and 1000 updates with this noise multiplier.
fn print_privacy(noise: f64, output: Output) -> Result<(), CommandError> {
    let terms = Terms { noise, clip: 1.0, budget: 1.0, delta: 1e-5 };
    terms.check().map_err(|error| CommandError::Usage(error.to_string()))?;
    for updates in [10, 100, 1000] {
        let epsilon = terms.epsilon(updates);
        let object = json!({"event": "privacy", "noise": noise, "updates": updates, "epsilon": epsilon, "delta": terms.delta});
        output.result(&object, || {
            format!("{updates} updates with noise multiplier {noise}: epsilon {epsilon:.2} at delta 1e-5")
        });
    }
    Ok(())
}

pub(super) fn fits(draft: Result<Manifest, CommandError>, around: &Circumstances, limits: Limits) -> bool {
    draft.is_ok_and(|manifest| misfits(&manifest, around, limits, &plan(&manifest, around)).is_empty())
}

fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or(String::new(), |first| first.to_uppercase().chain(letters).collect())
}

fn circumstances(options: &Options, tokens: u64) -> Result<Circumstances, CommandError> {
    let steps = options.steps_per_second.unwrap_or(1.0);
    if !(1e-6..=1e6).contains(&steps) {
        return Err(CommandError::Usage("--steps-per-second must be between 0.000001 and 1000000".into()));
    }
    let peers = options.peers.unwrap_or(PEERS);
    let voters = options.voters.unwrap_or(peers.min(MAX_SEATS as u32));
    if voters > peers {
        return Err(CommandError::Usage(format!(
            "--voters {voters} is more than the number of peers ({peers})"
        )));
    }
    let line = Line { up: options.up, down: options.down };
    let voter =
        Line { up: options.voter_up.unwrap_or(line.up), down: options.voter_down.unwrap_or(line.down) };
    Ok(Circumstances {
        peers: Peers { contributors: peers, voters, followers: options.followers },
        lines: ByRole::new(|role| if role == Role::Voter { voter } else { line }),
        latency: Span::millis(options.latency),
        steps_per_second: steps,
        threads: options.threads as u32,
        tokens: options.tokens.unwrap_or(tokens),
        writes_per_day: WRITES_PER_DAY,
    }
    .with_loss(options.loss.unwrap_or(0.0)))
}
