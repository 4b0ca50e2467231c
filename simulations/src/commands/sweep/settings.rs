//! The effective settings of a run: what its scenario comes to once presets and defaults are applied.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use driftless_presets::NamedMethod;
use driftless_protocol::agreed::manifest::Manifest;
use serde_json::Value;

use crate::engine::EngineKind;
use crate::scenario::Plan;

/// Values by column name.
pub(super) type Settings = BTreeMap<String, Value>;

/// The fields of a manifest that hold keys, hashes or file lists instead of settings.
const OMITTED: [&str; 8] =
    ["name", "seed", "genesis", "origin", "committee", "admission", "data", "tokenizer"];

/// The settings of a run: the program's version, the scenario's own fields, and the manifest that results.
pub(super) fn settings(scenario: &toml::Table, plan: &Plan, method: Option<NamedMethod>) -> Settings {
    let mut settings = Settings::new();
    for (key, value) in
        scenario.iter().filter(|(key, _)| !["about", "faults", "seed", "session"].contains(&key.as_str()))
    {
        flatten(&format!("scenario.{key}"), json(value), &mut settings);
    }
    let manifest = &plan.setup.manifest;
    let Value::Object(mut fields) = json(manifest) else { return settings };
    fields.retain(|key, _| !OMITTED.contains(&key.as_str()));
    // Without the algorithm's name in their paths, the hyperparameters of all methods share their columns.
    let algorithm = fields.remove("method").and_then(|method| method.as_object()?.clone().into_iter().next());
    let (algorithm, hyperparameters) = algorithm.unwrap_or_default();
    flatten("effective.method", hyperparameters, &mut settings);
    flatten("effective", fields.into(), &mut settings);
    let parameters = match plan.setup.peers.first().map(|peer| &peer.engine) {
        Some(EngineKind::Cost(model)) => model.parameters,
        _ => manifest.model.parameters(),
    };
    let more: [(&str, Value); 7] = [
        ("version", env!("CARGO_PKG_VERSION").into()),
        ("seed", plan.setup.seed.into()),
        ("loss_unit", loss_unit(plan, manifest).into()),
        ("effective.method", method.map_or(algorithm, |name| name.to_string()).into()),
        ("effective.method.period", manifest.method.period().into()),
        ("effective.parameters", parameters.into()),
        ("effective.peers", plan.setup.peers.len().into()),
    ];
    settings.extend(more.map(|(key, value)| (key.to_owned(), value)));
    settings
}

fn loss_unit(plan: &Plan, manifest: &Manifest) -> &'static str {
    match plan.setup.peers.first().map(|peer| &peer.engine) {
        Some(EngineKind::StandIn { .. }) => "stand-in model",
        Some(EngineKind::Cost(_)) => "nats, assumed",
        _ if manifest.model.is_external() => "as the script reports it",
        _ => match (manifest.model.row(), &manifest.tokenizer) {
            (Some((_, 1)), _) => "mean squared error",
            (Some(_), _) => "nats per row",
            (None, Some(_)) => "nats per token",
            (None, None) => "nats per byte",
        },
    }
}

/// Converts through text, so that an f32 keeps its shortest decimal form.
fn json(value: &impl serde::Serialize) -> Value {
    serde_json::to_string(value).and_then(|text| serde_json::from_str(&text)).unwrap_or_default()
}

/// Adds every scalar in `value` under its dotted path.
pub(super) fn flatten(path: &str, value: Value, into: &mut Settings) {
    match value {
        Value::Object(fields) => {
            fields.into_iter().for_each(|(key, value)| flatten(&format!("{path}.{key}"), value, into));
        }
        Value::Array(items) if items.iter().all(Value::is_object) => {
            items
                .into_iter()
                .enumerate()
                .for_each(|(at, value)| flatten(&format!("{path}.{at}"), value, into));
        }
        value => drop(into.insert(path.to_owned(), value)),
    }
}

/// A hash of the contents of files and folders. It does not depend on where they are.
pub(super) fn fingerprint(paths: &[PathBuf]) -> Result<String, String> {
    fn hash(path: &Path) -> io::Result<blake3::Hash> {
        let mut hasher = blake3::Hasher::new();
        if !path.is_dir() {
            return Ok(hasher.update_reader(std::fs::File::open(path)?)?.finalize());
        }
        let mut entries = path.read_dir()?.collect::<io::Result<Vec<_>>>()?;
        entries.retain(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for entry in entries {
            hasher.update(hash(&entry.path())?.as_bytes());
        }
        Ok(hasher.finalize())
    }
    let mut hasher = blake3::Hasher::new();
    for path in paths {
        hasher.update(hash(path).map_err(|error| format!("{}: {error}", path.display()))?.as_bytes());
    }
    Ok(hasher.finalize().to_string())
}
