//! The settings that a scenario gives: its fields that are options of `driftless new`, and its `[session]` table.

use driftless_presets::presets::Overrides;
use driftless_presets::tables::TableRequest;
use driftless_presets::{NamedMethod, TermsError};
use driftless_protocol::agreed::manifest::EXTENSIBLE_RULES;
use driftless_protocol::agreed::manifest::{Manifest, RULES, text};
use driftless_protocol::method::{Combine, MethodName};
use serde::de::DeserializeOwned;

use super::{Scenario, ScenarioError, wrong};

impl Scenario {
    /// The fields that have the names of options of `driftless new`, for a session with this method.
    pub(super) fn overrides(&self, method: Option<MethodName>) -> Result<Overrides, ScenarioError> {
        let Scenario { period, codec, learning_rate, batch, proximal, .. } = *self;
        let combine = self.aggregation.as_deref().map(str::parse::<Combine>).transpose();
        let combine = combine.map_err(|error| wrong("aggregation", error.to_string()))?;
        let given =
            Overrides { period, codec, learning_rate, batch, proximal, combine, ..Overrides::default() };
        let Some(name) = method.map(|name| self.named(name)) else { return Ok(given) };
        // A sweep's period is for its other methods, and `[session]` may choose the aggregation.
        let period = period.filter(|_| name != NamedMethod::Synchronous);
        let named = name.overrides(Overrides { period, ..given }).map_err(without_flags)?;
        Ok(if self.sets("combine") { Overrides { combine, ..named } } else { named })
    }

    /// The value at a dotted path in `[session]`, if it has this type. [`with_session`] reports an invalid one.
    pub(super) fn in_session<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let mut keys = path.split('.');
        let first = self.session.get(keys.next()?)?;
        keys.try_fold(first, |value, key| value.get(key))?.clone().try_into().ok()
    }

    /// Whether `[session]` has a value at this dotted path.
    pub(super) fn sets(&self, path: &str) -> bool {
        self.in_session::<toml::Value>(path).is_some()
    }

    /// Whether a `[session.method.NAME]` table that applies to this manifest's method has this field.
    pub(super) fn sets_for_method(&self, manifest: &Manifest, name: MethodName, field: &str) -> bool {
        let algorithm = toml::Table::try_from(&manifest.method).unwrap_or_default();
        algorithm
            .keys()
            .map(String::as_str)
            .chain([self.named(name).as_str()])
            .any(|table| self.sets(&format!("method.{table}.{field}")))
    }

    /// The rules to choose the defaults for, unless they are left open. The rules `"oldest"` may rise from there.
    pub(super) fn requested_rules(&self) -> Option<u32> {
        self.sets("rules").then(|| self.in_session("rules").unwrap_or(RULES))
    }

    pub(super) fn has_older_rules(&self) -> bool {
        self.requested_rules().is_some_and(|rules| rules < EXTENSIBLE_RULES)
    }

    /// What the defaults of a table depend on.
    pub(super) fn table_request(&self, given: Overrides) -> TableRequest {
        let mut request = TableRequest::new(given, self.is_private());
        request.has_older_rules = self.has_older_rules();
        // A table for a method asks for local steps, as a pacing does.
        request.has_pacing = self.sets("pacing") || self.sets("method") || self.sets("combine");
        request
    }

    pub(super) fn is_private(&self) -> bool {
        self.split.is_some() || self.sets("data.private")
    }
}

/// The manifest with the `fields` of a `[session]` table. `name` is that of its method, if it has one.
pub(super) fn with_session(
    manifest: &Manifest,
    mut fields: toml::Table,
    name: Option<NamedMethod>,
) -> Result<Manifest, ScenarioError> {
    let session = |error: String| wrong("session", error);
    let text = toml::to_string(manifest).map_err(|error| session(error.to_string()))?;
    let mut table: toml::Table = toml::from_str(&text).map_err(|error| session(error.to_string()))?;
    fields.retain(|key, value| key != "rules" || value.as_str() != Some("oldest"));
    if let Some(name) = name
        && let Some(toml::Value::Table(tables)) = fields.remove("method")
        && let Some(toml::Value::Table(method)) = table.get_mut("method")
    {
        merge_hyperparameters(method, &tables, name)?;
    }
    merge(&mut table, &fields);
    // Reading the table itself would compile a second copy of the manifest's large reader.
    let merged = toml::to_string(&table).map_err(|error| session(error.to_string()))?;
    toml::from_str(&merged).map_err(|error| {
        // Line numbers in the merged text would mean nothing to the scenario's author.
        session(text::explain("", &serde::de::Error::custom(error.message())))
    })
}

/// Words an error about an option of `driftless new` for a scenario's field of the same name.
pub(super) fn without_flags(error: TermsError) -> ScenarioError {
    match error {
        TermsError::Unused { option, reason } => wrong(&option.replace("--", ""), reason.replace("--", "")),
        other => wrong("method", other.to_string()),
    }
}

/// Rejects an override that `[session]` has replaced, since a sweep over it would have no effect.
pub(super) fn refuse_conflicts(requested: &Overrides, manifest: &Manifest) -> Result<(), ScenarioError> {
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
        (
            "aggregation",
            differs(requested.combine.map(|combine| combine.to_string()), manifest.combine.to_string()),
        ),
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
    name: NamedMethod,
) -> Result<(), ScenarioError> {
    for (key, value) in tables {
        if key != "one-byte" {
            key.parse::<NamedMethod>().map_err(|error| wrong("session.method", error))?;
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
            // This is plain DiLoCo, whose peers wait for each result.
            let is_zero = |key| values.get(key).and_then(|value| value.clone().try_into().ok()) == Some(0.0);
            let is_given = |key| applying.into_iter().flatten().any(|table| table.contains_key(key));
            if is_zero("tau") && is_zero("alpha") && is_given("alpha") && !is_given("max_overrun") {
                values.insert("max_overrun".into(), "strict".into());
            }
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
