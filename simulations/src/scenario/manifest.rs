//! Builds a scenario's manifest: the presets of its model and method, its overrides, and then its `[session]` table.

use driftless_presets::defaults::{MOST_TOKENS, clip_for, deadline_for, method_for, rules_for};
use driftless_presets::presets::Overrides;
use driftless_presets::settings::{self, ExpectedPeers, Requested, Settings, Start};
use driftless_presets::sizing::Open;
use driftless_presets::{TermsError, step_size, tuning};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Data, DeadlineBounds, Manifest, Preset, text};
use driftless_protocol::method::{Combine, MethodName};
use driftless_protocol::model::Model;

use super::method::{MethodChoice, circumstances, recommended};
use super::task::Loaded;
use super::{Scenario, ScenarioError, wrong};
use crate::setup::{Lie, Setup};

/// What was chosen for a scenario.
#[derive(Debug, Clone)]
pub(crate) struct Chosen {
    /// The method's name, if it is chosen by name.
    pub name: Option<MethodName>,
    /// The planner's settings, if it chose them.
    pub settings: Option<Settings>,
}

/// What the manifests of all methods have in common.
struct Draft<'a> {
    scenario: &'a Scenario,
    task: Option<&'a Loaded>,
    /// The manifest before any method is chosen.
    base: Manifest,
    /// The model's default hyperparameters. For a cost model, its model is a GPT of the nominal size.
    preset: Preset,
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
        let task = self.task()?;
        if self.real_costs && task.is_none() {
            return Err(wrong("real-costs", "needs a dataset: add `data`"));
        }
        if self.forecast.is_some() && self.method_choice()? != Some(MethodChoice::Auto) {
            return Err(wrong("forecast", "applies only to method = \"auto\""));
        }
        let draft = Draft::new(self, task.as_ref(), setup)?;
        // A step takes longer with a larger batch. An empty one is refused later.
        let mut base = draft.base.clone();
        let batch = self.batch.filter(|batch| *batch > 0).unwrap_or(base.training.batch);
        base.training.batch = batch;
        let mut timed =
            Setup { peers: self.with_step_times(setup, &base, batch), manifest: base, ..setup.clone() };
        self.fit_budget(&mut timed);
        let named = |name| Ok((draft.manifest(name)?, Chosen { name, settings: None }));
        let (manifest, chosen) = match self.method_choice()? {
            None => named(None),
            Some(MethodChoice::Named(name)) => named(Some(name)),
            Some(MethodChoice::Auto) => draft.automatic(&timed),
            Some(MethodChoice::Recommended) => {
                let model = draft.preset.model;
                let default =
                    method_for(&model, &draft.overrides(None)?, self.from.is_some(), draft.is_private());
                let nominal = |name| Ok(Manifest { model, ..draft.manifest(Some(name))? });
                named(Some(recommended(default, &timed, nominal)?))
            }
        }?;
        (setup.peers, setup.manifest) = (self.with_step_times(setup, &manifest, batch), manifest);
        if let Some(task) = &task {
            task.list_pages(&mut setup.manifest)?;
            task.assign(&mut setup.peers, self.split, self.seed)?;
        }
        Ok(chosen)
    }

    /// What a creator would say about the peers of a setup, whose steps are timed for its manifest.
    fn expected_peers(&self, timed: &Setup) -> ExpectedPeers {
        if self.forecast == Some(false) {
            return ExpectedPeers::default();
        }
        let Manifest { training, model, .. } = &timed.manifest;
        let around = circumstances(timed, training.budget_tokens);
        let (mut peers, tokens) =
            (ExpectedPeers::from_links(&around), f64::from(training.batch) * f64::from(model.context()));
        match self.timed_by_tokens().all(|by_tokens| by_tokens) {
            true => peers.tokens_per_second = Some(around.steps_per_second * tokens),
            false => peers.steps_per_second = Some(around.steps_per_second),
        }
        peers
    }

    /// The method's name, which may also be written as `session.method`.
    fn method_choice(&self) -> Result<Option<MethodChoice>, ScenarioError> {
        match (self.method, self.session.get("method").and_then(toml::Value::as_str)) {
            (Some(_), Some(_)) => Err(wrong("method", "is also named in [session]; remove one of the two")),
            (None, Some(name)) => {
                name.to_owned().try_into().map(Some).map_err(|error: String| wrong("method", error))
            }
            (choice, None) => Ok(choice),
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
        base.committee = committee.unwrap_or_else(|| Committee::Steward { key: setup.signers()[0].key() });
        let mut preset =
            Preset { model: base.model, method: base.method.clone(), training: base.training.clone() };
        if let (Some(cost), Some(_)) = (&scenario.cost_model, scenario.method_choice()?) {
            let Preset { model, method, .. } =
                nominal_preset(cost.model()?.parameters, base.model.context())?;
            (preset.model, preset.method) = (model, method);
        }
        let contributors = setup.peers.iter().filter(|peer| peer.options.contribute).count() as u32;
        let has_liars = setup.peers.iter().any(|peer| matches!(peer.lie, Some(Lie::Values(_))));
        Ok(Draft { scenario, task, base, preset, contributors, has_liars })
    }

    fn is_private(&self) -> bool {
        let in_session = self.scenario.session.get("data").is_some_and(|data| data.get("private").is_some());
        self.base.data.is_private() || in_session
    }

    /// The scenario's fields that have the names of options of `driftless new`.
    fn overrides(&self, method: Option<MethodName>) -> Result<Overrides, ScenarioError> {
        let Scenario { period, codec, learning_rate, batch, proximal, .. } = *self.scenario;
        let combine = self.scenario.aggregation.as_deref().map(str::parse::<Combine>).transpose();
        let combine = combine.map_err(|error| wrong("aggregation", error.to_string()))?;
        let members = Some(self.contributors);
        Ok(Overrides {
            method,
            period,
            codec,
            learning_rate,
            batch,
            proximal,
            combine,
            members,
            ..Overrides::default()
        })
    }

    /// The hyperparameters that `driftless new` would use.
    fn hyperparameters(&self, requested: Overrides) -> Result<Preset, TermsError> {
        let is_tuned = self.scenario.from.is_some();
        let preset = self.preset.clone();
        let mut preset = if is_tuned { tuning::apply(requested, preset) } else { requested.apply(preset) }?;
        let Some(task) = self.task else { return Ok(preset) };
        if is_tuned
            && requested.period.is_none()
            && self.scenario.method_choice() != Ok(Some(MethodChoice::Auto))
        {
            let epoch = task.data.samples() * u64::from(preset.model.context());
            let tokens = if self.scenario.tokens > 0 { self.scenario.tokens } else { epoch };
            tuning::set_period(&mut preset, tokens, self.contributors);
        }
        Overrides { gamma: step_size::of_rows(&preset, &task.data), ..Overrides::default() }.apply(preset)
    }

    fn requested_rules(&self) -> Option<u32> {
        self.scenario.session.get("rules")?.as_integer()?.try_into().ok()
    }

    /// The valid manifest for a method, or for the model's default method.
    fn manifest(&self, name: Option<MethodName>) -> Result<Manifest, ScenarioError> {
        self.finished(self.with_preset(name)?, name)
    }

    /// The session that `driftless new` would create for the peers of a setup, whose steps are timed for its manifest.
    fn automatic(&self, timed: &Setup) -> Result<(Manifest, Chosen), ScenarioError> {
        let (scenario, session) = (self.scenario, &self.scenario.session);
        let start = if scenario.from.is_some() {
            Start::Pretrained
        } else {
            Start::Scratch(self.preset.clone().into())
        };
        let mut requested = Requested::new(start, self.overrides(None)?, scenario.expected_peers(timed));
        let is_free = !session.get("method").is_some_and(toml::Value::is_table);
        requested.open =
            Open { method: is_free, period: is_free, aggregation: !session.contains_key("combine") };
        (requested.rules, requested.has_pacing) = (self.requested_rules(), session.contains_key("pacing"));
        let seats =
            session.get("extensions").and_then(|table| table.get("seats")?.as_integer()?.try_into().ok());
        requested.seats = seats;
        requested.has_overheads = scenario.real_costs || scenario.forecast == Some(false);
        let name = Some(requested.method(&self.preset.model, self.is_private()));
        // This refuses invalid settings, which the planner must not see.
        let Manifest { data, slowest_link, .. } = self.manifest(name)?;
        let mut draft = Manifest {
            model: self.preset.model,
            stop_at: timed.manifest.stop_at,
            data,
            slowest_link,
            ..self.with_preset(name)?
        };
        draft.training.budget_tokens = timed.manifest.training.budget_tokens;
        if let Committee::Elected { founder } = draft.committee
            && !self.has_liars
            && !draft.data.is_private()
            && requested.rules.is_none()
        {
            draft.admission = Admission::Invitation { issuer: founder };
            draft.set_owner(Some(founder));
        }
        let settings = settings::decide(draft, &requested);
        let (name, manifest) =
            (Some(settings.method), Manifest { model: self.base.model, ..settings.manifest.clone() });
        Ok((self.finished(manifest, name)?, Chosen { name, settings: Some(settings) }))
    }

    /// The manifest with a method's preset and the scenario's overrides.
    fn with_preset(&self, name: Option<MethodName>) -> Result<Manifest, ScenarioError> {
        if let Some(name) = name.filter(|name| name.is_for_silos() && !self.is_private()) {
            let reason = format!("{name} needs peers with their own data; add a `split`, such as \"iid\"");
            return Err(wrong("method", reason));
        }
        let requested = self.overrides(name)?;
        let preset = self.hyperparameters(requested).map_err(without_flags)?;
        let mut manifest = self.base.clone();
        if name.is_some() {
            let usual = preset.clone().manifest(manifest.committee.clone(), manifest.data.clone());
            manifest.deadline = deadline_for(name, DeadlineBounds::default());
            (manifest.heartbeat, manifest.max_contributors) = (usual.heartbeat, usual.max_contributors);
        }
        (manifest.method, manifest.training) = (preset.method, preset.training);
        // The budget is the scenario's, whatever the method's preset has.
        manifest.training.budget_tokens = self.base.training.budget_tokens;
        manifest.combine = requested.combine.unwrap_or(manifest.combine);
        Ok(manifest)
    }

    /// Applies the `[session]` table, adds what follows from it, and checks the result.
    fn finished(&self, mut manifest: Manifest, name: Option<MethodName>) -> Result<Manifest, ScenarioError> {
        if let (Model::Gpt(stand_in), Some(_)) = (&mut manifest.model, &self.scenario.cost_model) {
            stand_in.layers = stand_in.layers.max(manifest.method.fragments());
        }
        let mut manifest = self.with_session(&manifest, name)?;
        refuse_conflicts(&self.overrides(name)?, &manifest)?;
        let is_open = |key: &str| !self.scenario.session.contains_key(key);

        if name.is_some() && is_open("max_lag") {
            manifest.max_lag = manifest.usual_max_lag();
        }
        if name.is_some() && is_open("clip") {
            manifest.clip = clip_for(&manifest.committee, manifest.admission, &manifest.method);
            let is_open_session = manifest.admission == Admission::Open && manifest.extensions().full_work;
            if is_open_session && !self.has_liars && is_open("admission") && is_open("rules") {
                // Named voters trust the members that they admit, and those need no invitations in a simulation.
                manifest.clip = None;
            }
        }
        if is_open("rules") {
            // Simulated peers need no invitations, but only liars make the session one of strangers.
            let trusted = Manifest { clip: manifest.clip.filter(|_| self.has_liars), ..manifest.clone() };
            manifest.rules =
                if name.is_some() || self.has_liars { rules_for(&trusted) } else { manifest.needed_rules() };
            manifest.rules = manifest.rules.max(manifest.needed_rules());
        }
        manifest.check().map_err(|error| wrong("session", error.to_string()))?;
        Ok(manifest)
    }

    /// The manifest with the fields of the `[session]` table.
    fn with_session(&self, manifest: &Manifest, name: Option<MethodName>) -> Result<Manifest, ScenarioError> {
        let session = |error: String| wrong("session", error);
        let text = toml::to_string(manifest).map_err(|error| session(error.to_string()))?;
        let mut table: toml::Table = toml::from_str(&text).map_err(|error| session(error.to_string()))?;
        let mut fields = self.scenario.session.clone();
        if let Some(name) = name
            && let Some(toml::Value::Table(tables)) = fields.remove("method")
            && let Some(toml::Value::Table(method)) = table.get_mut("method")
        {
            merge_hyperparameters(method, &tables, name)?;
        }
        merge(&mut table, &fields);
        // Line numbers in the merged text would mean nothing to the scenario's author.
        toml::Value::Table(table).try_into().map_err(|error| session(text::explain("", &error)))
    }
}

