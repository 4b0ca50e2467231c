//! A tagged list of extensions, through which the manifest and the control page gain fields.
//!
//! Each entry has a name, the first version of the program that knows it, and a value. A field with its default value has
//! no entry, so a new field changes no existing encoding. An unknown entry is never skipped, because peers that ignored it
//! would compute another state.

use std::fmt;
use std::str::FromStr;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::WireError;

const MAX_NAME_BYTES: usize = 32;

/// A version of the program: major, minor and patch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub(crate) struct Version(pub u16, pub u16, pub u16);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Version, String> {
        let mut numbers = text.split('.').map(|number| number.parse().ok());
        match [(); 4].map(|()| numbers.next()) {
            [Some(Some(major)), Some(Some(minor)), Some(Some(patch)), None] => {
                Ok(Version(major, minor, patch))
            }
            _ => Err(format!("{text:?} is not a version such as \"0.1.0\"")),
        }
    }
}

/// A value that is encoded as a list of extensions.
pub(crate) trait Extensible: Default {
    /// All fields that this release knows. Released names and versions never change.
    fn fields(&mut self) -> Vec<Field<'_>>;
}

/// A field that is encoded as an entry of the list.
pub(crate) struct Field<'a> {
    pub name: &'static str,
    /// The first version of the program that knows it.
    pub since: Version,
    pub value: &'a mut dyn Value,
}

/// The value of a field.
pub(crate) trait Value {
    /// Its encoding, unless it is the default.
    fn write(&self) -> Option<Vec<u8>>;

    fn read(&mut self, bytes: &[u8]) -> Result<(), WireError>;
}

impl<T: Encode + Decode<()> + Default + PartialEq> Value for T {
    fn write(&self) -> Option<Vec<u8>> {
        (*self != T::default()).then(|| super::encode(self))
    }

    fn read(&mut self, bytes: &[u8]) -> Result<(), WireError> {
        super::decode_large("extension", bytes, super::HARD_LIMIT).map(|value| *self = value)
    }
}

#[derive(Encode, Decode)]
struct Entry {
    name: String,
    needs: Version,
    value: Vec<u8>,
}

/// Encodes the fields that differ from their defaults, ascending by name.
pub(crate) fn encode<E: Encoder>(mut value: impl Extensible, encoder: &mut E) -> Result<(), EncodeError> {
    let entry = |Field { name, since, value }: Field| {
        Some(Entry { name: name.into(), needs: since, value: value.write()? })
    };
    let mut entries: Vec<Entry> = value.fields().into_iter().filter_map(entry).collect();
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    entries.encode(encoder)
}

/// Decodes a list. [`super::decode`] refuses entries that are repeated, out of order or defaults, as not canonical.
pub(crate) fn decode<T: Extensible, D: Decoder>(decoder: &mut D) -> Result<T, DecodeError> {
    let entries = Vec::<Entry>::decode(decoder)?;
    if entries.iter().any(|entry| entry.name.len() > MAX_NAME_BYTES) {
        return Err(DecodeError::Other("the name of an extension is too long"));
    }
    check_known::<T>(entries.iter().map(|entry| (entry.name.as_str(), entry.needs)))
        .map_err(DecodeError::OtherString)?;
    let mut value = T::default();
    for field in value.fields() {
        if let Some(entry) = entries.iter().find(|entry| entry.name == field.name) {
            field
                .value
                .read(&entry.value)
                .map_err(|_| DecodeError::Other("an extension has an invalid value"))?;
        }
    }
    Ok(value)
}

/// Checks that this release knows all entries. The error names the version that suffices for all of them.
pub(crate) fn check_known<'a, T: Extensible>(
    entries: impl Iterator<Item = (&'a str, Version)>,
) -> Result<(), String> {
    let mut known = T::default();
    let known = known.fields();
    let unknown = entries
        .filter(|(name, needs)| !known.iter().any(|field| field.name == *name && field.since >= *needs));
    match unknown.max_by_key(|(_, needs)| *needs) {
        None => Ok(()),
        Some((name, needs)) => Err(format!(
            "it needs Driftless {needs} or later for the extension {name:?}, which this release ({}) does not know: \
             update Driftless",
            env!("CARGO_PKG_VERSION")
        )),
    }
}

/// Asserts that the fields have distinct, short names, and that none claims a version after this release.
#[cfg(test)]
pub(crate) fn assert_well_declared<T: Extensible>() {
    let release: Version = env!("CARGO_PKG_VERSION").split('-').next().unwrap().parse().unwrap();
    let mut names = std::collections::BTreeSet::new();
    for Field { name, since, .. } in T::default().fields() {
        assert!(names.insert(name) && name.len() <= MAX_NAME_BYTES, "{name}");
        assert!(since <= release, "raise the workspace's version to {since} for {name}");
    }
}
