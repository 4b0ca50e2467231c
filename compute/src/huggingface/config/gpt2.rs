//! Reads and writes `config.json` for GPT-2.

use super::{ConfigFile, differs};
use crate::huggingface::HuggingFaceError;
use crate::model::GptShape;
use serde::Deserialize;
use serde_json::{Value, json};

/// The fields that matter, with `transformers`' defaults where they may be left out.
#[derive(Deserialize)]
struct Config {
    n_layer: usize,
    n_head: usize,
    n_embd: usize,
    #[serde(alias = "n_ctx")]
    n_positions: usize,
    vocab_size: usize,
    n_inner: Option<usize>,
    activation_function: Option<String>,
    layer_norm_epsilon: Option<f64>,
    tie_word_embeddings: Option<bool>,
    scale_attn_weights: Option<bool>,
    scale_attn_by_inverse_layer_idx: Option<bool>,
    add_cross_attention: Option<bool>,
}

/// The configuration of a shape; `transformers` builds a `GPT2LMHeadModel` from it.
pub(super) fn to_json(shape: &GptShape) -> Value {
    json!({
        "architectures": ["GPT2LMHeadModel"],
        "model_type": "gpt2",
        "n_layer": shape.layers,
        "n_head": shape.heads,
        "n_embd": shape.width,
        "n_positions": shape.context,
        "n_ctx": shape.context,
        "n_inner": null,
        "vocab_size": shape.vocabulary,
        "activation_function": "gelu_new",
        "layer_norm_epsilon": 1e-5,
        "initializer_range": 0.02,
        "attn_pdrop": 0.0,
        "embd_pdrop": 0.0,
        "resid_pdrop": 0.0,
        "bos_token_id": null,
        "eos_token_id": null,
        "tie_word_embeddings": true,
        "torch_dtype": "float32",
    })
}

/// Reads the shape.
pub(super) fn read(file: ConfigFile<'_>, mut value: Value) -> Result<GptShape, HuggingFaceError> {
    // `n_ctx` is an old name of `n_positions`, and files carry both: the new one counts.
    if let Some(fields) = value.as_object_mut()
        && fields.contains_key("n_positions")
    {
        fields.remove("n_ctx");
    }
    let config: Config = file.parse(value)?;
    check_supported(&config, file)?;
    Ok(GptShape {
        layers: config.n_layer,
        heads: config.n_head,
        width: config.n_embd,
        context: config.n_positions,
        vocabulary: config.vocab_size,
    })
}

/// Refuses every setting under which `transformers` would compute something else than the engine.
fn check_supported(config: &Config, file: ConfigFile<'_>) -> Result<(), HuggingFaceError> {
    // Two names of one formula, GELU's tanh form.
    let tanh_form = |name: &&String| matches!(name.as_str(), "gelu_new" | "gelu_pytorch_tanh");
    let activation = config.activation_function.as_ref().filter(|name| !tanh_form(name));
    file.refuse("activation_function", "gelu_new, gelu_pytorch_tanh", activation)?;
    let epsilon = config.layer_norm_epsilon.filter(|e| (e - 1e-5).abs() > 1e-9);
    file.refuse("layer_norm_epsilon", "1e-5", epsilon)?;
    let inner = config.n_inner.filter(|n| Some(*n) != config.n_embd.checked_mul(4));
    file.refuse("n_inner", "4 x n_embd", inner)?;
    file.refuse("tie_word_embeddings", "true", differs(config.tie_word_embeddings, true))?;
    file.refuse("scale_attn_weights", "true", differs(config.scale_attn_weights, true))?;
    let by_layer = differs(config.scale_attn_by_inverse_layer_idx, false);
    file.refuse("scale_attn_by_inverse_layer_idx", "false", by_layer)?;
    file.refuse("add_cross_attention", "false", differs(config.add_cross_attention, false))
}
