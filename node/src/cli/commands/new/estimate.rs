//! The estimate that `new` makes before it creates a session.

use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::planner::{
    ByRole, Circumstances, Limits, Line, Nearest, Plan, Role, misfits, nearest, plan,
};

use crate::creation::fine_tuning::FineTuning;
use crate::creation::forecast;
use crate::creation::gpu_memory::{self, GpuNeed};
use crate::creation::outlook::shows_details;
use crate::creation::request::Request;
use crate::creation::source::Source;
use crate::daemon::limits::memory_limit;
use crate::daemon::settings::Config;
use crate::error::CommandError;
use crate::pytorch::Choice;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::budget::Budget;
use driftless_runtime::engine::{memory, shape_of};

/// Returns a one-line cost estimate for a new session, and fails if it does not fit unless `--force` is given.
pub(super) fn check(
    manifest: &Manifest,
    request: &Request,
    dataset_memory: u64,
    force: bool,
    config: &Config,
    output: Output,
) -> Result<String, CommandError> {
    let contributors = request.peers.count();
    let own = Line { up: config.caps.up, down: config.caps.down };
    let circumstances = |peers: ExpectedPeers| Circumstances {
        // This peer is a voter. The other peers' bandwidth is unknown.
        lines: ByRole::new(|role| if role == Role::Voter { own } else { Line::default() }),
        threads: config.compute.threads as u32,
        tokens: manifest.stop_at.unwrap_or(manifest.training.budget_tokens),
        writes_per_day: config.writes_per_day,
        ..peers.circumstances(manifest)
    };
    let (around, likely) = (circumstances(request.peers), request.likely_peers());
    let expected = plan(manifest, &circumstances(likely));
    let planned = expected.roles.voter.memory.total() + dataset_memory;
    let need = Budget::under(memory_limit(&config.node.dir)).estimate(manifest, &config.compute, planned);
    if need.has_shared_gpu && !shows_details(output) {
        output.note(&format!("note: with its GPU, this peer needs {} of memory", bytes(need.bytes)));
    }
    let costs = short(manifest, &expected, likely.count(), need.bytes);
    let limits =
        Limits { memory: memory::total().map(|total| total.saturating_sub(dataset_memory)), disk: None };
    let plan = plan(manifest, &around);
    let misfits: Vec<String> =
        misfits(manifest, &around, limits, &plan).iter().map(ToString::to_string).collect();
    if misfits.is_empty() {
        return Ok(costs);
    }
    let reasons = misfits.join("; ");
    if force {
        output.note(&format!("warning: by the estimate, this session does not fit: {reasons}"));
        return Ok(costs);
    }
    let near = remedy(manifest, request, &around, limits);
    Err(CommandError::Failed(format!(
        "with {contributors} peers this session does not fit: {reasons}. {near}; use --force to create it \
         anyway"
    )))
}

/// The nearest flags with which the session fits, as a sentence without its full stop.
pub(in crate::cli) fn remedy(
    manifest: &Manifest,
    request: &Request,
    around: &Circumstances,
    limits: Limits,
) -> String {
    let method = (!matches!(request.source, Source::Manifest(_))).then(|| request.method(&manifest.model));
    match (nearest(manifest, method, around, limits), shape_of(&manifest.model).language(), &request.source) {
        (Some(Nearest::Contributors(count)), ..) => format!("With --peers {count} it fits"),
        (_, Some(shape), Source::Pretrained(model)) => FineTuning { shape, quantization: model.quantization }
            .nearest(|near| {
                forecast::settings(request, Some(near), request.overrides).is_ok_and(|near| {
                    misfits(&near.manifest, around, limits, &plan(&near.manifest, around)).is_empty()
                })
            }),
        (Some(near), ..) => near.to_string(),
        _ => "No similar configuration fits".into(),
    }
}

/// Says which GPUs are too small, and whether this machine's is. Returns the need as a line of the plan.
pub(super) fn gpu_memory(
    manifest: &Manifest,
    config: &Config,
    pytorch: Option<Choice>,
    output: Output,
) -> Option<String> {
    let need = GpuNeed::of(manifest, config.compute.gpu_f16 == Some(true));
    let notes = [gpu_memory::for_creator(manifest, need), need.shortage(&config.compute, pytorch)];
    notes.iter().flatten().for_each(|note| output.note(note));
    need.text().map(|need| format!("plan: a GPU needs {need}"))
}

fn short(manifest: &Manifest, plan: &Plan, contributors: u32, memory: u64) -> String {
    let needs = &plan.roles.voter;
    let size = |count: f64| bytes(count as u64);
    format!(
        "plan: with {contributors} peers, each sends {} and receives {} in a round ({}), and needs {} \
         of memory and {} of disk",
        size(needs.bytes.blobs_sent * plan.blobs.len() as f64),
        size(needs.bytes.blobs_received * plan.blobs.len() as f64),
        manifest.method.encoding(),
        bytes(memory),
        bytes(needs.disk.total()),
    )
}
