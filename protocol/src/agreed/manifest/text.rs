//! The TOML form of a manifest, with helpful error messages.
//!
//! Durations are written with a unit (`"60s"`, `"500ms"`, `"10min"`), keys and hashes as 64 hex digits,
//! a model as its name or its shape. Fields with a general default may be left out.
//!
//! Serde generates much code for a manifest, and it runs once per command. The functions that use it are `#[inline]`, so
//! that it is compiled in the program that calls them, and not at this crate's high level of optimization.

use serde::{Deserialize, Serialize};

use super::{Manifest, ManifestError};
use crate::agreed::committee::{Committee, QuorumRule};
use crate::basics::identity::PeerKey;
use crate::basics::time::Span;

impl Manifest {
    /// 1 Mbit/s.
    pub(crate) const USUAL_SLOWEST_LINK: u64 = 125_000;

    /// Reads and checks a manifest. An unknown field is refused, with the nearest known name.
    #[inline]
    pub fn from_toml(text: &str) -> Result<Manifest, ManifestError> {
        if text.len() > Manifest::MAX_BYTES {
            let limit = Manifest::MAX_BYTES;
            let too_long = format!("the TOML has {} bytes, but the limit is {limit}", text.len());
            return Err(ManifestError::Toml(too_long));
        }
        extensions::check_known(text).map_err(ManifestError::Toml)?;
        let manifest: Manifest =
            toml::from_str(text).map_err(|error| ManifestError::Toml(explain(text, &error)))?;
        manifest.check()?;
        Ok(manifest)
    }

    /// Writes a manifest that [`Manifest::from_toml`] reads back as itself.
    #[inline]
    pub fn to_toml(&self) -> Result<String, ManifestError> {
        self.check()?;
        toml::to_string_pretty(self).map_err(|error| ManifestError::Toml(error.to_string()))
    }
}

/// Formats a parse error with its line, and suggests the known name nearest to an unknown one.
pub fn explain(text: &str, error: &toml::de::Error) -> String {
    let mut message = error.message().trim().to_string();
    if let Some(span) = error.span() {
        let before = text.get(..span.start).unwrap_or(text);
        message = format!("line {}: {message}", before.matches('\n').count() + 1);
    }
    if let Some(name) = nearest(error.message()) {
        message.push_str(&format!(" (did you mean `{name}`?)"));
    }
    message
}

/// Of serde's "unknown field `a`, expected one of `b`, `c`": the one nearest to `a`, if it is near.
fn nearest(message: &str) -> Option<&str> {
    if !message.starts_with("unknown ") {
        return None;
    }
    let mut names = message.split('`').skip(1).step_by(2);
    let unknown: Vec<char> = names.next()?.chars().take(64).collect();
    let candidates = names.map(|name| (edit_distance(&unknown, &name.chars().collect::<Vec<_>>()), name));
    let (distance, name) = candidates.min()?;
    (distance <= name.len().div_ceil(2)).then_some(name)
}

/// Levenshtein's distance.
fn edit_distance(left: &[char], right: &[char]) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, a) in left.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, b) in right.iter().enumerate() {
            let replaced = diagonal + usize::from(a != b);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[right.len()]
}

/// A committee's form in TOML.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Committee", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum CommitteeForm {
    #[serde(rename = "steward")]
    SoleVoter { key: PeerKey },
    Named {
        keys: Vec<PeerKey>,
        #[serde(with = "QuorumForm")]
        quorum: QuorumRule,
    },
    Elected {
        #[serde(rename = "founder")]
        creator: PeerKey,
    },
}

/// A quorum rule's form in TOML.
#[derive(Serialize, Deserialize)]
#[serde(remote = "QuorumRule", rename_all = "kebab-case")]
pub(super) enum QuorumForm {
    TwoThirds,
    Majority,
}

/// Spans with a unit.
pub mod span {
    use super::*;
    use serde::{Deserializer, Serializer, de::Error as _};

