//! The names and shapes of an external model's tensors, which its manifest names as the companion file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a model consists of.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TensorTable {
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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamedTensor {
    pub name: String,
    pub shape: Vec<usize>,
}

impl NamedTensor {
    /// The number of values, saturating.
    pub fn values(&self) -> usize {
        self.shape.iter().fold(1, |product, extent| product.saturating_mul(*extent))
    }
}

impl TensorTable {
    /// Everything that is exchanged, in the order of the flat parameters.
    pub fn all(&self) -> impl Iterator<Item = &NamedTensor> {
        self.tensors.iter().chain(&self.statistics)
    }

    /// Parses the table of a model with this many `parameters`.
    pub fn parse(bytes: &[u8], parameters: u64) -> Result<TensorTable, String> {
        let table: TensorTable = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        let names: BTreeSet<&String> = table.all().map(|tensor| &tensor.name).collect();
        if !table.tensors.is_sorted_by(|a, b| a.name < b.name) || names.len() < table.all().count() {
            return Err("its names are not ascending".into());
        }
        match table.all().fold(0, |sum: u64, tensor| sum.saturating_add(tensor.values() as u64)) {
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
