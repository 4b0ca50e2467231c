//! `driftless plan`: estimates the costs of the session that `new` would create, without running it.

pub(in crate::cli) mod created;
mod shown;

use std::path::PathBuf;

use clap::{Arg, Args};
use driftless_presets::settings::Settings;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::quantity::size;
use driftless_protocol::basics::time::Span;
use driftless_protocol::planner::{Circumstances, Limits, Plan, ShortenedPeriod, misfits, plan};
use serde_json::json;

use super::new::{self, SessionFlags};
use crate::creation::forecast;
use crate::creation::gpu_memory::{self, GpuNeed};
use crate::creation::hub::{Files, Hub};
use crate::creation::request::Request;
use crate::creation::source::Source;
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::privacy::Terms;

/// Estimate the traffic, time, memory and disk space of the session that `new` would create.
///
/// It takes every flag with which `new` describes a session, and trains nothing. Without --data, it assumes a large enough
/// dataset and reads only the config.json of --from. The flags under "Estimate" change no setting of the session. The exit code
/// is 1 if the session does not fit.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Examples:\n  driftless plan --model gpt:small --peers 8 --steps-per-second 4\n  \
                        driftless plan --model gpt:gpt2 --peers 32 --tokens 10G --method muloco\n  \
                        driftless plan --from ./SmolLM2-135M --lora --memory 8GB\n  driftless plan invitation.txt\n  driftless plan plays")]
#[command(mut_args = for_plan)]
pub(crate) struct Options {
    #[command(flatten)]
    pub session: SessionFlags,
    /// Number of training peers that also vote [default: those that the session will have].
    #[arg(help_heading = "Estimate", long, value_parser = clap::value_parser!(u32).range(1..=16))]
    pub voters: Option<u32>,
    /// Number of peers that follow without training.
    #[arg(help_heading = "Estimate", long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=4096))]
    pub followers: u32,
    /// The share of the packets that is lost between two peers, such as 0.5%. `driftless doctor` measures it [default: 0%].
    #[arg(help_heading = "Estimate", long, value_name = "PERCENT", value_parser = loss)]
    pub loss: Option<f64>,
    /// CPU threads per peer. In a small model, up to four of them store their own activations.
    #[arg(help_heading = "Estimate", long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// Memory per peer, such as 16GB [default: unlimited].
    #[arg(help_heading = "Estimate", long, value_name = "BYTES", value_parser = size)]
    pub memory: Option<u64>,
    /// Disk space per peer [default: unlimited].
    #[arg(help_heading = "Estimate", long, value_name = "BYTES", value_parser = size)]
    pub disk: Option<u64>,
    /// Also show the differential privacy cost (epsilon) for this noise multiplier (`--privacy-noise` of
    /// `new` and `join`).
    #[arg(help_heading = "Estimate", long, value_name = "MULTIPLIER")]
    pub dp: Option<f64>,
    /// Instead, ask this invitation's peers what their session would cost this machine, without joining it. The name of a
    /// session that was created here shows the estimates that `new` made for it.
    pub invitation: Option<String>,
}

/// The help repeats only the flags of `new` that matter most for an estimate.
fn for_plan(flag: Arg) -> Arg {
    let flag = match flag.get_id().as_str() {
        "invitation" => return flag,
        "peer_up" => flag.alias("up"),
        "peer_down" => flag.alias("down"),
        "epochs" => flag.requires("data"),
        _ => flag,
    };
    let is_shown = matches!(flag.get_help_heading(), Some("Expected peers" | "Estimate"))
        || ["data", "model", "from", "lora", "method", "tokens"].contains(&flag.get_id().as_str());
    // An invitation describes a session too.
    flag.hide(!is_shown).conflicts_with("invitation")
}

/// Parses a percentage into a share. The sign is required, since 0.5 could mean either.
fn loss(text: &str) -> Result<f64, String> {
    let percent = text.trim().strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=50.0).contains(percent));
    percent
        .map(|percent| percent / 100.0)
        .ok_or_else(|| "the loss must be from 0% to 50%, such as 0.5%".into())
}