    /// Units from the largest, with their microseconds.
    const UNITS: [(&str, u64); 5] =
        [("h", 3_600_000_000), ("min", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];

    /// Writes a span in its largest whole unit.
    pub(crate) fn serialize<S: Serializer>(span: &Span, serializer: S) -> Result<S::Ok, S::Error> {
        let whole = UNITS.iter().find(|(_, micros)| span.0 != 0 && span.0.is_multiple_of(*micros));
        let (unit, micros) = whole.unwrap_or(&("s", 1_000_000));
        serializer.collect_str(&format_args!("{}{unit}", span.0 / micros))
    }

    /// Reads a number with its unit.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Span, D::Error> {
        let text = String::deserialize(deserializer)?;
        crate::basics::quantity::span(&text).map_err(D::Error::custom)
    }
}

/// Extensions as tables with a `value` and, optionally, the version that it `needs`.
pub(super) mod extensions {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

    use super::super::fields::Extensions;
    use crate::basics::wire::extensions::{self, Extensible};

    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Entry {
        needs: Option<String>,
        value: toml::Value,
    }

    type Entries = BTreeMap<String, Entry>;

    /// Looks for unknown extensions before the other fields are read, since those may depend on them.
    #[inline]
    pub(super) fn check_known(text: &str) -> Result<(), String> {
        #[derive(Deserialize)]
        struct Outline {
            extensions: Entries,
        }
        let entries = toml::from_str(text).map(|outline: Outline| outline.extensions).unwrap_or_default();
        check_entries(&entries)
    }

    fn check_entries(entries: &Entries) -> Result<(), String> {
        let mut versions = Vec::new();
        for (name, Entry { needs, .. }) in entries {
            if let Some(needs) = needs {
                versions.push((name.as_str(), needs.parse()?));
            }
        }
        extensions::check_known::<Extensions>(versions.into_iter())
    }

    pub(in super::super) fn are_unused(extensions: &Extensions) -> bool {
        *extensions == Extensions::default()
    }

    pub(in super::super) fn serialize<S: Serializer>(
        extensions: &Extensions,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        // Going through text keeps the shortest digits of an f32.
        let text = toml::to_string(extensions).map_err(ser::Error::custom)?;
        let mut values: toml::Table = toml::from_str(&text).map_err(ser::Error::custom)?;
        let mut extensions = extensions.clone();
        let used = extensions.fields().into_iter().filter(|field| field.value.write().is_some());
        serializer.collect_map(used.filter_map(|field| {
            Some((
                field.name,
                Entry { needs: Some(field.since.to_string()), value: values.remove(field.name)? },
            ))
        }))
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Extensions, D::Error> {
        let entries = Entries::deserialize(deserializer)?;
        check_entries(&entries).map_err(de::Error::custom)?;
        let values: toml::Table = entries.into_iter().map(|(name, entry)| (name, entry.value)).collect();
        values.try_into().map_err(|error| de::Error::custom(error.message()))
    }
}

/// The seed as hex digits.
pub(super) mod seed {
    use crate::basics::identity::Hash;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(in super::super) fn serialize<S: Serializer>(
        seed: &[u8; 32],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        Hash(*seed).serialize(serializer)
    }

    pub(in super::super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<[u8; 32], D::Error> {
        Ok(Hash::deserialize(deserializer)?.0)
    }
}

// The general defaults.

pub(super) fn rules() -> u32 {
    super::RULES
}

pub(super) fn init_scale() -> f32 {
    0.02
}

pub(super) fn heartbeat() -> Span {
    Span::seconds(60)
}

pub(super) fn max_lag() -> u32 {
    4
}

pub(super) fn max_contributors() -> u16 {
    64
}

pub(super) fn snapshot_every() -> u32 {
    16
}

pub(super) fn slowest_link() -> u64 {
    Manifest::USUAL_SLOWEST_LINK
}

pub(super) fn five_percent() -> f32 {
    0.05
}

pub(super) fn weight_decay() -> f32 {
    0.1
}

pub(super) fn gradient_clip() -> f32 {
    1.0
}
