//! Imports LoRA adapters from PEFT's folder format.

use super::encoding::widen;
use super::error::{HuggingFaceError, read_json};
use super::peft::{CONFIG, PREFIX, WEIGHTS};
use super::weights::WeightFiles;
use super::{CONFIG_BYTES, MappedModel, fused, names_of};
use crate::model::{Tensor, TrainedShape};
use safetensors::tensor::Dtype;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Settings that change what an adapter computes, unless they are empty, false or `none`.
const UNSUPPORTED: [&str; 8] = [
    "use_dora",
    "modules_to_save",
    "bias",
    "lora_bias",
    "layer_replication",
    "target_parameters",
    "use_qalora",
    "alora_invocation_tokens",
];
const MERGE: &str = "plain LoRA; merge this adapter into its model with PEFT, and start from the result";
const ROWS: &str = ".token_adapter.trainable_tokens_delta";

/// An adapter that PEFT or [`export_adapters`](super::export_adapters) wrote.
#[derive(Clone, Debug)]
pub struct PeftAdapter {
    folder: PathBuf,
    config: Value,
    /// By their names without PEFT's prefix.
    matrices: BTreeMap<String, Matrix>,
}

#[derive(Clone, Debug)]
struct Matrix {
    shape: Vec<usize>,
    values: Vec<f32>,
}

impl PeftAdapter {
    /// Whether a folder has an adapter's settings.
    #[must_use]
    pub fn is_in(folder: &Path) -> bool {
        folder.join(CONFIG).is_file()
    }

    /// Reads `adapter_config.json` and `adapter_model.safetensors`.
    ///
    /// # Errors
    /// Fails if a file is missing or malformed, a value is not finite, or the adapter is not plain LoRA.
    pub fn read(folder: &Path) -> Result<PeftAdapter, HuggingFaceError> {
        let config = read_json(&folder.join(CONFIG), CONFIG_BYTES)?;
        let mut adapter = PeftAdapter { folder: folder.into(), config, matrices: BTreeMap::new() };
        let is_set = |field: &&str| match &adapter.config[*field] {
            Value::Null | Value::Bool(false) => false,
            Value::Array(values) => !values.is_empty(),
            value => value != "none",
        };
        let other_type = (adapter.config["peft_type"] != "LORA").then_some("peft_type");
        // These methods subtract from the base model what they start with.
        let start = adapter.config["init_lora_weights"].as_str().unwrap_or_default();
        let changes_base =
            ["pissa", "olora", "loftq", "corda"].iter().any(|method| start.starts_with(method));
        let other_base = changes_base.then_some("init_lora_weights");
        if let Some(field) = other_type.or(other_base).or(UNSUPPORTED.into_iter().find(is_set)) {
            return Err(adapter.unsupported(field));
        }
        let files = WeightFiles::of_file(&folder.join(WEIGHTS))?;
        for (name, view) in files.parse()?.all() {
            let (path, shape) = (files.path.clone(), view.shape().to_vec());
            if !matches!(view.dtype(), Dtype::F32 | Dtype::F16 | Dtype::BF16) {
                return Err(HuggingFaceError::TensorType {
                    path,
                    name,
                    found: format!("{:?}", view.dtype()),
                });
            }
            let mut values = vec![0.0; shape.iter().product()];
            widen(view.dtype(), view.data(), &mut values);
            if !values.iter().all(|value| value.is_finite()) {
                return Err(HuggingFaceError::NonFinite { path, name });
            }
            adapter.matrices.insert(name.trim_start_matches(PREFIX).into(), Matrix { shape, values });
        }
        Ok(adapter)
    }

    /// The base model's name on the Hub, or its folder where the adapter was trained.
    #[must_use]
    pub fn base(&self) -> Option<&str> {
        self.config["base_model_name_or_path"].as_str().filter(|name| !name.is_empty())
    }

    /// The base model's revision on the Hub.
    #[must_use]
    pub fn revision(&self) -> Option<&str> {
        self.config["revision"].as_str()
    }

    /// The largest rank of its matrices.
    #[must_use]
    pub fn rank(&self) -> usize {
        let downs = self.matrices.iter().filter(|(name, _)| name.ends_with(".lora_A.weight"));
        downs.filter_map(|(_, matrix)| matrix.shape.first().copied()).max().unwrap_or(1)
    }

