//! Fine-tuning on a scale model. It has the real job's settings, its number of steps, and the times of its steps and transfers, but
//! fewer tokens in a step and at most one fragment for each of its layers. Every peer has the pretrained model when it joins.

use std::ops::Range;
use std::path::{Path, PathBuf};

use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Manifest, Origin, Preset};
use driftless_protocol::model::Family;
use tempfile::NamedTempFile;

use super::distributed::Planned;
use super::job::{self, Job};
use super::single::{COOLDOWNS, Offsets, RATE_FACTOR};
use super::task::{HOME_KILOBITS, Members, Task, sample, with_values};
use crate::commands::CommandError;
use crate::scenario::{Plan, Scenario};
use crate::setup::Setup;

/// The length of a simulated sequence.
const CONTEXT: u64 = 32;
/// The momenta of AdamW that are tried on one machine.
const MOMENTA: [f32; 3] = [0.3, 0.6, 0.9];
/// The text has at least this many bytes, so that the validation set comes from many of its parts.
const MIN_TEXT: u64 = 1 << 20;
/// A tokenizer's token has fewer bytes than this on average.
const TOKEN_BYTES: u64 = 5;
/// The peers of a scenario whose times do not matter.
const ONE_PEER: &str = "[[peers]]\ncount = 1\nrole = 'voter'\nstep = '1s'\n";

/// The options for fine-tuning.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct Options {
    /// Fine-tune the model in this folder; the creator starts alone, and the others join a minute later
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["model", "rough", "fast_lines", "bandwidth", "spread"])]
    pub from: Option<PathBuf>,
    /// With --from, the real job, whose settings, steps and times are simulated
    #[arg(long, value_enum, default_value = "lora", requires = "from")]
    job: Job,
    /// With --from, the real job's tokens, in millions
    #[arg(long, value_name = "N", default_value_t = 30, requires = "from", value_parser = clap::value_parser!(u16).range(1..))]
    million_tokens: u16,
    /// With --from, tell the planner the number of peers and their speed
    #[arg(long, requires = "from")]
    forecast: bool,
    /// With --from, the sequences of 32 tokens in a simulated step
    #[arg(long, default_value_t = 4, requires = "from", value_parser = clap::value_parser!(u16).range(1..))]
    batch: u16,
    /// With --from, the most sequences in a validation
    #[arg(long, value_name = "N", default_value_t = 1000, requires = "from", value_parser = clap::value_parser!(u64).range(1..))]
    validation_windows: u64,
}

pub(super) struct FineTuning {
    options: Options,
    /// The fields that all of its scenarios have.
    fields: String,
    text: NamedTempFile,
    /// The real job's model, batch size and tokens.
    real: Preset,
    /// A real peer's tokens per second.
    speed: f64,
    members: Members,
    /// The simulated model's width, and its trained parameters as a share of the real job's.
    width: f64,
    scale: f64,
}

fn quoted(path: &Path) -> toml::Value {
    path.to_string_lossy().as_ref().into()
}

fn plan(scenario: &str) -> Result<Plan, String> {
    Scenario::parse(scenario).and_then(|scenario| scenario.plan()).map_err(|error| error.to_string())
}

impl FineTuning {
    pub(super) fn new(
        from: &Path,
        data: &Path,
        speed: Option<u32>,
        options: &Options,
        members: Members,
    ) -> Result<FineTuning, CommandError> {
        let Options { job, batch, million_tokens, .. } = *options;
        let lora = job.simulated_rank().map_or(String::new(), |rank| format!("lora = {rank}\n"));
        let fields = format!(
            "name = 'worth'\nfrom = {}\n{lora}context = {CONTEXT}\nbatch = {batch}\nmethod = 'auto'\nforecast = false\n\
             committee = 'elected'\nlimit = '8760h'\nnetwork = {{ latency = '50ms', overhead = true }}\n",
            quoted(from)
        );
        let sampled =
            |bytes: u64| sample(data, bytes.max(MIN_TEXT)).map_err(|error| super::failed(data, &error));
        let text = sampled(0)?;
        let probe = format!("{fields}data = {}\ntokens = {MIN_TEXT}\n{ONE_PEER}", quoted(text.path()));
        let Manifest { model, tokenizer, .. } = plan(&probe).map_err(CommandError::Failed)?.setup.manifest;
        let language =
            model.language().ok_or_else(|| CommandError::Usage("--from must be a language model".into()))?;
        let mut real = job.preset(language.family).map_err(|error| super::failed(from, &error))?;
        real.training.budget_tokens = 1_000_000 * u64::from(million_tokens);
        let width = match language.family {
            Family::Gpt(shape) => shape.width.into(),
            Family::Decoder(shape) => shape.width.into(),
        };
        let scale = model.parameters() as f64 / real.model.parameters() as f64;
        let speed = speed.unwrap_or(job.tokens_per_second()).into();
        let task = FineTuning { options: options.clone(), fields, text, real, speed, members, width, scale };
        let text = sampled(task.tokens() * tokenizer.map_or(1, |_| TOKEN_BYTES) * 7 / 5)?;
        Ok(FineTuning { text, ..task })
    }

