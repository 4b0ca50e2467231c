//! Training from scratch, on a scale model or at a real speed.

use std::fmt;
use std::ops::Range;
use std::path::Path;

use driftless_presets::planning::{Speedup, muon_tokens, set_training};
use driftless_presets::settings::Settings;
use driftless_protocol::agreed::manifest::{Manifest, Optimizer};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::model::Model;
use driftless_protocol::planner::Line;
use tempfile::NamedTempFile;

use super::distributed::Planned;
use super::single::{COOLDOWNS, Offsets, RATE_FACTOR};
use super::task::{HOME_KILOBITS, Members, Task, sample, with_values};
use crate::commands::CommandError;
use crate::real_costs::step_tokens;
use crate::scenario::Scenario;
use crate::setup::Setup;

/// The speedup that so many peers must reach.
const GOALS: [(usize, f64); 3] = [(4, 3.2), (16, 10.0), (64, 18.0)];
/// The same with at least four fast lines, and with a tenth of the bandwidth.
const FAST_GOALS: [(usize, f64); 1] = [(64, 24.0)];
const THIN_GOALS: [(usize, f64); 2] = [(16, 5.0), (64, 5.0)];
/// The speedup that so many peers must reach at a real speed.
const REAL_GOALS: [(usize, f64); 1] = [(1, 0.9)];
/// One machine's search starts from the batch size that gives about this many steps.
const STEPS: f64 = 2000.0;
/// At a real speed it starts from the best batch size if so few steps would need twice the tokens.
const REAL_STEPS: f64 = 200.0;
/// The momenta of Muon that it tries. `None` is the default.
const MOMENTA: [Option<f32>; 3] = [None, Some(0.9), Some(0.8)];

const TOKENS_PER_PARAMETER: u64 = 20;
/// The bits up and down for each token that a peer trains: 20 and 100 Mbit/s at 4,096 tokens a second.
const BITS_PER_TOKEN: [f64; 2] = [4_900.0, 24_400.0];
/// A peer's tokens per second, per parameter. A round then takes tens of seconds, against which latency is as negligible as it
/// is for a large model.
const SPEED: f64 = 4e-5;
/// The bandwidth of a fast line in each direction, as a multiple of a home's uplink: 1 Gbit/s beside 20 Mbit/s.
const FAST_LINE: f64 = 50.0;
/// In a rough run, a peer fails once in this many rounds, and is back after two.
const ROUNDS_TO_FAILURE: f64 = 50.0;

pub(super) struct Scratch {
    model: String,
    /// The blocks of the text that are used, in random order, so that the validation set is like the rest.
    text: NamedTempFile,
    tokens: u64,
    /// The tokens per second of one machine.
    speed: f64,
    real: Option<RealSpeed>,
    links: Links,
    is_rough: bool,
    members: Members,
}

/// How the peers' links differ from those of homes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Links {
    /// Every link has this share of its usual bandwidth.
    pub share: f64,
    /// This many peers have a fast line, of which the planner is not told.
    pub fast: usize,
}

/// The machines of a measurement that is no scale model.
#[derive(Debug, Clone, Copy)]
pub(super) struct RealSpeed {
    /// Their mean tokens per second, at the model's usual batch size.
    pub speed: f64,
    /// A quarter of them is this many times as fast as the others.
    pub spread: f64,
}

/// The speed of the slow peers as a share of the mean speed, if a quarter of all `peers` is `spread` times as fast.
fn slow_speed(peers: usize, spread: f64) -> f64 {
    let fast = peers / 4;
    peers as f64 / ((peers - fast) as f64 + spread * fast as f64)
}

/// The speed of the fastest peer as a multiple of the mean speed, if a quarter of all `peers` is `spread` times as fast.
pub(super) fn fastest_speed(peers: usize, spread: f64) -> f64 {
    if peers < 4 { 1.0 } else { spread * slow_speed(peers, spread) }
}

impl fmt::Display for Links {
    /// Writes a comma and each difference from home links.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.share != 1.0 {
            write!(f, ", {} of the bandwidth", self.share)?;
        }
        if self.fast > 0 { write!(f, ", {} fast lines", self.fast) } else { Ok(()) }
    }
}

