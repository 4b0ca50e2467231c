//! What joining a session would cost this machine, and whether that fits.

use std::time::Duration;

use driftless_platform::machine::{free_disk, free_memory};
use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::agreed::manifest::{DataFile, Held, Manifest};
use driftless_protocol::planner::{ByRole, Circumstances, Line, Peers, Plan, Role, plan};
use serde::Serialize;

use crate::creation::gpu_memory::GpuNeed;
use crate::daemon::download::Activity;
use crate::daemon::foreground::count;
use crate::daemon::limits::{Guard, bytes_of, memory_limit};
use crate::daemon::model_sources::{Expected, Nearest};
use crate::daemon::settings::Config;
use crate::error::CommandError;
use crate::pytorch::Choice;
use crate::terminal::output::duration;
use driftless_datasets::preparation::sharding::is_sharded;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::budget::{Budget, node_bytes};
use driftless_runtime::engine::memory;
use driftless_runtime::session::driver::SHARD_CACHE;
use driftless_runtime::store::Folder;
use driftless_runtime::store::size::folder_size;

const DAY: f64 = 86_400.0;
/// A download, and a day's traffic or the disk space, are large from these sizes on.
const LARGE_DOWNLOAD: u64 = 1_000_000_000;
const LARGE: u64 = 10_000_000_000;

/// Estimates, in bytes.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename = "costs")]
pub(super) struct Costs {
    name: String,
    method: String,
    parameters: u64,
    /// The number of training peers, including this one.
    peers: u32,
    steps_per_second: f64,
    /// Whether that is the members' speed, and not an assumption.
    measured: bool,
    download: u64,
    /// Where a pretrained model is expected to come from.
    model_source: Option<Nearest>,
    #[serde(skip)]
    model_text: Option<String>,
    memory: u64,
    gpu_memory: GpuNeed,
    /// Says that this machine's GPU is too small.
    gpu_warning: Option<String>,
    /// `built-in`, `pytorch` or `script`, unless this peer only follows.
    engine: Option<&'static str>,
    #[serde(skip)]
    engine_text: Option<String>,
    disk: u64,
    sent_per_day: u64,
    received_per_day: u64,
    /// The updates, and at most this peer's allowance for snapshots and checkpoints.
    written_per_day: u64,
    /// `None` if the session has no end.
    seconds_left: Option<u64>,
    /// The most that a seat would cost, if the session elects its voters.
    as_voter: Option<Daily>,
    #[serde(skip)]
    is_candidate: bool,
}

/// The bytes of a day.
#[derive(Debug, Clone, Copy, Serialize)]
struct Daily {
    sent_per_day: u64,
    received_per_day: u64,
    written_per_day: u64,
}

impl Daily {
    fn of(plan: &Plan, role: Role, allowance: u64) -> Daily {
        let (sent, received) = plan.total(role);
        Daily {
            sent_per_day: (sent / plan.pace.seconds * DAY) as u64,
            received_per_day: (received / plan.pace.seconds * DAY) as u64,
            written_per_day: written_per_day(plan.roles.of(role).disk.written_a_day, allowance),
        }
    }

    fn max(self, other: Daily) -> Daily {
        Daily {
            sent_per_day: self.sent_per_day.max(other.sent_per_day),
            received_per_day: self.received_per_day.max(other.received_per_day),
            written_per_day: self.written_per_day.max(other.written_per_day),
        }
    }
}

/// The plan once the peers that the creator expects have come on home links, and has elected voters with the link `voter`.
fn busiest_plan(manifest: &Manifest, around: &Circumstances, voter: Line) -> Plan {
    let contributors = around.peers.contributors.max(manifest.tuned_for.map_or(0, u32::from));
    let peers = Peers { contributors, voters: contributors.min(manifest.max_seats() as u32), ..around.peers };
    let lines = ByRole { voter, ..ExpectedPeers::default().circumstances(manifest).lines };
    plan(manifest, &Circumstances { peers, lines, ..*around })
}

/// How this peer gets the dataset.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DatasetCopy {
    /// The user supplies it.
    pub is_given: bool,
    /// It keeps all shards of a large one.
    pub is_whole: bool,
}

/// Snapshots and checkpoints get what the `updates` leave of the `allowance`, but at least a fifth of it and at most three fifths.
fn written_per_day(updates: u64, allowance: u64) -> u64 {
    updates.saturating_add(allowance.saturating_sub(updates).clamp(allowance / 5, allowance / 5 * 3))
}

/// The memory on this machine, given the `planned` memory with the CPU engine. A script states its own.
fn memory_of(manifest: &Manifest, config: &Config, uses_script: bool, planned: u64) -> u64 {
    if !config.contribute {
        return planned;
    }
    if uses_script && !manifest.model.is_external() {
        return node_bytes(manifest);
    }
    Budget::under(memory_limit(&config.node.dir)).estimate(manifest, &config.compute, planned).bytes
}