    /// The tokens that it has trained rows for.
    #[must_use]
    pub fn tokens(&self) -> BTreeSet<u32> {
        let modules = self.matrices.keys().filter_map(|name| name.strip_suffix(ROWS));
        modules.flat_map(|module| self.tokens_of(module)).collect()
    }

    /// Overwrites a new model's `parameters`, so that with `frozen` it computes what the adapter does. Ranks and matrices that the
    /// adapter lacks keep their initial values, which add nothing.
    ///
    /// # Errors
    /// Fails if the adapter has a tensor that `trained` has no place for, or one of another shape.
    pub fn write_into(
        &self,
        parameters: &mut [f32],
        trained: &TrainedShape,
        frozen: &MappedModel,
    ) -> Result<(), HuggingFaceError> {
        let language = trained.shape().language();
        let (language, own) = language
            .and_then(|language| Some((language, language.adapters?)))
            .ok_or(HuggingFaceError::NoAdapters)?;
        let (tensors, mut used) = (trained.shape().tensors(), BTreeSet::new());
        // A fused matrix's parts share its A, and take their rows of its B in order.
        let name_of = |tensor: &Tensor| {
            let name = fused::name_of(&tensor.name).and_then(|name| self.name_of(&name));
            name.or_else(|| self.name_of(&tensor.name))
        };
        for parts in tensors.as_chunks::<2>().0.chunk_by(|[one, _], [next, _]| name_of(one) == name_of(next))
        {
            let [first_a, first_b] = &parts[0];
            let Some((name_a, name_b)) = name_of(first_a).zip(name_of(first_b)) else { continue };
            let rank = self.matrices[name_a].shape.first().map_or(1, |rank| (*rank).clamp(1, own.rank));
            let down = self.values(name_a, [rank, first_a.shape[1]])?;
            let up = self.values(name_b, [parts.iter().map(|[_, b]| b.shape[0]).sum(), rank])?;
            let scale = self.scale(name_a.trim_end_matches(".lora_A.weight"), rank)?;
            let factor = (scale * own.rank as f64 / own.alpha as f64) as f32;
            let mut rows = up.chunks_exact(rank);
            for [a, b] in parts {
                parameters[a.range()][..down.len()].copy_from_slice(down);
                for (into, row) in parameters[b.range()].chunks_exact_mut(own.rank).zip(&mut rows) {
                    into.iter_mut().zip(row).for_each(|(into, value)| *into = value * factor);
                }
            }
            used.extend([name_a, name_b]);
        }
        let (width, tables) = (language.family.width(), language.family.token_tables());
        for name in self.matrices.keys().filter(|name| name.ends_with(ROWS)) {
            let Some(layout) = trained.token_layout() else { break };
            let tokens = self.tokens_of(name.trim_end_matches(ROWS));
            let rows = self.values(name, [tokens.len(), width])?.chunks_exact(width);
            let is_head = name.starts_with("lm_head.");
            let (table, own) =
                if is_head { (&tables[1], &layout.head) } else { (&tables[0], &layout.embedding) };
            for (token, row) in tokens.into_iter().map(|token| token as usize).zip(rows) {
                let index =
                    layout.row_of(token).ok_or_else(|| self.unsupported("trainable_token_indices"))?;
                let into = &mut parameters[own.start + index * width..][..width];
                frozen.read(table.start + token * width, into);
                into.iter_mut().zip(row).for_each(|(into, value)| *into = value - *into);
            }
            used.insert(name);
        }
        match self.matrices.keys().find(|name| !used.contains(name.as_str())) {
            None => Ok(()),
            Some(name) => Err(HuggingFaceError::Unsupported {
                path: self.folder.join(WEIGHTS),
                field: "a tensor",
                found: format!("{name:?}, which is not an adapter of a matrix in this model's blocks"),
                supported: MERGE.into(),
            }),
        }
    }

    /// The name under which it has one of our tensors.
    fn name_of(&self, tensor: &str) -> Option<&str> {
        names_of(tensor).iter().find_map(|name| Some(self.matrices.get_key_value(name)?.0.as_str()))
    }