/// The preset of a GPT with about this many parameters, which is 64 times as wide as it is deep unless a named model
/// has that size.
fn nominal_preset(parameters: u64, context: u32) -> Result<Preset, ScenarioError> {
    let is_near = |model: Model| {
        matches!(model, Model::Gpt(_)) && model.parameters().abs_diff(parameters) <= parameters / 20
    };
    let named = Model::NAMES.into_iter().find(|name| Model::named(name).is_ok_and(is_near));
    let layers = (1..48).find(|layers: &u64| 12 * 64 * 64 * layers.pow(3) >= parameters).unwrap_or(48);
    let width = (parameters / (12 * layers)).isqrt().max(1);
    let name = named.map_or_else(|| format!("gpt:{layers}-1-{width}-{context}"), str::to_owned);
    let mut preset =
        Manifest::preset(&name).map_err(|error| wrong("cost-model.parameters", error.to_string()))?;
    if let Model::Gpt(shape) = &mut preset.model {
        // The planner must count the stand-in's tokens per step.
        shape.context = context;
    }
    Ok(preset)
}

/// Words an error about an option of `driftless new` for a scenario's field of the same name.
fn without_flags(error: TermsError) -> ScenarioError {
    match error {
        TermsError::Unused { option, reason } => wrong(&option.replace("--", ""), reason.replace("--", "")),
        other => wrong("method", other.to_string()),
    }
}

