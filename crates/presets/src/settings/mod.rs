//! Decides the settings that a session's creator has left open. `new`, `plan`, the Python package and the simulator all call
//! [`decide`], so that they describe the same session. A setting that is given pins its value in the one search.

mod expected;
mod extensions;
#[cfg(test)]
mod tests;

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Manifest, Pacing, PlannedLink, Preset};
use driftless_protocol::method::{Combine, Method, MethodName};
use driftless_protocol::model::Model;
use driftless_protocol::planner::{ByRole, Circumstances, Plan, plan, plan_of_blobs};

pub use expected::{ExpectedPeers, LATENCY, PEERS};
pub use extensions::derive_extensions;

use crate::defaults::{clip_for, method_for};
use crate::planning::{self, Choice, Recipe, Search, SearchSpace, Speedup};
use crate::presets::Overrides;
use crate::{external, named, one_byte, seats, sites, tuning};

/// The compute-optimal length of a run, by the Chinchilla rule.
const TOKENS_PER_PARAMETER: u64 = 20;
/// The smallest models get this many tokens, which take them seconds.
const MIN_TOKENS: u64 = 1_536_000;
/// Up to this many passes, repeated text is nearly as good as new text.
const MAX_PASSES: u64 = 4;
/// A downlink of this many times the uplink is as good as an unlimited one.
const ENOUGH_DOWNLINK: u64 = 256;

/// What a session trains.
#[derive(Debug, Clone, PartialEq)]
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
pub struct Requested {
    /// What the session trains.
    pub start: Start,
    /// The hyperparameters that were given.
    pub overrides: Overrides,
    /// The expected peers.
    pub peers: ExpectedPeers,
    /// Whether the session has rules below 7, as only a scenario can ask. It then gets no default that needs an extension.
    pub has_older_rules: bool,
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

/// Which settings the creator has left open.
#[derive(Debug, Clone, Copy)]
pub struct Open {
    /// The method and its codec.
    pub method: bool,
    /// The period.
    pub period: bool,
    /// Whether the mean is encoded.
    pub aggregation: bool,
}

/// The settings of a session.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The manifest with them.
    pub manifest: Manifest,
    /// The name of its method.
    pub method: MethodName,
    /// The expected peers, with their speed at its batch size.
    pub around: Circumstances,
    /// Their speedup, if a built-in engine's model is trained with the planned method.
    pub speedup: Option<Speedup>,
    search: Search,
}

impl Settings {
    /// The number of peers that the token budget of a run from scratch can use. This repeats the search several times.
    #[must_use]
    pub fn useful_peers(&self) -> Option<u32> {
        let mut search = Search { is_for_any_count: false, ..self.search.clone() };
        let speed = search.at_its_batch(self.manifest.clone(), search.space.around).around.steps_per_second;
        search.space.around.steps_per_second *= self.around.steps_per_second / speed;
        (search.recipe == Recipe::Scratch).then(|| search.useful_peers())
    }

    /// The same session in other circumstances, whose speed is that at its batch size.
    #[must_use]
    pub fn under(&self, around: Circumstances) -> Settings {
        let settings = Settings { around, ..self.clone() };
        Settings { speedup: self.speedup.map(|_| settings.choice().speedup), ..settings }
    }

    /// The plan that its speedup is based on.
    #[must_use]
    pub fn plan(&self) -> Plan {
        self.choice().plan
    }

    fn choice(&self) -> Choice {
        self.search.evaluate(self.manifest.clone(), self.around)
    }

    /// The estimates for the same session if these peers come.
    #[must_use]
    pub fn estimate(&self, peers: &ExpectedPeers) -> Choice {
        estimate(&self.search, self.manifest.clone(), peers)
    }
}

