//! Decides the settings that a session's creator has left open. `new`, `plan`, the Python package and the simulator's
//! `method = "auto"` all call [`decide`], so that they describe the same session.

mod expected;

use driftless_protocol::agreed::manifest::{
    Admission, EXTENSIBLE_RULES, Extensions, FastRounds, Manifest, Pacing, Preset, TimedRounds,
};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use driftless_protocol::model::Model;
use driftless_protocol::planner::{ByRole, Circumstances, Line, Peers, Plan, plan, plan_of_blobs};

pub use expected::{ExpectedPeers, LATENCY, PEERS};

use crate::crowd::{self, Choice, Crowd, Search, Worth};
use crate::defaults::{clip_for, method_for};
use crate::presets::Overrides;
use crate::sizing::{self, Open};
use crate::{external, seats, tuning};

/// The compute-optimal length of a run, by the Chinchilla rule.
const TOKENS_PER_PARAMETER: u64 = 20;
/// The smallest models get this many tokens, which take them seconds.
const MIN_TOKENS: u64 = 1_536_000;
/// Up to this many passes, repeated text is nearly as good as new text.
const MAX_PASSES: u64 = 4;
/// A round usually takes at least this long, so that encoding and merging stay a small part of it, ...
pub(crate) const MIN_ROUND: Span = Span::millis(500);
/// ... and always at least this long for each of its blocks, which every peer has to fetch and store.
const MIN_BLOCK: Span = Span::millis(150);

/// What a session trains.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Start {
    /// A built-in model from random weights, with its preset before any override.
    Scratch(Box<Preset>),
    /// A pretrained model, in full or with LoRA.
    Pretrained,
    /// The model of a training script.
    Script,
}

/// What a session's creator has asked for.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Requested {
    /// What the session trains.
    pub start: Start,
    /// The hyperparameters that were given.
    pub overrides: Overrides,
    /// The expected peers.
    pub peers: ExpectedPeers,
    /// The version of the rules, unless it is the newest.
    pub rules: Option<u32>,
    /// Whether the creator adds noise for differential privacy.
    pub adds_noise: bool,
    /// Whether a pacing was given.
    pub has_pacing: bool,
    /// The most seats of an elected committee, if that was given.
    pub seats: Option<u8>,
    /// The settings that may be chosen, as far as the overrides leave them open.
    pub open: Open,
    /// Whether the optimizer takes time and messages take bandwidth, as they do outside the simulator.
    pub has_overheads: bool,
}

/// The settings of a session.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The manifest with them.
    pub manifest: Manifest,
    /// The name of its method.
    pub method: MethodName,
    /// The expected peers, with their speed at its batch size.
    pub around: Circumstances,
    /// What they are worth, if the session has the defaults for training from scratch.
    pub worth: Option<Worth>,
    /// The search that chose those defaults.
    search: Option<Search>,
}

impl Settings {
    /// The number of peers that the token budget can use, if the worth is known. This repeats the search several times.
    #[must_use]
    pub fn useful_peers(&self) -> Option<u32> {
        self.search.as_ref().map(Search::useful_peers)
    }

    /// What the same session is worth if its voters turn out to have this link.
    #[must_use]
    pub fn worth_with_voters_on(&self, voter: Line) -> Option<Worth> {
        let around = Circumstances { lines: ByRole { voter, ..self.around.lines }, ..self.around };
        Some(self.search.as_ref()?.evaluate(self.manifest.clone(), around).worth)
    }
}

/// The default length of a run that trains a language model from scratch, on a dataset of `epoch` tokens if that is known.
#[must_use]
pub fn default_tokens(model: &Model, epoch: Option<u64>) -> u64 {
    let by_size = (TOKENS_PER_PARAMETER * model.parameters()).max(MIN_TOKENS);
    epoch.map_or(by_size, |epoch| by_size.min(epoch.saturating_mul(MAX_PASSES)))
}

/// Completes a valid `draft`. It has the session's dataset, length, committee and admission, and the preset of
/// [`Requested::method`] with the overrides. The fragments of a model that has weights already stay as they are.
#[must_use]
pub fn decide(mut draft: Manifest, requested: &Requested) -> Settings {
    let is_private = draft.data.is_private();
    let is_trained_together = draft.model.is_of_texts() || draft.model.is_external();
    if is_trained_together && requested.may_extend(is_private) {
        draft.rules = EXTENSIBLE_RULES;
        extend(&mut draft, |extensions| extensions.full_work = true);
        let applies = draft.features().full_work;
        extend(&mut draft, |extensions| extensions.full_work = applies);
        tuning::scale_with_peers(&mut draft, &requested.overrides);
    }
    extend(&mut draft, |extensions| extensions.seats = requested.seats);
    wait_for_sites(&mut draft, requested);
    let mut settings = match requested.is_for_crowd(is_private) {
        true => for_crowd(draft, requested),
        false if requested.start == Start::Script && draft.extensions().outer_gain => {
            for_scripts(draft, requested)
        }
        false => from_presets(draft, requested),
    };
    let manifest = &mut settings.manifest;
    manifest.clip = clip_for(&manifest.committee, manifest.admission, &manifest.method);
    manifest.max_lag = manifest.usual_max_lag();
    settings
}

