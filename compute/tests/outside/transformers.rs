//! Compares losses with those of `transformers`. `data/transformers/make.py` generated the models and the expected
//! values.

use driftless_compute::{Batch, CpuEngine, EngineOptions, Family, Optimizer, RopeScaling, huggingface};
use std::fs;
use std::path::{Path, PathBuf};

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/transformers").join(name)
}

/// The mean loss of two windows of 8 tokens.
fn loss(folder: &Path) -> f64 {
    loss_of_windows(folder, 8)
}

fn loss_of_windows(folder: &Path, length: u32) -> f64 {
    let imported = huggingface::import(folder).unwrap().with_context(length as usize).unwrap();
    let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
    let mut engine = CpuEngine::new(imported.shape, options).unwrap();
    engine.write(0..imported.parameters.len(), &imported.parameters);
    let tokens: Vec<u32> =
        (0..=length).map(|i| (i * i + 3 * i) % 16).chain((0..=length).map(|i| (5 * i + 2) % 16)).collect();
    engine.loss(Batch::Tokens(&tokens)).unwrap()
}

#[test]
fn losses_are_those_of_transformers() {
    for (name, expected) in [
        ("gpt2", 3.235_211),
        ("llama", 4.161_150),
        ("llama3", 3.217_077),
        ("mistral", 4.014_183),
        ("phi3", 4.791_355),
        ("qwen2", 3.602_279),
        ("qwen3", 3.571_930),
        ("smollm3", 3.877_414),
    ] {
        let found = loss(&folder(name));
        assert!((found - expected).abs() < 1e-5, "{name}: {found} instead of {expected}");
        // The same loss after exporting and importing again.
        let imported = huggingface::import(&folder(name)).unwrap();
        let written = tempfile::tempdir().unwrap();
        huggingface::export(written.path(), &imported.shape, &imported.parameters, &Default::default())
            .unwrap();
        assert_eq!(loss(written.path()), found);
        assert_eq!(huggingface::import(written.path()).unwrap().shape, imported.shape);
    }
}

/// The original context of these models is 16.
#[test]
fn position_encodings_have_the_losses_of_transformers_within_the_original_context_and_beyond() {
    for (name, losses) in [
        ("partial", [3.684_602, 3.744_989]),
        ("longrope", [3.826_732, 3.985_535]),
        ("yarn", [3.642_196, 4.019_58]),
    ] {
        let (imported, written) = (huggingface::import(&folder(name)).unwrap(), tempfile::tempdir().unwrap());
        huggingface::export(written.path(), &imported.shape, &imported.parameters, &Default::default())
            .unwrap();
        assert!(huggingface::import(written.path()).unwrap() == imported, "{name}");
        for (length, expected) in [16, 48].into_iter().zip(losses) {
            let found = loss_of_windows(&folder(name), length);
            assert!((found - expected).abs() < 1e-5, "{name}, {length}: {found} instead of {expected}");
        }
    }
}

#[test]
fn norms_add_what_the_configuration_says() {
    let with = |epsilon: serde_json::Value| {
        let copy = changed("config.json", |bytes| Some(with_field(&bytes, "rms_norm_eps", epsilon)));
        let shape = huggingface::import(copy.path()).unwrap().shape;
        (copy, shape)
    };
    let (copy, shape) = with(1e-3.into());
    let found = loss(copy.path());
    assert!((found - 4.154_645).abs() < 1e-5, "{found}");
    let written = tempfile::tempdir().unwrap();
    let parameters = huggingface::import(copy.path()).unwrap().parameters;
    huggingface::export(written.path(), &shape, &parameters, &Default::default()).unwrap();
    assert_eq!(huggingface::import(written.path()).unwrap().shape, shape);
    // Covers the default of `transformers` for a missing field, and an f32 that was written as a double.
    assert_eq!(with(serde_json::Value::Null).1, with(1e-6.into()).1);
    assert_eq!(with(f64::from(1e-6_f32).into()).1, with(1e-6.into()).1);
}