impl Scratch {
    pub(super) fn new(
        name: &str,
        data: &Path,
        real: Option<RealSpeed>,
        links: Links,
        is_rough: bool,
        members: Members,
    ) -> Result<Scratch, CommandError> {
        let model = Model::named(name).map_err(|error| CommandError::Usage(error.to_string()))?;
        if model.vocabulary() != Some(256) {
            return Err(CommandError::Usage(
                "--model must be a language model of bytes, such as gpt:tiny".into(),
            ));
        }
        let tokens = TOKENS_PER_PARAMETER * model.parameters();
        // A tenth is held out, and unreliable peers train on more than is counted.
        let text = sample(data, tokens * 7 / 5).map_err(|error| super::failed(data, &error))?;
        // A scenario's peers and links have lower limits.
        let speed = real.map_or((SPEED * model.parameters() as f64).max(1.0), |real| real.speed);
        Ok(Scratch { model: name.into(), text, tokens, speed, real, links, is_rough, members })
    }

    fn scenario(&self, tokens: u64, seed: u64, peers: &str, values: &[String]) -> Result<Scenario, String> {
        let (model, data) = (&self.model, toml::Value::from(self.text.path().to_string_lossy().as_ref()));
        let session = match self.real {
            Some(_) => {
                "committee = 'elected'\nforecast = false\nreal-costs = true\n[network]\nlatency = '50ms'\noverhead = true"
            }
            None => "committee = 'elected'\n[network]\nlatency = '25ms'",
        };
        let text = format!(
            "name = 'worth'\nmodel = '{model}'\ndata = {data}\nmethod = 'auto'\ntokens = {tokens}\nseed = {seed}\n\
             limit = '8760h'\n{session}\n{peers}"
        );
        Scenario::parse(&with_values(text, values.iter().map(String::as_str))?)
            .map_err(|error| error.to_string())
    }

    /// The kilobits per second up and down of a home's link, or of a fast line.
    fn kilobits(&self, is_fast: bool) -> [f64; 2] {
        let home = self.real.map_or(BITS_PER_TOKEN.map(|bits| bits * self.speed / 1e3), |_| HOME_KILOBITS);
        (if is_fast { [FAST_LINE * home[0]; 2] } else { home }).map(|rate| rate * self.links.share)
    }

    /// A group of peers with this multiple of the usual speed, and the links that go with the usual one.
    fn group(&self, count: usize, role: &str, factor: f64, is_fast: bool, more: &str) -> String {
        let ([up, down], speed) = (self.kilobits(is_fast), factor * self.speed);
        format!(
            "[[peers]]\ncount = {count}\nrole = '{role}'\ntokens-per-second = {speed:?}\nup = '{up:.3}kbit'\n\
             down = '{down:.3}kbit'\nkeep-history = false\n{more}"
        )
    }

    /// The tokens that one machine trains under this manifest, in the time that `tokens` take at its nominal speed.
    fn tokens_in_time(&self, manifest: &Manifest, tokens: u64) -> Result<u64, String> {
        let usual = Manifest::preset(&self.model).map_err(|error| error.to_string())?.training.batch;
        let batch = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        Ok(self.real.map_or(tokens, |_| (tokens as f64 * batch / step_tokens(manifest, usual)) as u64))
    }

    /// Peers that all stay from the start to the end.
    fn even(&self, peers: usize) -> String {
        if !self.members.are_equal() {
            let role = |index| {
                if index == 0 {
                    "voter"
                } else if self.real.is_some() {
                    "contributor"
                } else {
                    "candidate"
                }
            };
            let groups = self.members.groups(peers).into_iter().enumerate();
            return groups
                .map(|(index, (count, share))| self.group(count, role(index), share, false, ""))
                .collect();
        }
        if let Some(RealSpeed { spread, .. }) = self.real {
            let fast = peers / 4;
            let slow = slow_speed(peers, spread);
            let groups = [
                (1, "voter", slow),
                (peers - fast - 1, "contributor", slow),
                (fast, "contributor", spread * slow),
            ];
            return groups.map(|(count, role, factor)| self.group(count, role, factor, false, "")).concat();
        }
        let fast = self.links.fast;
        let groups = [(1, "voter", false), (peers - fast - 1, "candidate", false), (fast, "candidate", true)];
        groups.map(|(count, role, is_fast)| self.group(count, role, 1.0, is_fast, "")).concat()
    }

    /// Speeds from 0.4 to 1.6, failures, and a late half. `rounds` are those of equal peers.
    fn rough(&self, peers: usize, rounds: f64) -> String {
        // The late half makes the run a seventh longer.
        let seconds = self.tokens as f64 / self.speed / peers as f64 * 8.0 / 7.0;
        let (late, round) = (peers / 2, seconds / rounds);
        let failures =
            format!("fails-every = '{:.0}s'\nrepair = '{:.0}s'\n", ROUNDS_TO_FAILURE * round, 2.0 * round);
        let (early, fast) = (peers - late, self.links.fast);
        let mut groups = self.group(1, "voter", 0.4, false, &failures);
        // The creator is one of the slow half.
        for (counts, is_fast, start) in [
            ([(early - fast) / 2 - 1, (early - fast).div_ceil(2)], false, 0.0),
            ([fast / 2, fast.div_ceil(2)], true, 0.0),
            ([late / 2, late.div_ceil(2)], false, 0.25),
        ] {
            let more = format!("{failures}start = '{:.0}s'\n", start * seconds);
            groups.extend(
                [0, 1].map(|half| self.group(counts[half], "candidate", [0.4, 1.6][half], is_fast, &more)),
            );
        }
        groups
    }