impl Costs {
    pub(super) fn of(
        charter: &Charter,
        invitation: &Invitation,
        activity: Option<Activity>,
        config: &Config,
        copy: DatasetCopy,
        (uses_script, pytorch): (bool, Option<Choice>),
    ) -> Costs {
        let changed = activity.map(|activity| activity.apply_changes(&charter.manifest));
        let (manifest, threads) =
            (changed.as_ref().unwrap_or(&charter.manifest), config.compute.threads as u32);
        let parameters = manifest.own_parameters();
        let voters = invitation.seats.len().max(1) as u32;
        let others = activity.map_or(0, |activity| activity.members).max(voters);
        let (role, peers) = match config.contribute {
            true => (Role::Contributor, Peers { contributors: others + 1, voters, followers: 0 }),
            false => (Role::Follower, Peers { contributors: others, voters, followers: 1 }),
        };
        let usual = ExpectedPeers::default().circumstances(manifest);
        let measured = activity.and_then(|activity| activity.steps_per_second);
        let own = Line { up: config.caps.up, down: config.caps.down };
        let done = activity.map_or(manifest.origin.progress().tokens, |activity| activity.tokens);
        let around = Circumstances {
            peers,
            lines: ByRole::new(|other| if other == role { own } else { Line::default() }),
            latency: usual.latency,
            steps_per_second: measured.unwrap_or(usual.steps_per_second).clamp(1e-6, 1e4),
            threads,
            tokens: manifest
                .stop_at
                .map_or(manifest.training.budget_tokens, |goal| goal.saturating_sub(done))
                .max(1),
            writes_per_day: config.writes_per_day,
        };
        let plan = plan(manifest, &around);
        let (needs, mut daily) = (plan.roles.of(role), Daily::of(&plan, role, config.writes_per_day));
        if charter.manifest.fast_rounds.is_some() {
            daily = daily.max(Daily::of(
                &busiest_plan(manifest, &around, Line::default()),
                role,
                config.writes_per_day,
            ));
        }
        let may_vote = config.contribute && matches!(manifest.committee, Committee::Elected { .. });
        let as_voter = may_vote
            .then(|| Daily::of(&busiest_plan(manifest, &around, own), Role::Voter, config.writes_per_day));
        let total =
            |files: &[_]| files.iter().fold(0, |sum: u64, file: &DataFile| sum.saturating_add(file.length));
        let (texts, others) = (total(charter.texts()), total(&charter.beginnings()));
        let snapshot = if activity.is_some() { 4 * parameters * manifest.arrays() as u64 } else { 0 };
        // The tokenized dataset is about as large as the text.
        let stored_texts = texts.saturating_mul(1 + u64::from(manifest.tokenizer.is_some()));
        // A token of a shard usually takes one byte without a tokenizer, and two with one.
        let shards = match manifest.data.held() {
            Held::ByAll { files, samples_per_epoch } if is_sharded(files) => samples_per_epoch
                .saturating_mul(charter.tokens_per_sample() + 1)
                .saturating_mul(1 + u64::from(manifest.tokenizer.is_some())),
            _ => 0,
        };
        let fetched = texts.saturating_add(if copy.is_whole { shards } else { 0 });
        let kept = if copy.is_whole || copy.is_given { shards } else { shards.min(SHARD_CACHE) };
        // The plan includes a LoRA base model.
        let unplanned = others.saturating_sub(manifest.origin.base().map_or(0, |file| file.length));
        let sum = |parts: [u64; 3]| parts.into_iter().fold(0, u64::saturating_add);
        let gpu_memory = if config.contribute {
            GpuNeed::of(manifest, config.compute.gpu_f16 == Some(true))
        } else {
            GpuNeed::default()
        };
        let engine = match pytorch {
            Some(_) => "pytorch",
            None if uses_script || manifest.model.is_external() => "script",
            None => "built-in",
        };
        Costs {
            name: manifest.name.clone(),
            method: manifest.method.encoding().to_string(),
            parameters,
            peers: peers.contributors,
            steps_per_second: around.steps_per_second,
            measured: measured.is_some(),
            download: sum([if copy.is_given { 0 } else { fetched }, others, snapshot]),
            model_source: None,
            model_text: None,
            memory: memory_of(manifest, config, uses_script || pytorch.is_some(), needs.memory.total()),
            gpu_memory,
            gpu_warning: gpu_memory.shortage(&config.compute, pytorch).filter(|_| !uses_script),
            engine: config.contribute.then_some(engine),
            engine_text: pytorch.map(|choice| format!("PyTorch on {}", choice.device())),
            disk: sum([stored_texts.saturating_add(kept), unplanned, needs.disk.total()]),
            sent_per_day: daily.sent_per_day,
            received_per_day: daily.received_per_day,
            written_per_day: daily.written_per_day,
            as_voter,
            is_candidate: config.stand,
            seconds_left: manifest.stop_at.map(|_| plan.pace.seconds as u64),
        }
    }

