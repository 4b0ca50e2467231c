//! Exports LoRA adapters in PEFT's folder format.

use super::error::{HuggingFaceError, io_error};
use super::export::ExportOptions;
use super::file::put;
use super::weights::write_file;
use super::{MappedModel, TOKENIZER, export::put_tokenizer, fused};
use crate::model::{Adapters, Family, Tensor, TrainedShape};
use serde_json::{Value, json};
use std::fs;
use std::ops::Range;
use std::path::Path;

pub(super) const CONFIG: &str = "adapter_config.json";
pub(super) const WEIGHTS: &str = "adapter_model.safetensors";
/// PEFT's prefix before the model's tensor names.
pub(super) const PREFIX: &str = "base_model.model.";

/// Whether this is the name of a file in a PEFT folder.
pub(super) fn is_one(name: &str) -> bool {
    name == CONFIG || name == WEIGHTS
}

/// Writes a model's LoRA adapters and trained token rows. `base` is the base model's name on a hub, or its folder. PEFT stores
/// the rows whole, so it needs the `frozen` model if there are any.
///
/// # Errors
/// Fails if the model has no adapters, the number of parameters is wrong, or a file cannot be written.
pub fn export_adapters(
    directory: &Path,
    trained: &TrainedShape,
    parameters: &[f32],
    frozen: Option<&MappedModel>,
    base: &str,
    options: &ExportOptions<'_>,
) -> Result<(), HuggingFaceError> {
    let shape = trained.shape();
    let language = shape.language().and_then(|language| Some((language, language.adapters?)));
    let (language, adapters) = language.ok_or(HuggingFaceError::NoAdapters)?;
    let expected = trained.parameter_count();
    if parameters.len() != expected {
        return Err(HuggingFaceError::ParameterCount { expected, got: parameters.len() });
    }
    let is_gpt = matches!(language.family, Family::Gpt(_));
    let mut config = json!({
        "peft_type": "LORA",
        "task_type": "CAUSAL_LM",
        "base_model_name_or_path": base,
        "r": adapters.rank,
        "lora_alpha": adapters.alpha,
        "lora_dropout": 0.0,
        "target_modules": language.family.matrix_names(),
        "fan_in_fan_out": is_gpt,
        "bias": "none",
        "modules_to_save": null,
        "inference_mode": true,
    });
    let mut weights = Weights::default();
    if options.companions.has_model_type(fused::MODEL_TYPE) {
        weights.add_fused(&shape.tensors(), parameters, adapters, &mut config);
    } else {
        for tensor in shape.tensors() {
            weights.push(&tensor.name, [tensor.shape[0], tensor.shape[1]], &parameters[tensor.range()]);
        }
    }
    if let Some(layout) = trained.token_layout() {
        let expected = language.family.parameter_count();
        let frozen = frozen.ok_or(HuggingFaceError::ParameterCount { expected, got: 0 })?;
        let merged = |range| frozen.merged(range, trained, parameters);
        config["trainable_token_indices"] =
            weights.add_rows(&language.family, &layout.ids().collect::<Vec<_>>(), merged);
    }
    fs::create_dir_all(directory).map_err(|error| io_error(directory, error))?;
    put_tokenizer(&directory.join(TOKENIZER), options.tokenizer)?;
    options.companions.write(directory)?;
    put(&directory.join(CONFIG), |path| fs::write(path, format!("{config:#}\n")))?;
    put(&directory.join(WEIGHTS), |path| {
        write_file(path, &weights.tensors, &|range| weights.values[range].into(), options.precision, PREFIX)
    })
}

/// The tensors of an adapter's file.
#[derive(Default)]
struct Weights {
    tensors: Vec<Tensor>,
    values: Vec<f32>,
}

impl Weights {
    fn push(&mut self, name: &str, shape: [usize; 2], values: &[f32]) {
        self.tensors.push(Tensor { name: name.into(), shape: shape.into(), offset: self.values.len() });
        self.values.extend_from_slice(values);
    }

    /// Adds the rows of `tokens`, and returns the value of `trainable_token_indices`.
    fn add_rows(
        &mut self,
        family: &Family,
        tokens: &[usize],
        merged: impl Fn(Range<usize>) -> Vec<f32>,
    ) -> Value {
        let ([embedding, head], width) = (family.token_tables(), family.width());
        let is_tied = embedding == head;
        let name = if matches!(family, Family::Gpt(_)) { "wte" } else { "model.embed_tokens" };
        for (module, table) in [(name, embedding)].into_iter().chain((!is_tied).then_some(("lm_head", head)))
        {
            let firsts = tokens.iter().map(|token| table.start + token * width);
            let rows = firsts.flat_map(|first| merged(first..first + width));
            let name = format!("{module}.token_adapter.trainable_tokens_delta");
            self.push(&name, [tokens.len(), width], &rows.collect::<Vec<_>>());
        }
        if is_tied { json!(tokens) } else { json!({ "embed_tokens": tokens, "lm_head": tokens }) }
    }

