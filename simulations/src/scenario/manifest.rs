//! Builds a scenario's manifest as `driftless new` does: it drafts one from what is given, and [`settings::decide`] completes it.

use driftless_presets::defaults::{MOST_TOKENS, combine_for, deadline_for, method_for, rules_for};
use driftless_presets::presets::Overrides;
use driftless_presets::settings::{self, ExpectedPeers, Requested, Settings, Start};
use driftless_presets::tables::{self, TableRequest};
use driftless_presets::{NamedMethod, TermsError, step_size, tuning};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{
    Admission, Data, DeadlineBounds, EXTENSIBLE_RULES, Manifest, Preset, STRICT_RULES,
};
use driftless_protocol::method::MethodName;
use driftless_protocol::model::Model;

use super::cost::nominal_preset;
use super::given::{refuse_conflicts, with_session, without_flags};
use super::method::{MethodChoice, recommended};
use super::task::{Loaded, weigh_by_rows};
use super::{Scenario, ScenarioError, wrong};
use crate::setup::{Lie, Setup};

/// What was chosen for a scenario.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chosen {
    /// The method's name, if it is chosen by name.
    pub name: Option<NamedMethod>,
    /// The planner's settings, if it chose them.
    pub settings: Option<Settings>,
    /// What `driftless new` would warn of.
    pub warning: Option<String>,
}

impl Chosen {
    /// Adds a line to the warning.
    pub(super) fn warn(&mut self, text: String) {
        let line = format!("warning: {}", driftless_output::printable(&text));
        self.warning = Some(self.warning.take().into_iter().chain([line]).collect::<Vec<_>>().join("\n"));
    }
}

/// What the manifests of all methods have in common.
struct Draft<'a> {
    scenario: &'a Scenario,
    task: Option<&'a Loaded>,
    /// The manifest before any method is chosen.
    base: Manifest,
    /// The model's default hyperparameters. For a cost model, its model is a GPT of the nominal size.
    preset: Preset,
    creator: PeerKey,
    contributors: u32,
    /// Whether any peer lies about its updates.
    has_liars: bool,
}

impl Scenario {
    /// Sets the manifest of a setup that has its peers and links.
    pub(super) fn configure(&self, setup: &mut Setup) -> Result<Chosen, ScenarioError> {
        let owned = [
            ("committee", "the peers with role = \"voter\" form the committee"),
            ("stop_at", "use `tokens` to say when the session ends"),
        ];
        if let Some((key, reason)) = owned.iter().find(|(key, _)| self.session.contains_key(*key)) {
            return Err(wrong(&format!("session.{key}"), format!("cannot be set here: {reason}")));
        }
        if let Some(script) = &self.script {
            return self.configure_script(script, setup);
        }
        let task = self.task()?;
        if self.real_costs && task.is_none() {
            return Err(wrong("real-costs", "needs a dataset: add `data`"));
        }
        let choice = self.method_choice()?;
        if self.forecast.is_some() && choice.is_none() {
            return Err(wrong("forecast", "needs a `method`, such as \"auto\""));
        }
        let mut draft = Draft::new(self, task.as_ref(), setup)?;
        // A step takes longer with a larger batch. An empty one is refused later.
        let mut base = draft.base.clone();
        let batch = self
            .batch
            .or(self.in_session("training.batch"))
            .filter(|batch| *batch > 0)
            .unwrap_or(base.training.batch);
        base.training.batch = batch;
        let mut timed =
            Setup { peers: self.with_step_times(setup, &base, batch), manifest: base, ..setup.clone() };
        self.fit_budget(&mut timed);
        (draft.base.stop_at, draft.base.training.budget_tokens) =
            (timed.manifest.stop_at, timed.manifest.training.budget_tokens);
        let decided = |method| {
            let mut requested = draft.requested(method, self.expected_peers(&timed))?;
            draft.decided(requested.clone()).or_else(|error| {
                // A value in `[session]`, such as a short `max_lag`, may rule out the planned method.
                requested.open.method = false;
                let warning =
                    Some(format!("warning: `auto` takes the default preset, since TernLoCo fails: {error}"));
                let (manifest, chosen) = draft.decided(requested).map_err(|_| error)?;
                Ok::<_, ScenarioError>((manifest, Chosen { warning, ..chosen }))
            })
        };
        let (manifest, mut chosen) = match choice {
            None => (
                draft.finished(&draft.with_preset(None, None)?, self.session.clone(), None)?,
                Chosen::default(),
            ),
            Some(MethodChoice::Named(name)) => decided(Some(name.preset()))?,
            Some(MethodChoice::Auto) => decided(None)?,
            Some(MethodChoice::Recommended) => {
                let default = method_for(
                    &draft.preset.model,
                    &self.overrides(None)?,
                    self.from.is_some(),
                    self.is_private(),
                );
                // The methods' losses were measured with their presets, so those are compared.
                let preset = |name| {
                    Ok(Manifest {
                        combine: decided(Some(name))?.0.combine,
                        ..draft.for_planner(Some(name), name)?
                    })
                };
                decided(Some(recommended(default, &timed, preset)?))?
            }
        };
        (setup.peers, setup.manifest) = (self.with_step_times(setup, &manifest, batch), manifest);
        self.keep_steps(&mut setup.manifest);
        if let Some(task) = &task {
            task.list_pages(&mut setup.manifest)?;
            self.assign(task, setup, &mut chosen)?;
        }
        Ok(chosen)
    }