/// A session with its estimates.
struct Planned {
    request: Request,
    manifest: Manifest,
    /// Present for a built-in model that is not on a table.
    settings: Option<Settings>,
    around: Circumstances,
    plan: Plan,
    /// The reasons why it does not fit.
    misfits: Vec<String>,
}

impl Options {
    /// What `new` makes of these flags.
    async fn session(
        &self,
        dir: PathBuf,
        hub: &Hub,
        output: Output,
    ) -> Result<(Request, Manifest, Option<Settings>), CommandError> {
        let (name, session) = ("plan".into(), self.session.clone());
        let options = new::Options { name, session, print_manifest: true, force: true, ..Default::default() };
        let needs_no_data = self.session.data.is_empty()
            && matches!(self.session.source(&dir)?, Source::Untrained(_) | Source::Pretrained(_));
        if !needs_no_data {
            let (request, created) = new::dry_run(&options, dir, output).await?;
            return Ok((request, created.session.manifest.manifest().clone(), created.settings));
        }
        let (mut request, mut tuned) = (options.request(&dir, output)?, None);
        if let Source::Pretrained(model) = &mut request.source {
            *model = model.fetch(Files::Settings, hub).await?;
            tuned = Some(model.tuning()?);
        }
        let settings = forecast::settings(&request, tuned, request.overrides)?;
        Ok((request, settings.manifest.clone(), Some(settings)))
    }

    /// The `expected` peers, with what only `plan` can be told about them.
    fn circumstances(&self, mut expected: Circumstances) -> Result<Circumstances, CommandError> {
        let peers = &mut expected.peers;
        (peers.voters, peers.followers) = (self.voters.unwrap_or(peers.voters), self.followers);
        if let Some(voters) = self.voters.filter(|voters| *voters > peers.contributors) {
            let reason =
                format!("--voters {voters} is more than the number of peers ({})", peers.contributors);
            return Err(CommandError::Usage(reason));
        }
        expected.threads = self.threads as u32;
        Ok(expected.with_loss(self.loss.unwrap_or(0.0)))
    }
}

/// Prints the estimates, and fails if the session does not fit.
pub(crate) async fn run(
    options: &Options,
    dir: PathBuf,
    hub: &Hub,
    output: Output,
) -> Result<(), CommandError> {
    let (request, mut manifest, settings) = options.session(dir, hub, output).await?;
    let expected = settings.as_ref().map(|settings| settings.around);
    let mut around =
        options.circumstances(expected.unwrap_or_else(|| request.likely_peers().circumstances(&manifest)))?;
    around.tokens = manifest.stop_at.unwrap_or(around.tokens);
    let settings = settings.map(|settings| settings.under(around));
    let plan = settings.as_ref().map_or_else(|| plan(&manifest, &around), Settings::plan);
    // The session need not admit slower links than these.
    let rates = [around.lines.contributor, around.lines.voter].map(|line| [line.up, line.down]);
    manifest.slowest_link =
        rates.as_flattened().iter().filter_map(|rate| rate.limit()).min().unwrap_or(manifest.slowest_link);
    let limits = Limits { memory: options.memory, disk: options.disk };
    let misfits = misfits(&manifest, &around, limits, &plan).iter().map(ToString::to_string).collect();
    let planned = Planned { request, manifest, settings, around, plan, misfits };
    shown::print(&planned, options, output);

    let Planned { request, manifest, misfits, .. } = planned;
    let gpu = GpuNeed::of(&manifest, false);
    if let Some(text) = gpu.text() {
        output.text(&format!("GPU memory: {text}."));
        gpu_memory::for_creator(&manifest, gpu).iter().for_each(|note| output.note(note));
    }
    if let Some(shortened) = ShortenedPeriod::of(&manifest, Span((1e6 / around.steps_per_second) as u64)) {
        output.note(&format!(
            "warning: {shortened}. The estimate assumes the full period, so raise the deadline in a manifest file or lower --period"
        ));
    }
    if let Some(noise) = options.dp {
        print_privacy(noise, output)?;
    }
    if misfits.is_empty() {
        return Ok(());
    }
    let remedy = new::remedy(&manifest, &request, &around, limits);
    Err(CommandError::Failed(format!("this session does not fit: {}. {remedy}", misfits.join("; "))))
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