/// Makes every round of invited sites with their own data wait for all that are connected, up to the longest deadline. They all take
/// the same steps, since a faster site would otherwise pull the model towards its data. [`decide`] includes this.
#[doc(hidden)]
pub fn wait_for_sites(draft: &mut Manifest, requested: &Requested) {
    let has_rounds =
        !draft.method.is_asynchronous() && !draft.method.is_lockstep() && draft.pacing == Pacing::Uniform;
    if draft.data.is_private()
        && draft.admission != Admission::Open
        && has_rounds
        && requested.has_newest_rules()
    {
        draft.deadline.minimum = draft.deadline.maximum;
        draft.method.set_strict();
    }
}

impl Requested {
    /// A request with every other choice left to its default.
    #[must_use]
    pub fn new(start: Start, overrides: Overrides, peers: ExpectedPeers) -> Requested {
        let open = Open { method: true, period: true, aggregation: true };
        Requested {
            start,
            overrides,
            peers,
            rules: None,
            adds_noise: false,
            has_pacing: false,
            seats: None,
            open,
            has_overheads: true,
        }
    }

    /// The method that was given, or else the default for this model and dataset.
    #[must_use]
    pub fn method(&self, model: &Model, is_private: bool) -> MethodName {
        match self.start {
            _ if self.is_for_crowd(is_private) => MethodName::TernLoCo,
            Start::Script => self.overrides.method.unwrap_or(external::METHOD),
            _ => method_for(
                model,
                &self.overrides,
                self.start == Start::Pretrained,
                is_private || self.adds_noise,
            ),
        }
    }

    /// Whether the session may have the defaults for a shared dataset, which need extensions.
    fn may_extend(&self, is_private: bool) -> bool {
        !is_private && !self.adds_noise && self.has_newest_rules()
    }

    fn has_newest_rules(&self) -> bool {
        self.rules.is_none_or(|rules| rules >= EXTENSIBLE_RULES)
    }

    /// Whether the planner chooses the method's settings and the inner optimizer's together.
    fn is_for_crowd(&self, is_private: bool) -> bool {
        let Start::Scratch(preset) = &self.start else { return false };
        self.may_extend(is_private)
            && self.open.method
            && self.open.aggregation
            && crowd::suits(&preset.model, &self.overrides, self.rules)
    }

    fn has_open_period(&self) -> bool {
        self.open.period && self.overrides.period.is_none()
    }
}

fn for_crowd(draft: Manifest, requested: &Requested) -> Settings {
    let Requested { overrides, peers, has_overheads, .. } = *requested;
    let crowd = Crowd {
        around: peers.circumstances(&draft),
        counts_optimizer: has_overheads,
        plan: if has_overheads { plan } else { plan_of_blobs },
        batch: overrides.batch.is_none() && peers.steps_per_second.is_none(),
        period: requested.has_open_period(),
        aggregation: overrides.combine.is_none(),
    };
    let (seats, spread) = (seats::choices(&draft), peers.spread.unwrap_or(1.0));
    let may_have_reserves = peers.has_speed() && draft.admission != Admission::Open;
    let search = Search { crowd, given: draft, seats, may_have_reserves, tries_exact_mean: true, spread };
    let mut usual = search.choose();
    let mut short = search.for_short_rounds(&usual).filter(|_| has_overheads);
    if let Some(better) = short.as_ref().and_then(|short| search.better_than_short_rounds(short)) {
        (usual, short) = (better, None);
    }
    // Short rounds last as long as their exchanges. Longer ones keep their planned time, whatever the members' speeds turn out to be.
    let time = if short.is_some() { MIN_ROUND } else { round_time(&usual.plan) };
    let Choice { mut manifest, around, plan, worth } = short.unwrap_or(usual);
    extend(&mut manifest, |extensions| extensions.tuned_for = Some(plan.drawn as u16));
    set_rounds(&mut manifest, requested, time, 1);
    if let Some((FastRounds { update, result, .. }, fast)) = search.for_fast_voters(&manifest, &around) {
        let time = bounded_time(&manifest, round_time(&fast.plan));
        extend(&mut manifest, |extensions| {
            extensions.fast_rounds = Some(FastRounds::new(update, result, time))
        });
    }
    Settings { manifest, method: MethodName::TernLoCo, around, worth: Some(worth), search: Some(search) }
}

/// The least time that gives a plan's period. Members add an eighth of their exchanges to it.
fn round_time(Plan { pace, blobs, .. }: &Plan) -> Span {
    let exchanges = pace.period.min(pace.exchange * blobs.len() as f64);
    Span::millis((1e3 * (pace.period - exchanges / 8.0)) as u64).max(MIN_ROUND)
}