    /// Keeps the merges of a finished manifest from overwriting steps, unless `[session]` fixes the rules or asks for that.
    pub(super) fn keep_steps(&self, manifest: &mut Manifest) {
        if manifest.overwrites_steps() && !self.sets("extensions.keeps_steps") {
            manifest.rules = if self.sets("rules") { manifest.rules } else { EXTENSIBLE_RULES };
            manifest.keep_steps();
        }
    }
}

impl<'a> Draft<'a> {
    fn new(
        scenario: &'a Scenario,
        task: Option<&'a Loaded>,
        setup: &Setup,
    ) -> Result<Draft<'a>, ScenarioError> {
        let (seed, tokens) = (scenario.seed, scenario.tokens.max(1));
        let mut base = match (task, &scenario.model) {
            (None, Some(model)) => {
                Setup::real(seed, 1, model, tokens).map_err(|error| wrong("model", error))?
            }
            _ => Setup::small(seed, 1),
        }
        .manifest;
        if let Some(task) = task {
            let usual = task.preset.clone().manifest(base.committee, base.data);
            base = Manifest { name: base.name, seed: base.seed, ..usual };
            task.describe(&mut base, scenario.split.is_some())?;
        } else if scenario.split.is_some() {
            base.data = Data::Private { max_tokens_per_slot: MOST_TOKENS };
        }
        (base.stop_at, base.training.budget_tokens) = (Some(tokens), tokens);
        // An invalid committee is reported when the simulation starts.
        let committee = Some(setup.sealed_manifest().committee).filter(|committee| committee.check().is_ok());
        base.committee = committee.unwrap_or_else(|| Committee::SoleVoter { key: setup.signers()[0].key() });
        let mut preset =
            Preset { model: base.model, method: base.method.clone(), training: base.training.clone() };
        if let (Some(cost), Some(_)) = (&scenario.cost_model, scenario.method_choice()?) {
            let Preset { model, method, .. } =
                nominal_preset(cost.model()?.parameters, base.model.context())?;
            (preset.model, preset.method) = (model, method);
        }
        let contributors = setup.peers.iter().filter(|peer| peer.options.contribute).count() as u32;
        let has_liars = setup.peers.iter().any(|peer| matches!(peer.lie, Some(Lie::Values(_))));
        let creator = setup.signers()[setup.peers.iter().position(|peer| peer.seat).unwrap_or(0)].key();
        Ok(Draft { scenario, task, base, preset, creator, contributors, has_liars })
    }

    /// What the scenario asks of `driftless new`, with this value of `--method`.
    fn requested(
        &self,
        method: Option<MethodName>,
        peers: ExpectedPeers,
    ) -> Result<Requested, ScenarioError> {
        let scenario = self.scenario;
        let start = if scenario.from.is_some() {
            Start::Pretrained
        } else {
            Start::Scratch(self.preset.clone().into())
        };
        let mut given = scenario.overrides(method)?;
        given.batch = given.batch.or(scenario.in_session("training.batch"));
        given.combine = given.combine.or(scenario.in_session("combine"));
        let mut requested = Requested::new(start, given, peers);
        (requested.has_older_rules, requested.has_pacing) =
            (scenario.has_older_rules(), scenario.sets("pacing"));
        requested.open.aggregation = scenario.requested_rules().is_none_or(|rules| rules >= STRICT_RULES);
        // Earlier releases fine-tuned with Streaming DiLoCo, and a table for it must still apply.
        requested.open.method = scenario.from.is_none() || !scenario.sets("method.streaming-diloco");
        requested.seats = scenario.in_session("extensions.seats.value");
        requested.has_overheads = scenario.real_costs || scenario.forecast == Some(false);
        Ok(requested)
    }

    /// The session that `driftless new` would create, with the `[session]` table.
    fn decided(&self, mut requested: Requested) -> Result<(Manifest, Chosen), ScenarioError> {
        let (scenario, given, model) = (self.scenario, requested.overrides.method, self.preset.model);
        let table = self.base.data.schema().map(|schema| (self.table(requested.overrides), schema));
        let name =
            table.map_or(requested.method(&model, scenario.is_private()), |(table, _)| table.method(&model));
        let mut draft = self.for_planner(given, name)?;
        if draft.features().extensions && !scenario.sets("combine") {
            draft.combine = combine_for(&draft);
        }
        requested.open.period = !scenario.sets_for_method(&draft, name, "period");
        if scenario.sets_for_method(&draft, name, "codec") {
            requested.overrides.codec = draft.method.codec();
        }
        let preset = Preset { model, method: draft.method.clone(), training: draft.training.clone() };
        let warning =
            table.and_then(|(table, schema)| table.rate_warning(&preset, schema, self.rows_per_site()));

        let settings = settings::decide(draft, &requested);
        let mut manifest = Manifest { model: self.base.model, ..settings.manifest.clone() };
        if self.task.is_some() && scenario.split.is_some() && manifest.features().extensions {
            weigh_by_rows(&mut manifest, self.rows_per_site());
        }
        let manifest = self.finished(&manifest, scenario.session.clone(), Some(name))?;
        Ok((manifest, Chosen { name: Some(scenario.named(name)), settings: Some(settings), warning }))
    }

    /// The valid draft of a method, in which a cost model has its nominal size. It has all of `[session]` but the extensions, which
    /// may depend on what the planner chooses.
    fn for_planner(&self, given: Option<MethodName>, name: MethodName) -> Result<Manifest, ScenarioError> {
        let mut fields = self.scenario.session.clone();
        fields.remove("extensions");
        let mut manifest = self.finished(&self.with_preset(given, Some(name))?, fields, Some(name))?;
        if self.scenario.cost_model.is_some() {
            manifest.model = self.preset.model;
            manifest.method.set_fragments(manifest.method.fragments().min(manifest.model.layers()));
        }
        Ok(manifest)
    }

    fn table(&self, given: Overrides) -> TableRequest {
        let mut request = self.scenario.table_request(given);
        if let Model::Ensemble(_) = self.preset.model {
            request.min_sites = self.contributors.try_into().unwrap_or(u16::MAX);
        }
        request
    }

    fn rows_per_site(&self) -> u64 {
        self.task.map_or(0, |task| task.data.samples()).div_ceil(self.contributors.max(1).into())
    }

    /// The preset of the method `name`, with the `given` overrides.
    fn hyperparameters(&self, given: Overrides, name: Option<MethodName>) -> Result<Preset, TermsError> {
        let (named, usual) = (Overrides { method: name, ..given }, self.preset.clone());
        let preset = match self.base.data.schema() {
            Some(schema) if name.is_some() => {
                self.table(given).preset(usual.model, schema, self.rows_per_site())
            }
            _ if self.scenario.from.is_some() => tuning::apply(named, usual),
            _ => named.apply(usual),
        }?;
        let gamma = self.task.and_then(|task| step_size::of_rows(&preset, &task.data));
        Overrides { gamma, ..Overrides::default() }.apply(preset)
    }

    /// The manifest with the scenario's overrides and the preset of the method `name`, which is the `given` one or the default.
    fn with_preset(
        &self,
        given: Option<MethodName>,
        name: Option<MethodName>,
    ) -> Result<Manifest, ScenarioError> {
        let named = name.map(|name| self.scenario.named(name));
        if let Some(name) = named.filter(|name| name.is_for_sites() && !self.scenario.is_private()) {
            let reason = format!("{name} needs peers with their own data; add a `split`, such as \"iid\"");
            return Err(wrong("method", reason));
        }
        let (members, budget_tokens) = (Some(self.contributors), Some(self.base.training.budget_tokens));
        let overrides = Overrides { members, budget_tokens, ..self.scenario.overrides(given)? };
        let mut preset = self.hyperparameters(overrides, name).map_err(without_flags)?;
        overrides.set_outer_step(&mut preset.method).map_err(without_flags)?;
        let mut manifest = Manifest { combine: overrides.combine.unwrap_or_default(), ..self.base.clone() };
        if name.is_some() {
            let usual = preset.clone().manifest(manifest.committee.clone(), manifest.data.clone());
            manifest.deadline = deadline_for(given, DeadlineBounds::default());
            (manifest.heartbeat, manifest.max_contributors) = (usual.heartbeat, usual.max_contributors);
        }
        if name.is_some() && !self.scenario.sets("rules") {
            manifest.set_owner(Some(self.creator));
            if !self.has_liars {
                manifest.admission = Admission::Invitation { issuer: self.creator };
            }
        }
        Ok(Manifest { method: preset.method, training: preset.training, ..manifest })
    }

    /// Applies these `fields` of the `[session]` table, adds what follows from them, and checks the result.
    fn finished(
        &self,
        manifest: &Manifest,
        fields: toml::Table,
        name: Option<MethodName>,
    ) -> Result<Manifest, ScenarioError> {
        let scenario = self.scenario;
        let mut manifest = with_session(manifest, fields, name.map(|name| scenario.named(name)))?;
        refuse_conflicts(&scenario.overrides(name)?, &manifest)?;
        if let (Model::Gpt(stand_in), Some(cost)) = (&mut manifest.model, &scenario.cost_model) {
            stand_in.layers = stand_in.layers.max(cost.least_layers(manifest.method.fragments()));
        }
        let follows = |path| name.is_some() && !scenario.sets(path);
        if follows("deadline.minimum") {
            manifest.deadline.minimum = manifest.deadline.minimum.min(manifest.deadline.maximum);
        }
        if follows("max_lag") {
            manifest.max_lag = manifest.usual_max_lag();
        }
        if follows("clip") {
            manifest.clip = tables::update_clip(&manifest);
        }
        manifest.rules = match scenario.in_session("rules") {
            Some(rules) => rules,
            None if follows("rules") => EXTENSIBLE_RULES,
            // Only liars call for the checks of an open session.
            None if self.has_liars => rules_for(&manifest).max(manifest.needed_rules()),
            None if name.is_some() => rules_for(&Manifest { clip: None, ..manifest.clone() }),
            None => manifest.needed_rules(),
        };
        manifest.check().map_err(|error| wrong("session", error.to_string()))?;
        Ok(manifest)
    }
}