fn estimate(search: &Search, manifest: Manifest, peers: &ExpectedPeers) -> Choice {
    let mut around = peers.with_links(&search.given).circumstances(&search.given);
    around.peers.voters = around.peers.voters.min(manifest.max_seats() as u32);
    let choice = search.at_its_batch(manifest, around);
    let voters = seats::filled(around.peers.voters, choice.speedup.rounds);
    let is_elected = matches!(choice.manifest.committee, Committee::Elected { .. });
    if !is_elected || peers.voters.is_some() || voters == around.peers.voters {
        return choice;
    }
    around.peers.voters = voters;
    search.at_its_batch(choice.manifest, around)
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
    let (is_private, recipe) = (draft.data.is_private(), requested.recipe(&draft));
    let is_shared =
        (draft.model.is_of_texts() || draft.model.is_external()) && requested.may_extend(is_private);
    (draft.full_work, draft.seats) = (is_shared, requested.seats);
    one_byte::complete(&mut draft, requested);
    draft.rules = draft.rules.max(draft.needed_rules());
    wait_for_sites(&mut draft, requested);
    requested.fit_period_to_length(&mut draft, recipe);
    sites::shorten_rounds(&mut draft, requested);
    requested.set_momentum_of_sites(&mut draft);
    named::complete(&mut draft, requested);

    let search = requested.search(draft, recipe);
    let mut manifest = requested.unpinned(&search).unwrap_or_else(|| requested.choose(&search));
    if recipe == Recipe::Scratch {
        manifest.training.learning_rate =
            requested.overrides.learning_rate.unwrap_or(manifest.training.learning_rate);
    }
    let ByRole { contributor, voter, .. } = search.space.around.lines;
    let [up, down] = [[contributor.up, voter.up], [contributor.down, voter.down]]
        .map(|rates| rates.into_iter().filter_map(|rate| rate.limit()).min());
    let link = up.map(|up| PlannedLink::new(up, down.unwrap_or(up.saturating_mul(ENOUGH_DOWNLINK))));
    manifest.planned_link = link.filter(|_| is_shared);
    sites::scale_rates(&mut manifest, requested);
    sites::fit_deadline(&mut manifest, requested);
    // The deadline may have been raised.
    wait_for_sites(&mut manifest, requested);
    let clip = clip_for(&manifest.committee, manifest.admission, &manifest.method);
    manifest.clip = clip.and(manifest.clip).or(clip);
    manifest.rules = manifest.rules.max(manifest.needed_rules());
    derive_extensions(&mut manifest);
    manifest.max_lag = manifest.usual_max_lag();

    let method = match recipe {
        Recipe::Preset => requested.preset_method(&manifest.model, is_private),
        _ => MethodName::TernLoCo,
    };
    let Choice { manifest, around, speedup, .. } = estimate(&search, manifest, &requested.peers);
    let speedup = matches!(recipe, Recipe::Scratch | Recipe::Pretrained).then_some(speedup);
    Settings { manifest, method, around, speedup, search }
}

