//! Reads and writes `config.json` for Llama-style models: Llama, Mistral, Phi-3, Qwen2, Qwen3 and SmolLM3.

use super::{ConfigFile, differs, rope};
use crate::huggingface::{HuggingFaceError, fused};
use crate::model::{DecoderShape, Rope};
use serde::Deserialize;
use serde_json::{Value, json};

const BILLION: f64 = 1e9;

/// A family's fixed properties, and the defaults that `transformers` uses for missing fields.
#[derive(Clone, Copy)]
struct Family {
    name: &'static str,
    /// The family's display name.
    title: &'static str,
    /// The `transformers` class.
    class: &'static str,
    /// The default number of key-value heads, if it differs from that of query heads.
    kv_heads: Option<usize>,
    head_width: Option<usize>,
    theta: f64,
    tied: bool,
    epsilon: f64,
    /// Whether `sliding_window` takes effect, and its default.
    slides: bool,
    sliding: Option<usize>,
    biases: bool,
    head_norms: bool,
    /// Every n-th block has no RoPE.
    skipped: usize,
}

const LLAMA: Family = Family {
    name: "llama",
    title: "Llama",
    class: "LlamaForCausalLM",
    kv_heads: None,
    head_width: None,
    theta: 10_000.0,
    tied: false,
    epsilon: 1e-6,
    slides: false,
    sliding: None,
    biases: false,
    head_norms: false,
    skipped: 0,
};
const MISTRAL: Family = Family {
    name: "mistral",
    title: "Mistral",
    class: "MistralForCausalLM",
    kv_heads: Some(8),
    slides: true,
    sliding: Some(4096),
    ..LLAMA
};
const QWEN2: Family = Family {
    name: "qwen2",
    title: "Qwen2",
    class: "Qwen2ForCausalLM",
    kv_heads: Some(32),
    biases: true,
    ..LLAMA
};
const QWEN3: Family = Family {
    name: "qwen3",
    title: "Qwen3",
    class: "Qwen3ForCausalLM",
    kv_heads: Some(32),
    head_width: Some(128),
    head_norms: true,
    ..LLAMA
};
const SMOLLM3: Family = Family {
    name: "smollm3",
    title: "SmolLM3",
    class: "SmolLM3ForCausalLM",
    kv_heads: Some(4),
    theta: 2_000_000.0,
    tied: true,
    skipped: 4,
    ..LLAMA
};
const PHI3: Family = Family {
    name: fused::MODEL_TYPE,
    title: "Phi-3",
    class: "Phi3ForCausalLM",
    epsilon: 1e-5,
    slides: true,
    ..LLAMA
};
const FAMILIES: [Family; 6] = [LLAMA, MISTRAL, PHI3, QWEN2, QWEN3, SMOLLM3];

/// The fields that matter.
#[derive(Deserialize)]
struct Config {
    num_hidden_layers: usize,
    num_attention_heads: usize,
    num_key_value_heads: Option<usize>,
    head_dim: Option<usize>,
    hidden_size: usize,
    intermediate_size: usize,
    max_position_embeddings: usize,
    vocab_size: usize,
    tie_word_embeddings: Option<bool>,
    hidden_act: Option<String>,
    rms_norm_eps: Option<f64>,
    attention_bias: Option<bool>,
    mlp_bias: Option<bool>,
    use_sliding_window: Option<bool>,
    no_rope_layers: Option<Vec<usize>>,
    no_rope_layer_interval: Option<usize>,
    #[serde(flatten)]
    rope: rope::Settings,
}

/// Whether this module reads the given `model_type`.
pub(super) fn is_one(model_type: &str) -> bool {
    FAMILIES.iter().any(|family| family.name == model_type)
}

/// The family that has these settings.
fn family_of(shape: &DecoderShape) -> Family {
    let is_usual = Some(shape.head_width) == shape.width.checked_div(shape.heads);
    match shape {
        _ if shape.rotates_partly() => PHI3,
        _ if shape.biases => QWEN2,
        _ if shape.head_norms => QWEN3,
        _ if shape.rope.skipped > 0 => SMOLLM3,
        _ if shape.sliding.is_some() || !is_usual => MISTRAL,
        _ => LLAMA,
    }
}

/// The display name of the family that has these settings.
pub(super) fn title(shape: &DecoderShape) -> &'static str {
    family_of(shape).title
}

/// The configuration from which `transformers` builds this shape. It spells out the family's defaults too, in case
/// they change.
pub(super) fn to_json(shape: &DecoderShape) -> Value {
    let family = family_of(shape);
    let mut config = json!({
        "architectures": [family.class],
        "model_type": family.name,
        "num_hidden_layers": shape.layers,
        "num_attention_heads": shape.heads,
        "num_key_value_heads": shape.kv_heads,
        "head_dim": shape.head_width,
        "hidden_size": shape.width,
        "intermediate_size": shape.hidden,
        "max_position_embeddings": shape.context,
        "vocab_size": shape.vocabulary,
        "tie_word_embeddings": shape.tied,
        "hidden_act": "silu",
        "rms_norm_eps": f64::from(shape.epsilon) / BILLION,
        "attention_bias": false,
        "attention_dropout": 0.0,
        "mlp_bias": false,
        "sliding_window": shape.sliding,
        "use_sliding_window": false,
        "initializer_range": 0.02,
        "bos_token_id": null,
        "eos_token_id": null,
        "pad_token_id": null,
        "torch_dtype": "float32",
    });
    rope::write(shape, &mut config);
    if shape.rope.skipped > 0 {
        let uses_rope: Vec<usize> =
            (0..shape.layers).map(|layer| shape.rope.uses_rope(layer).into()).collect();
        config["no_rope_layers"] = uses_rope.into();
        config["no_rope_layer_interval"] = shape.rope.skipped.into();
    }
    config
}