    /// The planner's estimate for its session, on the links that the voters turn out to have.
    fn estimate(&self, settings: &Settings) -> Option<Speedup> {
        let is_fast = self.links.fast >= settings.around.peers.voters as usize;
        let [up, down] =
            self.kilobits(is_fast).map(|kilobits| Rate::bytes_per_second((125.0 * kilobits) as u64));
        let mut around = settings.around;
        around.lines.voter = Line { up, down };
        settings.under(around).speedup
    }
}

impl Task for Scratch {
    fn tokens(&self) -> u64 {
        self.tokens
    }

    fn goals(&self) -> &'static [(usize, f64)] {
        match self.links {
            _ if self.real.is_some() => &REAL_GOALS,
            Links { share: ..1.0, .. } => &THIN_GOALS,
            Links { fast: 4.., .. } => &FAST_GOALS,
            _ => &GOALS,
        }
    }

    fn validation_windows(&self) -> Option<u64> {
        None
    }

    fn search(&self) -> (Offsets, Range<usize>) {
        // At a real speed, the peers have the default momentum too.
        ([-1, 0, -1, 2, 0], if self.real.is_some() { 0..4 } else { 0..5 })
    }

    fn alone(
        &self,
        tokens: u64,
        [batch, muon, adamw, cooldown, momentum]: Offsets,
        seed: u64,
    ) -> Result<Setup, String> {
        let scenario = self.scenario(tokens, seed, &self.group(1, "voter", 1.0, false, ""), &[])?;
        let mut setup = scenario.plan().map_err(|error| error.to_string())?.setup;
        let manifest = &mut setup.manifest;
        let context = f64::from(manifest.model.context());
        // A step that costs time of its own is worth a larger batch, the more so the longer the run.
        let usual = match self.real {
            Some(_) => (tokens as f64 * muon_tokens(&manifest.model) / REAL_STEPS).sqrt(),
            None => tokens as f64 / STEPS,
        };
        let batch = ((usual / context).log2().round() + f64::from(batch)).exp2().max(1.0);
        manifest.training.batch = batch as u32;
        let tokens = self.tokens_in_time(manifest, tokens)?;
        (manifest.training.budget_tokens, manifest.stop_at) = (tokens, Some(tokens));
        set_training(manifest, tokens as f64 / context / batch);
        manifest.training.learning_rate *= RATE_FACTOR.powi(adamw);
        if let Optimizer::Muon { learning_rate } = &mut manifest.training.optimizer {
            *learning_rate *= RATE_FACTOR.powi(muon);
        }
        // One machine has no delay, so it keeps AdamW's usual momentum.
        (manifest.beta1, manifest.cooldown) = (None, Some(COOLDOWNS[cooldown as usize]));
        manifest.muon_momentum = MOMENTA[momentum as usize];
        Ok(setup)
    }

    fn distributed(&self, peers: usize, _: Offsets, values: &[String], seed: u64) -> Result<Planned, String> {
        let plan_of = |groups: String| {
            self.scenario(self.tokens, seed, &groups, values)?
                .plan_with_choices()
                .map_err(|error| error.to_string())
        };
        let (mut plan, mut chosen) = plan_of(self.even(peers))?;
        if self.is_rough {
            let speedup = chosen.settings.and_then(|settings| settings.speedup);
            (plan, chosen) = plan_of(self.rough(peers, speedup.map_or(200.0, |speedup| speedup.rounds)))?;
        }
        // A plain `new` estimates other peers than these.
        let settings = chosen.settings.filter(|_| self.real.is_none() && self.members.are_equal());
        let estimate = settings.and_then(|settings| self.estimate(&settings)).map(|speedup| speedup.machines);
        let speed = self
            .real
            .map_or(String::new(), |real| format!(" at {} tokens/s, spread {}", real.speed, real.spread));
        let row = format!(
            "{peers} peers{speed}{}{}{}",
            self.links,
            self.members,
            if self.is_rough { ", rough" } else { "" }
        );
        let (model, counts_all_peers) =
            (self.model.clone(), self.real.is_some() || !self.members.are_equal());
        Ok(Planned { plan, row, model, speed: self.speed, estimate, counts_all_peers })
    }
}