    /// Adds the adapters for a model with fused matrices. The adapters of a matrix's n parts are equivalent to one of n
    /// times the rank, whose A stacks theirs and whose B is block-diagonal.
    fn add_fused(&mut self, tensors: &[Tensor], parameters: &[f32], adapters: Adapters, config: &mut Value) {
        let name_of = |tensor: &Tensor| fused::name_of(&tensor.name).unwrap_or_else(|| tensor.name.clone());
        for parts in tensors.as_chunks::<2>().0.chunk_by(|[one, _], [next, _]| name_of(one) == name_of(next))
        {
            let rank = parts.len() * adapters.rank;
            let (mut stacked, mut diagonal) = (Vec::new(), Vec::new());
            for (index, [a, b]) in parts.iter().enumerate() {
                stacked.extend_from_slice(&parameters[a.range()]);
                for row in parameters[b.range()].chunks_exact(adapters.rank) {
                    let start = diagonal.len();
                    diagonal.resize(start + rank, 0.0);
                    diagonal[start + index * adapters.rank..][..adapters.rank].copy_from_slice(row);
                }
            }
            let [a, b] = &parts[0];
            self.push(&name_of(a), [rank, a.shape[1]], &stacked);
            self.push(&name_of(b), [diagonal.len() / rank, rank], &diagonal);
        }
        config["target_modules"] = json!(["down_proj", "gate_up_proj", "o_proj", "qkv_proj"]);
        for (name, parts) in fused::MATRICES {
            config["rank_pattern"][name] = (parts.len() * adapters.rank).into();
            config["alpha_pattern"][name] = (parts.len() * adapters.alpha).into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::tuning_tests::{base, engine, models, with_rows};
    use crate::huggingface::{export, export_merged, save_weights};
    use crate::model::LanguageShape;
    use safetensors::SafeTensors;

    fn mapped(folder: &Path, model: LanguageShape, frozen: &[f32]) -> MappedModel {
        save_weights(&folder.join("base"), &model.into(), frozen).unwrap();
        MappedModel::of_file(&folder.join("base"), &model.into()).unwrap()
    }

    #[test]
    fn merging_tensor_by_tensor_writes_the_same_model_as_merging_at_once() {
        for model in models() {
            let (trained, folder) = (with_rows(model), tempfile::tempdir().unwrap());
            let (frozen, parameters) = (base(&trained), engine(&trained, 1).parameters().to_vec());
            let [streamed, whole] = ["streamed", "whole"].map(|name| folder.path().join(name));
            let (mapped, options) = (mapped(folder.path(), model, &frozen), ExportOptions::default());
            export_merged(&streamed, &trained, &parameters, &mapped, &options).unwrap();
            export(&whole, &model.into(), &trained.merged(frozen, &parameters), &options).unwrap();
            for name in ["config.json", "model.safetensors"] {
                assert!(
                    fs::read(streamed.join(name)).unwrap() == fs::read(whole.join(name)).unwrap(),
                    "{name}"
                );
            }
        }
    }

    /// PEFT replaces the rows by these tensors, despite their name.
    #[test]
    fn trained_token_rows_are_written_whole_under_the_names_of_peft() {
        let tokens = json!([1, 2, 65, 66]);
        let untied = json!({ "embed_tokens": tokens, "lm_head": tokens });
        let expected = [(&["transformer.wte"][..], tokens), (&["model.embed_tokens", "lm_head"], untied)];
        for (model, (modules, indices)) in models().into_iter().zip(expected) {
            let (trained, folder) = (with_rows(model), tempfile::tempdir().unwrap());
            let (frozen, parameters) = (base(&trained), engine(&trained, 1).parameters().to_vec());
            let mapped = mapped(folder.path(), model, &frozen);
            export_adapters(
                folder.path(),
                &trained,
                &parameters,
                Some(&mapped),
                "a/b",
                &ExportOptions::default(),
            )
            .unwrap();
            let [config, weights] = [CONFIG, WEIGHTS].map(|name| fs::read(folder.path().join(name)).unwrap());
            assert_eq!(serde_json::from_slice::<Value>(&config).unwrap()["trainable_token_indices"], indices);
            let (weights, layout) =
                (SafeTensors::deserialize(&weights).unwrap(), trained.token_layout().unwrap());
            assert_eq!(weights.len(), trained.tensors().len());
            for ((module, table), rows) in
                modules.iter().zip(model.family.token_tables()).zip([layout.embedding, layout.head])
            {
                let tensor = weights
                    .tensor(&format!("{PREFIX}{module}.token_adapter.trainable_tokens_delta"))
                    .unwrap();
                let first_of_65 = frozen[table.start + 65 * 32] + parameters[rows.start + 2 * 32];
                assert_eq!(
                    (tensor.shape(), &tensor.data()[4 * 2 * 32..][..4]),
                    (&[4, 32][..], &first_of_65.to_le_bytes()[..])
                );
            }
        }
    }

    #[test]
    fn fused_adapters_are_stacked_and_block_diagonal() {
        let tensor = |name: &str, shape: [usize; 2], offset| Tensor {
            name: format!("mlp.{name}.weight"),
            shape: shape.into(),
            offset,
        };
        let tensors = [
            tensor("gate_proj.lora_A", [1, 2], 0),
            tensor("gate_proj.lora_B", [2, 1], 2),
            tensor("up_proj.lora_A", [1, 2], 4),
            tensor("up_proj.lora_B", [2, 1], 6),
        ];
        let (mut weights, mut config) = (Weights::default(), json!({}));
        weights.add_fused(
            &tensors,
            &[1., 2., 3., 4., 5., 6., 7., 8.],
            Adapters { rank: 1, alpha: 2 },
            &mut config,
        );
        assert_eq!(
            weights.tensors,
            [tensor("gate_up_proj.lora_A", [2, 2], 0), tensor("gate_up_proj.lora_B", [4, 2], 4)]
        );
        assert_eq!(weights.values, [1., 2., 5., 6., 3., 0., 4., 0., 0., 7., 0., 8.]);
        assert_eq!(
            [&config["rank_pattern"]["gate_up_proj"], &config["alpha_pattern"]["gate_up_proj"]],
            [2, 4]
        );
    }
}