/// Turns a configuration from [`to_json`] into that of the equivalent Phi-3.
pub(in crate::huggingface) fn make_phi3(config: &mut Value) {
    config["architectures"] = json!([PHI3.class]);
    config["model_type"] = PHI3.name.into();
    if config.get(rope::ORIGINAL).is_none() {
        config[rope::ORIGINAL] = config["max_position_embeddings"].clone();
    }
}

/// Reads the shape of a configuration that [`is_one`].
pub(super) fn read(
    file: ConfigFile<'_>,
    model_type: &str,
    value: Value,
) -> Result<DecoderShape, HuggingFaceError> {
    let family = FAMILIES.into_iter().find(|family| family.name == model_type).unwrap_or(LLAMA);
    // `null` means no sliding window, and a missing field means the family's default.
    let sliding = match value.get("sliding_window") {
        None => family.sliding,
        Some(window) => window.as_u64().and_then(|window| usize::try_from(window).ok()),
    };
    // Likewise, `null` means one key-value head per query head.
    let kv_heads = family.kv_heads.filter(|_| value.get("num_key_value_heads").is_none());
    let config: Config = file.parse(value)?;
    let heads = config.num_attention_heads;
    check_supported(&config, file)?;
    let usual = config.hidden_size.checked_div(heads).unwrap_or(0);
    let head_width = config.head_dim.or(family.head_width).unwrap_or(usual);
    let is_phi3 = family.name == PHI3.name;
    Ok(DecoderShape {
        layers: config.num_hidden_layers,
        heads,
        kv_heads: config.num_key_value_heads.or(kv_heads).unwrap_or(heads),
        head_width,
        width: config.hidden_size,
        hidden: config.intermediate_size,
        context: config.max_position_embeddings,
        vocabulary: config.vocab_size,
        rope: Rope {
            theta: theta(&config, family, file)?,
            skipped: skipped(&config, family, file)?,
            scaling: config.rope.scaling(is_phi3, head_width, config.max_position_embeddings, file)?,
        },
        epsilon: epsilon(&config, family, file)?,
        tied: config.tie_word_embeddings.unwrap_or(family.tied),
        biases: family.biases,
        head_norms: family.head_norms,
        // The other families must enable it explicitly, which is rejected.
        sliding: sliding.filter(|_| family.slides),
    })
}

/// The RoPE base, which is an integer in every published model.
fn theta(config: &Config, family: Family, file: ConfigFile<'_>) -> Result<u32, HuggingFaceError> {
    let theta = config.rope.theta().unwrap_or(family.theta);
    let is_whole = theta.fract() == 0.0 && (2.0..=f64::from(u32::MAX)).contains(&theta);
    file.refuse("rope_theta", "an integer from 2 to 4294967295", (!is_whole).then_some(theta))?;
    Ok(theta as u32)
}

/// Which blocks have no RoPE.
fn skipped(config: &Config, family: Family, file: ConfigFile<'_>) -> Result<usize, HuggingFaceError> {
    if family.skipped == 0 {
        return Ok(0);
    }
    let skipped = config.no_rope_layer_interval.unwrap_or(family.skipped);
    let rope = Rope { skipped, ..Rope::plain(2) };
    let Some(listed) = &config.no_rope_layers else { return Ok(skipped) };
    let uses_rope = |layer: usize| {
        listed.get(layer).is_none_or(|uses_rope| *uses_rope == usize::from(rope.uses_rope(layer)))
    };
    if (0..config.num_hidden_layers).all(uses_rope) {
        return Ok(skipped);
    }
    let all = listed.iter().all(|uses_rope| *uses_rope == 1);
    file.refuse("no_rope_layers", "every n-th block", (!all).then_some("another list"))?;
    Ok(0)
}

/// The norms' epsilon in billionths, which is an integer in every published model.
fn epsilon(config: &Config, family: Family, file: ConfigFile<'_>) -> Result<u32, HuggingFaceError> {
    let epsilon = config.rms_norm_eps.unwrap_or(family.epsilon);
    let billionths = (epsilon * BILLION).round();
    // Some files hold the double next to the f32.
    let is_whole = (1.0..=1e6).contains(&billionths) && (billionths / BILLION) as f32 == epsilon as f32;
    file.refuse("rms_norm_eps", "1e-9 to 1e-3 in steps of 1e-9", (!is_whole).then_some(epsilon))?;
    Ok(billionths as u32)
}

/// Refuses every setting under which `transformers` would compute something else than the engine.
fn check_supported(config: &Config, file: ConfigFile<'_>) -> Result<(), HuggingFaceError> {
    file.refuse("hidden_act", "silu", differs(config.hidden_act.as_deref(), "silu"))?;
    file.refuse("attention_bias", "false", differs(config.attention_bias, false))?;
    file.refuse("mlp_bias", "false", differs(config.mlp_bias, false))?;
    file.refuse("use_sliding_window", "false", differs(config.use_sliding_window, false))
}