/// The defaults for scripts that share a dataset, whose draft has the method of [`external::for_crowd`].
fn for_scripts(mut manifest: Manifest, requested: &Requested) -> Settings {
    // A script's learning rate is that of one process.
    extend(&mut manifest, |extensions| {
        (extensions.tuned_for, extensions.crowd_warmup) = (Some(1), Some(external::WARMUP))
    });
    seats::arrange(&mut manifest, None);
    let around = requested.peers.circumstances(&manifest);
    let TimedRounds { time, steps, .. } = crowd::script_rounds(&manifest, &around);
    set_rounds(&mut manifest, requested, time, steps);
    // A period that is given leaves the codec nothing to shorten.
    if manifest.features().timed_rounds.is_some() {
        manifest = crowd::with_best_codec(&manifest, around);
    }
    Settings { manifest, method: MethodName::TernLoCo, around, worth: None, search: None }
}

fn from_presets(mut manifest: Manifest, requested: &Requested) -> Settings {
    let (mut around, is_private) = (requested.peers.circumstances(&manifest), manifest.data.is_private());
    let mut method = requested.method(&manifest.model, is_private);
    let is_tuned = requested.start == Start::Pretrained && requested.has_open_period();
    if is_tuned {
        let mut preset =
            Preset { model: manifest.model, method: manifest.method, training: manifest.training.clone() };
        tuning::set_period(&mut preset, around.tokens, around.peers.contributors);
        manifest.method = preset.method;
    }
    if requested.peers.is_given() && manifest.model.is_of_texts() {
        // The fewest voters are enough if they encode the mean, and each costs every member an upload.
        let fewest = seats::choices(&manifest).into_iter().find(|seats| *seats < around.peers.voters);
        let with_fewest = fewest.and_then(|voters| {
            let around = Circumstances { peers: Peers { voters, ..around.peers }, ..around };
            let (method, mut manifest) = fit_to_links(method, &manifest, requested, &around)?;
            seats::arrange(&mut manifest, fewest);
            manifest.combine.encoding().map(|_| (method, manifest, around))
        });
        (method, manifest, around) = with_fewest.unwrap_or_else(|| {
            let (method, manifest) =
                fit_to_links(method, &manifest, requested, &around).unwrap_or((method, manifest));
            (method, manifest, around)
        });
    }
    seats::arrange(&mut manifest, None);
    let steps = manifest.method.period();
    set_rounds(&mut manifest, requested, MIN_ROUND, steps);
    if is_tuned && requested.peers.has_speed() {
        // The first leases must last for the rounds that the links allow.
        let steps = plan(&manifest, &around).steps.max(steps);
        manifest.method.set_period(steps);
    }
    Settings { manifest, method, around, worth: None, search: None }
}

/// Chooses among the presets. Returns `None` for a method that does not average updates.
fn fit_to_links(
    default: MethodName,
    draft: &Manifest,
    requested: &Requested,
    around: &Circumstances,
) -> Option<(MethodName, Manifest)> {
    let given = requested.overrides;
    // Fine-tuning and the federated methods have periods of their own, and noise rules out error feedback.
    let free = match &requested.start {
        Start::Scratch(preset) if !draft.data.is_private() && !requested.adds_noise => Some(&**preset),
        _ => None,
    };
    let open = Open {
        method: free.is_some() && requested.open.method && given.method.is_none() && given.codec.is_none(),
        period: free.is_some() && requested.has_open_period(),
        aggregation: requested.open.aggregation && given.combine.is_none(),
    };
    let with = |name: MethodName| {
        if name == default {
            return Some(draft.clone());
        }
        let overrides =
            Overrides { method: Some(name), budget_tokens: Some(draft.training.budget_tokens), ..given };
        let Preset { method, training, .. } = overrides.apply(free?.clone()).ok()?;
        Some(Manifest { method, training, ..draft.clone() })
    };
    let sizing = sizing::choose(default, open, around, with)?;
    Some((sizing.method, sizing.apply(with(sizing.method)?)))
}

/// Sets the rounds by time, unless their steps or their pacing were given, or the session cannot have such rounds.
fn set_rounds(manifest: &mut Manifest, requested: &Requested, time: Span, steps: u32) {
    let time = bounded_time(manifest, time);
    let is_open = requested.has_open_period() && !requested.has_pacing;
    extend(manifest, |extensions| extensions.timed_rounds = is_open.then(|| TimedRounds::new(time, steps)));
    let effective = manifest.features().timed_rounds;
    extend(manifest, |extensions| extensions.timed_rounds = effective);
}

/// The nearest time that a round of this session may have.
fn bounded_time(manifest: &Manifest, time: Span) -> Span {
    time.max(MIN_BLOCK.times(manifest.method.fragments().into())).min(manifest.deadline.maximum)
}

fn extend(manifest: &mut Manifest, change: impl FnOnce(&mut Extensions)) {
    let mut extensions = manifest.extensions();
    change(&mut extensions);
    manifest.set_extensions(extensions);
}
