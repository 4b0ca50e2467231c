//! Tells the creator which release members need, if the session's manifest file or parent needed only an earlier one.

use std::collections::BTreeMap;

use driftless_protocol::agreed::manifest::Manifest;
use serde::Deserialize;

use super::request::Request;
use super::source::Source;

/// The part of a manifest's TOML form that names releases.
#[derive(Deserialize)]
struct Outline {
    extensions: BTreeMap<String, Extension>,
}

#[derive(Deserialize)]
struct Extension {
    /// The first release that knows it.
    needs: String,
}

fn extensions_of(manifest: &Manifest) -> BTreeMap<String, Extension> {
    let outline = manifest.to_toml().ok().and_then(|text| toml::from_str::<Outline>(&text).ok());
    outline.map(|outline| outline.extensions).unwrap_or_default()
}

/// The note for a creator who has reason to expect that an earlier release can join the session with this `manifest`.
pub(crate) fn note(request: &Request, manifest: &Manifest) -> Option<String> {
    let inherited: Vec<String> = match &request.source {
        _ if !request.has_recovery() => Vec::new(),
        Source::Manifest(file) => file.extension_names(),
        Source::Parent(parent) => extensions_of(&parent.manifest).into_keys().collect(),
        _ => return None,
    };
    let mut extensions = extensions_of(manifest);
    let numbers = |release: &String| release.split('.').flat_map(str::parse).collect::<Vec<u32>>();
    let release = extensions.values().map(|extension| extension.needs.clone()).max_by_key(numbers)?;
    extensions.retain(|_, extension| extension.needs == release);
    let names: Vec<String> = extensions.into_keys().collect();
    if names.iter().any(|name| inherited.contains(name)) {
        return None;
    }
    let (cause, remedy) = match &names[..] {
        [name] if name == "recovery" => (
            "extension",
            ". With --no-recovery, the release before it can join, but the session cannot be rolled back",
        ),
        [_] => ("extension", ""),
        _ => ("extensions", ""),
    };
    Some(format!(
        "note: members need Driftless {release} or later, because this session has the {cause} `{}`{remedy}",
        names.join("`, `")
    ))
}