#[test]
fn large_models_are_written_as_several_files_and_the_last_export_is_what_counts() {
    let folder = folder("llama");
    let imported = huggingface::import(&folder).unwrap();
    let written = tempfile::tempdir().unwrap();
    let names = || -> Vec<String> {
        let names = fs::read_dir(written.path()).unwrap();
        let mut names: Vec<_> = names.map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    for (largest, files) in [(u64::MAX, 1), (6_000, 3), (1, 21), (9_000, 2), (u64::MAX, 1)] {
        let huggingface::Imported { shape, parameters, .. } = &imported;
        huggingface::export(
            written.path(),
            shape,
            parameters,
            &huggingface::ExportOptions { largest_file: largest, ..Default::default() },
        )
        .unwrap();
        // The configuration, and an index of several.
        assert_eq!(names().len(), files + if files == 1 { 1 } else { 2 }, "{:?}", names());
        assert!(names().iter().all(|name| huggingface::is_exported(name)));
        assert!(huggingface::import(written.path()).unwrap() == imported);
    }
}

/// Fewer positions at once change nothing for those that are left, and the model keeps the others.
#[test]
fn a_shorter_context_is_the_same_model() {
    let logits = |name: &str, context: usize| {
        let imported = huggingface::import(&folder(name)).unwrap().with_context(context).unwrap();
        let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
        let mut engine = CpuEngine::new(imported.shape, options).unwrap();
        engine.write(0..imported.parameters.len(), &imported.parameters);
        engine.logits_last(&[3, 1, 4, 1, 5]).unwrap()
    };
    for name in ["gpt2", "llama"] {
        assert_eq!(logits(name, 8), logits(name, 5));
        let imported = huggingface::import(&folder(name)).unwrap();
        let written = tempfile::tempdir().unwrap();
        let shorter = imported.clone().with_context(5).unwrap();
        huggingface::export(written.path(), &shorter.shape, &shorter.parameters, &Default::default())
            .unwrap();
        let again = huggingface::import(written.path()).unwrap();
        assert_eq!((again.shape, again.with_context(8).unwrap()), (shorter.shape, imported));
        for context in [0, 9] {
            let error = huggingface::import(&folder(name)).unwrap().with_context(context).unwrap_err();
            assert!(matches!(error, huggingface::HuggingFaceError::Context { longest: 8, .. }));
        }
    }
}

/// A configuration with one field changed.
fn with_field(config: &[u8], field: &str, value: serde_json::Value) -> Vec<u8> {
    let mut config: serde_json::Value = serde_json::from_slice(config).unwrap();
    config[field] = value;
    config.to_string().into()
}

/// A copy of the Llama with one file changed.
fn changed(file: &str, change: impl FnOnce(Vec<u8>) -> Option<Vec<u8>>) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for entry in fs::read_dir(folder("llama")).unwrap() {
        let path = entry.unwrap().path();
        fs::copy(&path, copy.path().join(path.file_name().unwrap())).unwrap();
    }
    let path = copy.path().join(file);
    match change(fs::read(&path).unwrap_or_default()) {
        Some(bytes) => fs::write(&path, bytes).unwrap(),
        None => fs::remove_file(&path).unwrap(),
    }
    copy
}

/// Why such a copy is refused.
fn refused(file: &str, change: impl FnOnce(Vec<u8>) -> Option<Vec<u8>>) -> String {
    huggingface::import(changed(file, change).path()).unwrap_err().to_string()
}

#[test]
fn files_of_an_index_that_are_missing_cut_or_elsewhere_are_refused() {
    let index = "model.safetensors.index.json";
    let part = "model-00002-of-00003.safetensors";
    assert!(refused(part, |_| None).contains("00002-of-00003.safetensors: no such file"));
    assert!(refused(part, |bytes| Some(bytes[..bytes.len() - 1].to_vec())).contains("not a usable"));
    assert!(refused(part, |_| Some(Vec::new())).contains("00002"));
    assert!(refused(index, |_| None).contains("model.safetensors: no such file"));
    for broken in ["", "[]", "{\"weight_map\": {}}", "{\"weight_map\": {\"a\": 1}}"] {
        assert!(refused(index, |_| Some(broken.into())).contains(index), "{broken}");
    }
    for elsewhere in ["../llama/x.safetensors", "/etc/x.safetensors", "..", "C:x.safetensors", "config.json"]
    {
        let text = format!("{{\"weight_map\": {{\"model.norm.weight\": {elsewhere:?}}}}}");
        assert!(refused(index, |_| Some(text.into())).contains("in the same folder"), "{elsewhere}");
    }
    // Without the file that it does not name, a tensor is missing.
    let one = "{\"weight_map\": {\"lm_head.weight\": \"model-00003-of-00003.safetensors\"}}";
    let error = refused(index, |_| Some(one.into()));
    assert!(error.contains("is missing") && error.contains(index), "{error}");
}