    /// The costs if a pretrained model comes from its nearest source.
    pub(super) fn with_model(self, model: Option<Expected>) -> Costs {
        let Some(Expected { source, text, saved, from_hub }) = model else { return self };
        let download = self.download.saturating_sub(saved).saturating_add(from_hub);
        let disk = self.disk.saturating_sub(if source == Nearest::Session { saved } else { 0 });
        let model_text = Some(
            text + &if from_hub > 0 {
                format!("; its cache keeps {}", bytes(from_hub))
            } else {
                String::new()
            },
        );
        Costs { download, disk, model_source: Some(source), model_text, ..self }
    }

    pub(super) fn text(&self) -> String {
        let Costs { name, peers, steps_per_second, .. } = self;
        let speed = if self.measured { "the members'" } else { "an assumed" };
        let time = self.seconds_left.map(|seconds| duration(Duration::from_secs(seconds)));
        let traffic = format!("{} up, {} down", bytes(self.sent_per_day), bytes(self.received_per_day));
        let as_voter = self.as_voter.map(|Daily { sent_per_day, received_per_day, written_per_day }| {
            let [up, down, written] = [sent_per_day, received_per_day, written_per_day].map(bytes);
            let condition = if self.is_candidate { "" } else { " (only with --candidate)" };
            format!("{up} up, {down} down, {written} written{condition}")
        });
        let rows = [
            ("model", Some(format!("{} parameters, sent as {}", count(self.parameters), self.method))),
            ("model from", self.model_text.clone()),
            ("engine", self.engine_text.clone().or(self.engine.map(String::from))),
            ("download", Some(bytes(self.download))),
            ("memory", Some(bytes(self.memory))),
            ("GPU memory", self.gpu_memory.text()),
            ("disk", Some(format!("up to {}", bytes(self.disk)))),
            ("disk writes a day", Some(format!("up to {}", bytes(self.written_per_day)))),
            ("traffic a day", Some(traffic)),
            ("duration", time.or_else(|| Some("until you stop it".into()))),
            ("a day as a voter", as_voter),
        ];
        let rows: String =
            rows.into_iter().filter_map(|(name, value)| Some(format!("\n  {name:20}  {}", value?))).collect();
        let warning = self.gpu_warning.as_ref().map_or(String::new(), |warning| format!("\n{warning}"));
        format!(
            "Estimated cost of {name}, with {peers} peers at {speed} {steps_per_second:.2} steps/s:{rows}{warning}"
        )
    }

    /// Whether to ask the user first.
    pub(super) fn are_large(&self) -> bool {
        let part_of_a_day = self.seconds_left.map_or(1.0, |seconds| (seconds as f64 / DAY).min(1.0));
        let as_voter = self.as_voter.filter(|_| self.is_candidate);
        let as_voter = as_voter.map_or(0, |daily| daily.sent_per_day.saturating_add(daily.received_per_day));
        let traffic =
            self.sent_per_day.saturating_add(self.received_per_day).max(as_voter) as f64 * part_of_a_day;
        let takes_much_memory = memory::total().is_some_and(|total| self.memory > total / 2);
        self.download >= LARGE_DOWNLOAD || self.disk >= LARGE || traffic >= LARGE as f64 || takes_much_memory
    }

    /// Checks them against the free disk and memory, and the limits. `downloaded` bytes are there from an earlier try.
    pub(super) fn check(&self, folder: &Folder, downloaded: u64) -> Result<(), CommandError> {
        let guard = Guard::open(folder, chrono::Local::now().naive_local())?;
        let (disk, download) =
            (self.disk.saturating_sub(downloaded), self.download.saturating_sub(downloaded));
        let disk_left =
            bytes_of(&guard.limits().disk).map(|limit| limit.saturating_sub(folder_size(folder.path())));
        let checks = [
            (
                disk,
                "disk space",
                free_disk(folder.path()).ok(),
                "is free; make room, or choose another disk with --dir",
            ),
            (disk, "disk space", disk_left, "is left under `driftless set --disk`"),
            (
                self.memory,
                "memory",
                free_memory().into_iter().chain(memory::total()).min(),
                "is free; close other programs, or try --device cpu --threads 1",
            ),
            (
                self.memory,
                "memory",
                bytes_of(&guard.limits().memory),
                "is allowed by `driftless set --memory`",
            ),
            (download.max(1), "traffic", guard.traffic_left(), "is left under `driftless set --monthly`"),
        ];
        let misfit = checks.into_iter().find_map(|(needed, what, there, remedy)| {
            let there = there.filter(|there| needed > *there)?;
            Some(format!(
                "{} does not fit: it needs {} of {what}, but only {} {remedy}",
                self.name,
                bytes(needed),
                bytes(there)
            ))
        });
        misfit
            .map_or(Ok(()), |text| Err(CommandError::Failed(format!("{text}. To join anyway, use --force"))))
    }
}