    fn values(&self, name: &str, expected: [usize; 2]) -> Result<&[f32], HuggingFaceError> {
        match &self.matrices[name] {
            Matrix { shape, values } if *shape == expected => Ok(values),
            Matrix { shape, .. } => Err(HuggingFaceError::TensorShape {
                path: self.folder.join(WEIGHTS),
                name: name.into(),
                expected: expected.into(),
                found: shape.clone(),
            }),
        }
    }

    /// The factor of a module's B·A.
    fn scale(&self, module: &str, rank: usize) -> Result<f64, HuggingFaceError> {
        let (mut alpha, mut field) = (&self.config["lora_alpha"], "lora_alpha");
        // PEFT takes the keys as regular expressions for the end of a name, and lets the first match decide.
        for (key, value) in self.config["alpha_pattern"].as_object().into_iter().flatten() {
            let is_plain = key.chars().all(|sign| sign.is_ascii_alphanumeric() || "._".contains(sign));
            if !is_plain || (is_module(module, key) && field != "lora_alpha" && value != alpha) {
                return Err(self.unsupported("alpha_pattern"));
            } else if is_module(module, key) {
                (alpha, field) = (value, "alpha_pattern");
            }
        }
        let alpha = alpha.as_f64().ok_or_else(|| self.unsupported(field))?;
        Ok(alpha / if self.config["use_rslora"] == true { (rank as f64).sqrt() } else { rank as f64 })
    }

    /// The tokens of a module's trained rows, in their order.
    fn tokens_of(&self, module: &str) -> Vec<u32> {
        let all = &self.config["trainable_token_indices"];
        let own = all.as_object().into_iter().flatten().find(|(key, _)| is_module(module, key));
        let tokens = own.map_or(all, |(_, tokens)| tokens).as_array().into_iter().flatten();
        tokens.filter_map(|token| token.as_u64()?.try_into().ok()).collect()
    }

    fn unsupported(&self, field: &'static str) -> HuggingFaceError {
        let found = self.config[field].to_string();
        HuggingFaceError::Unsupported {
            path: self.folder.join(CONFIG),
            field,
            found,
            supported: MERGE.into(),
        }
    }
}

/// Whether `key` is the end of a module's name.
fn is_module(module: &str, key: &str) -> bool {
    module.strip_suffix(key).is_some_and(|before| before.is_empty() || before.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::tuning_tests::{base, engine, models, with_rows};
    use crate::huggingface::{ExportOptions, export_adapters, save_weights};
    use crate::model::{Adapters, LanguageShape};

    /// The Python package's tests compare an adapter that PEFT wrote.
    #[test]
    fn an_exported_adapter_gives_the_same_merged_model_at_a_higher_rank() {
        for model in models() {
            let (trained, folder) = (with_rows(model), tempfile::tempdir().unwrap());
            let (frozen, parameters) = (base(&trained), engine(&trained, 1).parameters().to_vec());
            let (path, whole) =
                (folder.path().join("base"), LanguageShape { adapters: None, ..model }.into());
            save_weights(&path, &whole, &frozen).unwrap();
            let (mapped, options) = (MappedModel::of_file(&path, &whole).unwrap(), ExportOptions::default());
            export_adapters(folder.path(), &trained, &parameters, Some(&mapped), "a/b", &options).unwrap();
            let adapter = PeftAdapter::read(folder.path()).unwrap();
            assert_eq!((adapter.base(), adapter.tokens()), (Some("a/b"), [1, 2, 65, 66].into()));
            let adapters = Some(Adapters { rank: adapter.rank() + 3, alpha: 5 });
            let wider = with_rows(LanguageShape { adapters, ..model });
            let mut imported = crate::rng::initialise(*wider.shape(), 7);
            imported.resize(wider.parameter_count(), 0.0);
            adapter.write_into(&mut imported, &wider, &mapped).unwrap();
            let (found, expected) =
                (wider.merged(frozen.clone(), &imported), trained.merged(frozen, &parameters));
            assert!(found.iter().zip(&expected).all(|(found, expected)| (found - expected).abs() < 1e-5));
            let without_rows = TrainedShape::from(*wider.shape());
            let refused = adapter.write_into(&mut imported, &without_rows, &mapped).unwrap_err();
            assert!(refused.to_string().contains("trainable_tokens_delta"), "{refused}");
        }
    }
}