#[test]
fn configurations_of_other_llamas_are_refused() {
    let with = |field: &str, value: serde_json::Value| {
        refused("config.json", |bytes| Some(with_field(&bytes, field, value)))
    };
    for (field, value) in [
        ("hidden_act", "gelu".into()),
        ("rms_norm_eps", 0.0.into()),
        ("rms_norm_eps", 1.5e-9.into()),
        ("rms_norm_eps", (-1e-6).into()),
        ("attention_bias", true.into()),
        ("mlp_bias", true.into()),
        ("use_sliding_window", true.into()),
        ("rope_scaling", serde_json::json!({ "type": "linear" })),
        ("rope_parameters", serde_json::json!({ "rope_type": "llama3", "rope_theta": 5e5 })),
        ("rope_scaling", serde_json::json!({ "type": "yarn", "rope_type": "yarn" })),
    ] {
        assert!(with(field, value).contains(field), "{field}");
    }
    for theta in [0.5, 1e300, 10_000.5, -3.0] {
        let error = with("rope_parameters", serde_json::json!({ "rope_theta": theta }));
        assert!(error.contains("rope_theta is"), "{error}");
    }
    assert!(with("num_key_value_heads", 3.into()).contains("4 heads are not a multiple of 3"));
    assert!(with("num_attention_heads", 0.into()).contains("heads"));
    assert!(with("num_hidden_layers", u64::MAX.into()).contains("layers"));
    assert!(
        with("num_hidden_layers", 3.into()).contains("model.layers.2.self_attn.q_proj.weight is missing")
    );
    assert!(with("intermediate_size", 13.into()).contains("gate_proj.weight has shape"));
    assert!(with("head_dim", 8.into()).contains("q_proj.weight has shape"));
    assert!(with("hidden_size", "wide".into()).contains("config.json"));
    // A head that differs from the embeddings is not tied.
    assert!(with("tie_word_embeddings", true.into()).contains("different from model.embed_tokens.weight"));
}

#[test]
fn phi3_is_exported_with_its_own_class_and_fused_matrices() {
    let (imported, written) = (huggingface::import(&folder("phi3")).unwrap(), tempfile::tempdir().unwrap());
    let companions = huggingface::Companions::of_folder(&folder("phi3")).unwrap();
    let options = huggingface::ExportOptions { companions, ..Default::default() };
    huggingface::export(written.path(), &imported.shape, &imported.parameters, &options).unwrap();
    let read = |folder: &Path, name: &str| fs::read(folder.join(name)).unwrap();
    let json = |name| serde_json::from_slice::<serde_json::Value>(&read(written.path(), name)).unwrap();
    assert_eq!(json("config.json")["architectures"][0], "Phi3ForCausalLM");
    assert_eq!(
        json("generation_config.json"),
        serde_json::json!({ "bos_token_id": 1, "eos_token_id": 2, "pad_token_id": 0 })
    );
    let files = [written.path(), &folder("phi3")].map(|folder| read(folder, "model.safetensors"));
    let [ours, theirs] = files.each_ref().map(|bytes| safetensors::SafeTensors::deserialize(bytes).unwrap());
    assert_eq!(ours.len(), theirs.len());
    for (name, tensor) in theirs.iter() {
        assert!(ours.tensor(name).unwrap() == tensor, "{name}");
    }
}

#[test]
fn formats_that_cannot_be_trained_are_named() {
    let with = |field: &str, value| refused("config.json", |bytes| Some(with_field(&bytes, field, value)));
    let awq = with("quantization_config", serde_json::json!({ "quant_method": "awq", "bits": 4 }));
    assert!(awq.contains("quantized checkpoint (awq)"), "{awq}");
    assert!(with("model_type", "gemma3_text".into()).contains("model_type is gemma3_text"));
    for (file, name) in
        [("m.Q4_K_M.gguf", "GGUF"), ("adapter_config.json", "PEFT"), ("pytorch_model.bin", "pickle")]
    {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(file), "").unwrap();
        for path in [folder.path(), &folder.path().join(file)] {
            let error = huggingface::import(path).unwrap_err().to_string();
            assert!(error.contains(name), "{error}");
        }
    }
}

#[test]
fn ambiguous_fields_mean_what_they_mean_in_transformers() {
    let shape = |fields: &[(&str, serde_json::Value)]| {
        let set = |bytes: Vec<u8>, (field, value): &(&str, serde_json::Value)| {
            with_field(&bytes, field, value.clone())
        };
        let copy = changed("config.json", |bytes| Some(fields.iter().fold(bytes, set)));
        match huggingface::read_shape(copy.path()).unwrap().language().unwrap().family {
            Family::Decoder(shape) => shape,
            Family::Gpt(_) => panic!("a decoder"),
        }
    };
    let linear = |factor: f32| serde_json::json!({ "rope_type": "linear", "factor": factor, "rope_theta": 100.0 * factor });
    let both = shape(&[("rope_parameters", linear(2.0)), ("rope_scaling", linear(4.0))]).rope;
    assert_eq!((both.theta, both.scaling), (400, Some(RopeScaling::Linear { factor: 4.0 })));
    assert_eq!(shape(&[("rope_scaling", serde_json::json!({}))]).rope.theta, 500);
    assert_eq!(
        shape(&[("model_type", "qwen2".into()), ("num_key_value_heads", serde_json::Value::Null)]).kv_heads,
        4
    );
}