    /// The tokens of a real step, and of a simulated one.
    fn step_tokens(&self) -> [u64; 2] {
        let real = u64::from(self.real.training.batch) * u64::from(self.real.model.context());
        [real, u64::from(self.options.batch) * CONTEXT]
    }

    /// A scenario whose learning rate is `offset` steps away from a first guess.
    fn scenario(&self, tokens: u64, offset: i32, seed: u64, peers: &str) -> String {
        let steps = tokens as f64 / self.step_tokens()[1] as f64;
        let rate = 0.43 / self.width.powf(0.75) / steps.powf(0.2) * f64::from(RATE_FACTOR).powi(offset);
        let (fields, data) = (&self.fields, quoted(self.text.path()));
        format!(
            "{fields}data = {data}\ntokens = {tokens}\nseed = {seed}\nlearning-rate = {rate:.1e}\n{peers}"
        )
    }
}

impl Task for FineTuning {
    fn tokens(&self) -> u64 {
        let [real, simulated] = self.step_tokens();
        self.real.training.budget_tokens / real * simulated
    }

    fn goals(&self) -> &'static [(usize, f64)] {
        self.options.job.goals()
    }

    fn validation_windows(&self) -> Option<u64> {
        Some(self.options.validation_windows)
    }

    fn search(&self) -> (Offsets, Range<usize>) {
        (if self.options.job == Job::AllOfQwen { [0, 0, -1, 2, 2] } else { [0, 0, 0, 2, 1] }, 2..5)
    }

    fn alone(
        &self,
        tokens: u64,
        [.., rate, cooldown, momentum]: Offsets,
        seed: u64,
    ) -> Result<Setup, String> {
        let mut setup = plan(&self.scenario(tokens, rate, seed, ONE_PEER))?.setup;
        (setup.manifest.cooldown, setup.manifest.beta1) =
            (Some(COOLDOWNS[cooldown as usize]), Some(MOMENTA[momentum as usize]));
        Ok(setup)
    }

    fn distributed(
        &self,
        peers: usize,
        [_, _, rate, ..]: Offsets,
        values: &[String],
        seed: u64,
    ) -> Result<Planned, String> {
        let [real, simulated] = self.step_tokens();
        let (speed, [up, down]) =
            (self.speed * simulated as f64 / real as f64, HOME_KILOBITS.map(|rate| rate * self.scale));
        let groups = self.members.groups(peers).into_iter().enumerate().map(|(index, (count, share))| {
            let ((role, start), speed) = (if index == 0 { ("voter", 0) } else { ("candidate", 60) }, share * speed);
            format!(
                "[[peers]]\ncount = {count}\nrole = '{role}'\nstart = '{start}s'\ntokens-per-second = {speed:?}\n\
                 up = '{up:.3}kbit'\ndown = '{down:.3}kbit'\nkeep-history = false\n"
            )
        });
        let of_scenario = || values.iter().map(String::as_str).filter(|value| !value.starts_with("session."));
        if !of_scenario().all(|value| value.starts_with("peers.") || value.starts_with("network.")) {
            return Err("with --from, --set takes only the fields of session, peers and network".into());
        }
        let mut plan = plan(&with_values(
            self.scenario(self.tokens(), rate, seed, &groups.collect::<String>()),
            of_scenario(),
        )?)?;

        let mut coming = ExpectedPeers::default();
        (coming.count, coming.tokens_per_second) = (Some(peers as u32), Some(self.speed));
        let Options { job, million_tokens, forecast, validation_windows, .. } = self.options;
        let expected = if forecast { coming } else { ExpectedPeers::default() };
        let settings =
            job::decide(&self.real, &plan.setup.manifest, expected).map_err(|error| error.to_string())?;
        let estimate = self.members.are_equal().then(|| settings.estimate(&coming).speedup.machines);
        adopt(&mut plan.setup, settings.manifest, values).map_err(|error| error.to_string())?;
        let row = format!(
            "{peers} peers at {} tokens/s{}, {million_tokens}M tokens, {validation_windows} windows{}",
            self.speed,
            if forecast { " as forecast" } else { "" },
            self.members
        );
        Ok(Planned { plan, row, model: format!("{job:?}"), speed, estimate, counts_all_peers: true })
    }
}

/// Gives a setup the settings of the `real` session, and then those of the `values` that are for the session.
fn adopt(setup: &mut Setup, real: Manifest, values: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let text = toml::to_string(&job::scaled(real, setup.manifest.clone()))?;
    setup.manifest = toml::from_str(&with_values(
        text,
        values.iter().filter_map(|value| value.strip_prefix("session.")),
    )?)?;
    if !setup.manifest.origin.pages().is_empty() {
        // The pages depend on the fragments.
        setup.manifest.origin = Origin::Seed;
        let genesis = setup.genesis(&Charter::new(setup.manifest.clone())?)?;
        let pages = genesis.arrays[0].iter().flat_map(|array| array.pages());
        setup.manifest.origin = Origin::Imported(pages.map(|page| page.hash()).collect());
    }
    Ok(())
}