/// Makes every round of invited sites with their own data wait for all that are connected, up to the longest deadline. They all take
/// the same steps, since a faster site would otherwise pull the model towards its data. [`decide`] includes this.
pub(crate) fn wait_for_sites(draft: &mut Manifest, requested: &Requested) {
    let has_rounds =
        !draft.method.is_asynchronous() && !draft.method.is_lockstep() && draft.pacing == Pacing::Uniform;
    if draft.data.is_private()
        && draft.admission != Admission::Open
        && has_rounds
        && !requested.has_older_rules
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
            has_older_rules: false,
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
        if self.is_planned(model, is_private) {
            MethodName::TernLoCo
        } else {
            self.preset_method(model, is_private)
        }
    }

    fn preset_method(&self, model: &Model, is_private: bool) -> MethodName {
        match self.start {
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
        !is_private && !self.adds_noise && !self.has_older_rules
    }

    fn is_planned(&self, model: &Model, is_private: bool) -> bool {
        self.may_extend(is_private)
            && self.open.method
            && self.open.aggregation
            && planning::suits(model, &self.overrides)
    }

    fn recipe(&self, draft: &Manifest) -> Recipe {
        match self.start {
            _ if !self.is_planned(&draft.model, draft.data.is_private()) => Recipe::Preset,
            Start::Scratch(_) => Recipe::Scratch,
            _ if !matches!(draft.method, Method::TernLoCo(_)) => Recipe::Preset,
            Start::Pretrained => Recipe::Pretrained,
            Start::Script => Recipe::Script,
        }
    }

    /// Whether enough is known about the peers to change a preset for them.
    fn has_forecast(&self, draft: &Manifest) -> bool {
        let [links, home] =
            [self.peers, ExpectedPeers::default()].map(|peers| peers.circumstances(draft).lines);
        draft.model.is_of_texts() && (self.peers.count.is_some() || self.peers.has_speed() || links != home)
    }

    pub(crate) fn has_open_period(&self) -> bool {
        self.open.period && self.overrides.period.is_none()
    }

    /// Gives outer momentum to sites that fine-tune with the default method. It would amplify the noise of differential privacy.
    fn set_momentum_of_sites(&self, draft: &mut Manifest) {
        let Overrides { method, outer_momentum, .. } = self.overrides;
        let is_open =
            self.open.method && method.is_none() && outer_momentum.is_none() && !self.has_older_rules;
        let is_tuned = self.start == Start::Pretrained && draft.model.is_of_texts();
        let applies = is_open && is_tuned && draft.data.is_private() && !self.adds_noise;
        if let Some((_, mu)) = draft.method.nesterov_mut().filter(|(_, mu)| applies && **mu == 0.0) {
            *mu = tuning::SITES_MOMENTUM;
        }
    }

    /// Shortens the preset's period, if a short fine-tuning or script would otherwise have too few rounds.
    fn fit_period_to_length(&self, draft: &mut Manifest, recipe: Recipe) {
        let tokens = match self.start {
            Start::Pretrained if draft.model.is_of_texts() => Some(draft.training.budget_tokens),
            Start::Script => self.overrides.budget_tokens.or(draft.stop_at),
            _ => None,
        };
        let Some(tokens) = tokens.filter(|_| self.has_open_period()) else { return };
        let more = if recipe == Recipe::Preset { 1 } else { external::MORE_ROUNDS };
        // Each site takes all the steps of a federated session.
        let peers = if draft.data.site_settings().is_some() { 1 } else { self.peers.count() };
        let mut preset =
            Preset { model: draft.model, method: draft.method.clone(), training: draft.training.clone() };
        tuning::set_period(&mut preset, tokens / more, peers);
        draft.method = preset.method;
    }

    /// The search for all that this request leaves open.
    fn search(&self, draft: Manifest, recipe: Recipe) -> Search {
        let (given, expected) = (self.overrides, self.peers.with_links(&draft));
        let peers = if recipe == Recipe::Preset { expected } else { expected.with_headroom(&draft) };
        let is_free = recipe != Recipe::Preset || self.has_forecast(&draft);
        let may_encode = draft.statistics == 0;
        let space = SearchSpace {
            around: peers.circumstances(&draft),
            counts_optimizer: self.has_overheads,
            plan: if self.has_overheads { plan } else { plan_of_blobs },
            batch: recipe == Recipe::Scratch
                && given.batch.is_none()
                && self.peers.steps_per_second.is_none(),
            period: is_free && self.has_open_period() && !draft.data.is_private() && !self.adds_noise,
            aggregation: is_free && self.open.aggregation && given.combine.is_none() && may_encode,
        };
        let open = Search::new(space, draft, recipe);
        Search {
            has_open_codec: open.has_open_codec && given.codec.is_none(),
            has_open_fragments: open.has_open_fragments && open.given.origin.pages().is_empty(),
            seats: seats::choices(&open.given),
            knows_speed: self.peers.has_speed(),
            is_for_any_count: peers.count != self.peers.count,
            spread: peers.spread.unwrap_or(1.0),
            ..open
        }
    }

    fn choose(&self, search: &Search) -> Manifest {
        let given = &search.given;
        if !planning::takes_mean(given) || !(self.has_forecast(given) || given.features().full_work) {
            return given.clone();
        }
        let choice = search.choose();
        if self.has_open_period() && !self.has_pacing {
            search.with_timed_rounds(choice)
        } else {
            choice.manifest
        }
    }

    /// The session that is chosen without the given batch size, codec and aggregation, if it has them anyway. A search that begins
    /// with those values could end at another session, which is about as good.
    fn unpinned(&self, pinned: &Search) -> Option<Manifest> {
        let Overrides { batch, codec, combine, .. } = self.overrides;
        if (batch, codec, combine) == (None, None, None) || !planning::takes_mean(&pinned.given) {
            return None;
        }
        let overrides = Overrides { batch: None, codec: None, combine: None, ..self.overrides };
        let (open, mut draft) = (Requested { overrides, ..self.clone() }, pinned.given.clone());
        draft.combine = combine.map_or(draft.combine, |_| Combine::Mean);
        if let (Start::Scratch(usual), Recipe::Scratch) = (&self.start, pinned.recipe) {
            draft.training.batch = usual.training.batch;
        }
        Some(open.choose(&open.search(draft, pinned.recipe))).filter(|chosen| {
            let result = |combine: Combine| combine.encoding().map(|encoding| encoding.codec);
            batch.is_none_or(|batch| batch == chosen.training.batch)
                && codec.is_none_or(|codec| Some(codec) == chosen.method.codec())
                && combine.is_none_or(|combine| result(combine) == result(chosen.combine))
        })
    }
}
