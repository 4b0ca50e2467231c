//! Reads and writes the RoPE settings of `config.json`, with the defaults and precedences of `transformers`.

use super::{ConfigFile, differs};
use crate::huggingface::HuggingFaceError;
use crate::model::{DecoderShape, RopeScaling};
use serde::Deserialize;
use serde_json::{Value, json};

/// The context length before it was extended.
pub(super) const ORIGINAL: &str = "original_max_position_embeddings";
/// Phi-3's default for it.
const PHI3_ORIGINAL: usize = 4096;

/// The fields of a configuration that concern RoPE.
#[derive(Deserialize)]
pub(super) struct Settings {
    partial_rotary_factor: Option<f64>,
    original_max_position_embeddings: Option<usize>,
    /// Used up to `transformers` 4, together with `rope_scaling`.
    rope_theta: Option<f64>,
    rope_scaling: Option<Parameters>,
    /// Replaces both from `transformers` 5 on.
    rope_parameters: Option<Parameters>,
}

#[derive(Default, Deserialize, PartialEq)]
struct Parameters {
    rope_theta: Option<f64>,
    rope_type: Option<String>,
    /// The older name of `rope_type`. Many files have both.
    r#type: Option<String>,
    partial_rotary_factor: Option<f64>,
    factor: Option<f32>,
    low_freq_factor: Option<f32>,
    high_freq_factor: Option<f32>,
    original_max_position_embeddings: Option<usize>,
    attention_factor: Option<f32>,
    beta_fast: Option<f32>,
    beta_slow: Option<f32>,
    mscale: Option<f32>,
    mscale_all_dim: Option<f32>,
    truncate: Option<bool>,
    short_factor: Option<Vec<f32>>,
    long_factor: Option<Vec<f32>>,
}

impl Settings {
    /// The parameters that `transformers` uses, with their field. The older field wins unless it is empty.
    fn parameters(&self) -> Option<(&'static str, &Parameters)> {
        let older = self.rope_scaling.as_ref().filter(|given| **given != Parameters::default());
        let newer = self.rope_parameters.as_ref().map(|given| ("rope_parameters", given));
        older.map(|given| ("rope_scaling", given)).or(newer)
    }

    pub(super) fn theta(&self) -> Option<f64> {
        self.parameters().and_then(|(_, given)| given.rope_theta).or(self.rope_theta)
    }

