//! The names and shapes of an external model's tensors, which its manifest names as the companion file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::store::plain;

/// The size limit of the file.
const MAX_BYTES: u64 = 64 << 20;

/// What a model consists of.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TensorTable {
    /// The trained tensors, in the order of the flat parameters.
    pub tensors: Vec<NamedTensor>,
    /// The running statistics, which follow them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub statistics: Vec<NamedTensor>,
    /// A fingerprint of each frozen tensor, by name. Trainers compute and compare them.
    pub frozen: BTreeMap<String, String>,
    /// The same for the buffers that are not exchanged.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub constants: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedTensor {
    pub name: String,
    pub shape: Vec<usize>,
}

impl NamedTensor {
    /// The number of values, saturating.
    pub(crate) fn len(&self) -> usize {
        self.shape.iter().fold(1, |product, extent| product.saturating_mul(*extent))
    }
}

impl TensorTable {
    /// Everything that is exchanged, in the order of the flat parameters.
    pub(crate) fn all(&self) -> impl Iterator<Item = &NamedTensor> {
        self.tensors.iter().chain(&self.statistics)
    }

    /// Reads the table of a model with this many `parameters`.
    pub(crate) fn read(path: &Path, parameters: u64) -> Result<TensorTable, String> {
        let bytes =
            plain::read(path, MAX_BYTES).map_err(|error| format!("cannot read the tensor table: {error}"))?;
        TensorTable::parse(&bytes, parameters)
            .map_err(|reason| format!("the session's tensor table is invalid: {reason}"))
    }

    fn parse(bytes: &[u8], parameters: u64) -> Result<TensorTable, String> {
        let table: TensorTable = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let names: BTreeSet<&String> = table.all().map(|tensor| &tensor.name).collect();
        if !table.tensors.is_sorted_by(|a, b| a.name < b.name) || names.len() < table.all().count() {
            return Err("its names are not ascending".into());
        }
        match table.all().fold(0, |sum: u64, tensor| sum.saturating_add(tensor.len() as u64)) {
            found if found == parameters => Ok(table),
            found => Err(format!("it has {found} parameters, but the manifest has {parameters}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_must_cover_the_parameters_exactly_once() {
        let parse = |tensors: &str| {
            TensorTable::parse(format!(r#"{{"frozen":{{}},"tensors":[{tensors}]}}"#).as_bytes(), 7)
        };
        assert!(parse(r#"{"name":"a","shape":[2,3]},{"name":"b","shape":[]}"#).is_ok());
        assert!(
            parse(r#"{"name":"a","shape":[2,3]},{"name":"a","shape":[1]}"#)
                .unwrap_err()
                .contains("ascending")
        );
        assert!(parse(r#"{"name":"a","shape":[2,3]}"#).unwrap_err().contains("6 parameters"));
        assert!(parse(r#"{"name":"a","shape":[4294967296,4294967296,7]}"#).is_err());
    }
}