/// Rejects an override that `[session]` has replaced, since a sweep over it would have no effect.
fn refuse_conflicts(requested: &Overrides, manifest: &Manifest) -> Result<(), ScenarioError> {
    fn differs<T: PartialEq>(requested: Option<T>, found: T) -> bool {
        requested.is_some_and(|requested| requested != found)
    }
    let mut method = manifest.method.clone();
    let rate = method.learning_rate_mut().map_or(manifest.training.learning_rate, |rate| *rate);
    requested.period.into_iter().for_each(|period| method.set_period(period));
    let conflicts = [
        ("period", method != manifest.method),
        ("codec", differs(requested.codec.map(Some), manifest.method.codec())),
        ("batch", differs(requested.batch, manifest.training.batch)),
        ("learning-rate", differs(requested.learning_rate, rate)),
        ("aggregation", differs(requested.combine, manifest.combine)),
    ];
    match conflicts.into_iter().find(|(_, differs)| *differs) {
        Some((field, _)) => Err(wrong(field, "has another value in [session]; remove one of the two")),
        None => Ok(()),
    }
}

/// Applies those `[session.method.NAME]` tables to the manifest's `method` that have its algorithm's name or its own.
/// The others are for other methods of a sweep.
fn merge_hyperparameters(
    method: &mut toml::Table,
    tables: &toml::Table,
    name: MethodName,
) -> Result<(), ScenarioError> {
    for (key, value) in tables {
        if key != "one-byte" {
            key.parse::<MethodName>().map_err(|error| wrong("session.method", error.to_string()))?;
        }
        if !value.is_table() {
            return Err(wrong(&format!("session.method.{key}"), "must be a table of hyperparameters"));
        }
    }
    for (algorithm, values) in method {
        let applying =
            [algorithm.as_str(), name.as_str()].map(|key| tables.get(key).and_then(toml::Value::as_table));
        if let toml::Value::Table(values) = values {
            applying.into_iter().flatten().for_each(|table| merge(values, table));
        }
    }
    Ok(())
}

/// Fields of `over` take the place of those of `base`; tables are merged, but for those that choose one
/// kind of several by their only name.
fn merge(base: &mut toml::Table, over: &toml::Table) {
    let only = |table: &toml::Table| (table.len() == 1).then(|| table.keys().next().cloned()).flatten();
    for (key, value) in over {
        match (base.get_mut(key), value) {
            (Some(toml::Value::Table(base)), toml::Value::Table(over))
                if only(base).is_none() || only(over).is_none() || only(base) == only(over) =>
            {
                merge(base, over);
            }
            _ => {
                base.insert(key.clone(), value.clone());
            }
        }
    }
}