    /// The scaling of a model with this many `positions`. Only Phi-3 can rotate a part of each head.
    pub(super) fn scaling(
        &self,
        is_phi3: bool,
        head_width: usize,
        positions: usize,
        file: ConfigFile<'_>,
    ) -> Result<Option<RopeScaling>, HuggingFaceError> {
        let none = Parameters::default();
        let (field, given) = self.parameters().unwrap_or(("rope_parameters", &none));
        let kind = given.rope_type.as_deref().or(given.r#type.as_deref()).unwrap_or("default");
        let kind = if is_phi3 && ["su", "yarn"].contains(&kind) { "longrope" } else { kind };
        let share = given.partial_rotary_factor.or(self.partial_rotary_factor).filter(|_| is_phi3);
        let channels = (head_width as f64 * share.unwrap_or(1.0)) as usize;
        let outer = self.original_max_position_embeddings.or(is_phi3.then_some(PHI3_ORIGINAL));
        let original = outer.or(given.original_max_position_embeddings).unwrap_or(positions);
        let missing = || file.unsupported(field, "all factors of its type", kind);
        let factor = || given.factor.ok_or_else(missing);
        Ok(Some(match kind {
            "default" if channels == head_width => return Ok(None),
            "default" => RopeScaling::Partial { channels },
            "longrope" => {
                let padded = |factors: &Option<Vec<f32>>| {
                    let factors = factors.as_ref().ok_or_else(missing)?;
                    if 2 * factors.len() != channels || factors.len() > 64 || factors.contains(&0.0) {
                        let supported = "a factor above 0 for each pair of rotated channels, at most 64";
                        return Err(file.unsupported(
                            field,
                            supported,
                            format!("a list of {}", factors.len()),
                        ));
                    }
                    Ok(std::array::from_fn(|pair| factors.get(pair).copied().unwrap_or(0.0)))
                };
                let usual = longrope_attention(given.factor, positions, original);
                RopeScaling::LongRope {
                    short: padded(&given.short_factor)?,
                    long: padded(&given.long_factor)?,
                    original,
                    attention: given.attention_factor.unwrap_or(usual),
                }
            }
            _ if channels != head_width => {
                return Err(file.unsupported(
                    field,
                    "partial rotation with the type default or longrope",
                    kind,
                ));
            }
            "linear" => RopeScaling::Linear { factor: factor()? },
            "llama3" => RopeScaling::Llama3 {
                factor: factor()?,
                low: given.low_freq_factor.ok_or_else(missing)?,
                high: given.high_freq_factor.ok_or_else(missing)?,
                original: given.original_max_position_embeddings.ok_or_else(missing)?,
            },
            "yarn" => {
                file.refuse("truncate", "true", differs(given.truncate, true))?;
                yarn(given, factor()?, original)
            }
            other => {
                return Err(file.unsupported(
                    field,
                    "those of type default, linear, llama3, longrope or yarn",
                    other,
                ));
            }
        }))
    }
}

fn yarn(given: &Parameters, factor: f32, original: usize) -> RopeScaling {
    let set = |value: Option<f32>| value.filter(|value| *value != 0.0);
    let gain = |scale: f32| 1.0 + 0.1 * f64::from(scale) * f64::from(factor.max(1.0)).ln();
    let usual = set(given.mscale)
        .zip(set(given.mscale_all_dim))
        .map_or(gain(1.0), |(one, all)| gain(one) / gain(all));
    RopeScaling::Yarn {
        factor,
        low: set(given.beta_slow).unwrap_or(1.0),
        high: set(given.beta_fast).unwrap_or(32.0),
        original,
        attention: given.attention_factor.unwrap_or(usual as f32),
    }
}

/// LongRoPE's default for `attention_factor`.
fn longrope_attention(factor: Option<f32>, positions: usize, original: usize) -> f32 {
    let factor = factor.map_or(positions as f64 / original as f64, f64::from);
    (1.0 + factor.max(1.0).ln() / (original as f64).ln()).sqrt() as f32
}

/// Adds a model's settings to its configuration, in the forms of both `transformers` 4 and 5.
pub(super) fn write(shape: &DecoderShape, config: &mut Value) {
    let (theta, channels) = (f64::from(shape.rope.theta), shape.rope.channels(shape.head_width));
    let mut parameters = match shape.rope.scaling {
        None | Some(RopeScaling::Partial { .. }) => json!({ "rope_type": "default" }),
        Some(RopeScaling::Linear { factor }) => json!({ "rope_type": "linear", "factor": factor }),
        Some(RopeScaling::Llama3 { factor, low, high, original }) => json!({
            "rope_type": "llama3", "factor": factor, "low_freq_factor": low, "high_freq_factor": high, ORIGINAL: original,
        }),
        Some(RopeScaling::Yarn { factor, low, high, original, attention }) => json!({
            "rope_type": "yarn", "factor": factor, "beta_slow": low, "beta_fast": high, ORIGINAL: original,
            "attention_factor": attention,
        }),
        Some(RopeScaling::LongRope { short, long, original, attention }) => {
            let [short, long] = [&short, &long].map(|factors| &factors[..channels / 2]);
            // The Phi-3 of `transformers` 4 accepts only these three fields.
            let mut scaling = json!({ "type": "longrope", "short_factor": short, "long_factor": long });
            if attention != longrope_attention(None, shape.context, original) {
                scaling["attention_factor"] = attention.into();
            }
            config[ORIGINAL] = original.into();
            config["rope_scaling"] = scaling.clone();
            scaling
        }
    };
    parameters["rope_theta"] = theta.into();
    if parameters.get("factor").is_some() {
        config["rope_scaling"] = parameters.clone();
    }
    if shape.rotates_partly() {
        let share = channels as f64 / shape.head_width as f64;
        // Readers round the number of channels down.
        let is_short = shape.head_width as f64 * share < channels as f64;
        config["partial_rotary_factor"] = if is_short { share.next_up() } else { share }.into();
    }
    config["rope_theta"] = theta.into();
    config["rope_parameters"] = parameters;
}
