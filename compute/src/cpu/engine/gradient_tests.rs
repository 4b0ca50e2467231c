//! Checks every gradient of the engine against finite differences of an independent f64 model.

mod decoder;

use super::{Batch, CpuEngine, EngineOptions};
use crate::data::chats::UNLEARNED;
use crate::model::{
    Adapters, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, Rope, RopeScaling, Shape,
};
use crate::optimizer::Optimizer;
use crate::rng;
use rand_chacha::rand_core::Rng;

/// A plain GPT-2 in f64, written for reading: one sequence, loops, the system's `exp` and `tanh`.
struct Reference<'a> {
    shape: GptShape,
    parameters: &'a [f64],
}

impl Reference<'_> {
    fn tensor(&self, name: &str) -> &[f64] {
        let tensors = self.shape.tensors();
        let tensor = tensors.iter().find(|tensor| tensor.name == name).expect("a known name");
        &self.parameters[tensor.range()]
    }

    /// (R, in) x (in, out) + bias.
    fn linear(&self, x: &[Vec<f64>], name: &str) -> Vec<Vec<f64>> {
        let bias = self.tensor(&format!("{name}.bias"));
        let weight = self.tensor(&format!("{name}.weight"));
        let row = |x: &Vec<f64>| {
            let mut out = bias.to_vec();
            for (i, value) in x.iter().enumerate() {
                for (j, out) in out.iter_mut().enumerate() {
                    *out += value * weight[i * bias.len() + j];
                }
            }
            out
        };
        x.iter().map(row).collect()
    }

    fn norm(&self, x: &[Vec<f64>], name: &str) -> Vec<Vec<f64>> {
        let (gain, bias) = (self.tensor(&format!("{name}.weight")), self.tensor(&format!("{name}.bias")));
        let row = |x: &Vec<f64>| {
            let n = x.len() as f64;
            let mean = x.iter().sum::<f64>() / n;
            let variance = x.iter().map(|v| (v - mean).powi(2)).sum::<f64>() / n;
            let scale = 1.0 / (variance + 1e-5).sqrt();
            x.iter().zip(gain).zip(bias).map(|((v, g), b)| (v - mean) * scale * g + b).collect()
        };
        x.iter().map(row).collect()
    }

    /// One head's causal attention over rows of queries, keys and values.
    fn attention(&self, qkv: &[Vec<f64>]) -> Vec<Vec<f64>> {
        let (c, d) = (self.shape.width, self.shape.head_width());
        let mut out = vec![vec![0.0; c]; qkv.len()];
        for head in 0..self.shape.heads {
            for i in 0..qkv.len() {
                let score = |j: usize| {
                    let products = (0..d).map(|k| qkv[i][head * d + k] * qkv[j][c + head * d + k]);
                    (products.sum::<f64>() / (d as f64).sqrt()).exp()
                };
                let scores: Vec<f64> = (0..=i).map(score).collect();
                let sum: f64 = scores.iter().sum();
                for (j, score) in scores.iter().enumerate() {
                    for k in 0..d {
                        out[i][head * d + k] += score / sum * qkv[j][2 * c + head * d + k];
                    }
                }
            }
        }
        out
    }

    fn nats(&self, row: &[u32]) -> f64 {
        let c = self.shape.width;
        let add = |x: &mut Vec<Vec<f64>>, y: Vec<Vec<f64>>| {
            for (x, y) in x.iter_mut().flatten().zip(y.into_iter().flatten()) {
                *x += y;
            }
        };
        let (tokens, positions) = (self.tensor("wte.weight"), self.tensor("wpe.weight"));
        let embed = |(t, token): (usize, &u32)| {
            (0..c).map(|i| tokens[*token as usize * c + i] + positions[t * c + i]).collect()
        };
        let mut x: Vec<Vec<f64>> = row[..row.len() - 1].iter().enumerate().map(embed).collect();
        for layer in 0..self.shape.layers {
            let name = |part: &str| format!("h.{layer}.{part}");
            let qkv = self.linear(&self.norm(&x, &name("ln_1")), &name("attn.c_attn"));
            add(&mut x, self.linear(&self.attention(&qkv), &name("attn.c_proj")));
            let mut wide = self.linear(&self.norm(&x, &name("ln_2")), &name("mlp.c_fc"));
            for v in wide.iter_mut().flatten() {
                let u = (2.0 / std::f64::consts::PI).sqrt() * (*v + 0.044_715 * v.powi(3));
                *v *= 0.5 * (1.0 + u.tanh());
            }
            add(&mut x, self.linear(&wide, &name("mlp.c_proj")));
        }
        let x = self.norm(&x, "ln_f");
        let mut total = 0.0;
        for (x, target) in x.iter().zip(&row[1..]) {
            let logit = |v: usize| x.iter().enumerate().map(|(i, x)| x * tokens[v * c + i]).sum::<f64>();
            let logits: Vec<f64> = (0..self.shape.vocabulary).map(logit).collect();
            total += logits.iter().map(|l| l.exp()).sum::<f64>().ln() - logits[*target as usize];
        }
        total
    }
}

/// The reference model's mean loss. With LoRA, the adapters are merged into the matrices of `base`.
fn reference_loss(shape: LanguageShape, base: &[f64], parameters: &[f64], tokens: &[u32]) -> f64 {
    let rows = tokens.chunks_exact(shape.window + 1);
    let count = rows.len() * shape.window;
    let merged = shape.adapters.map(|adapters| merged(shape, adapters, base, parameters));
    let parameters = merged.as_deref().unwrap_or(parameters);
    let nats = |row: &[u32]| match shape.family {
        Family::Gpt(shape) => Reference { shape, parameters }.nats(row),
        Family::Decoder(shape) => decoder::Reference { shape, parameters }.nats(row),
    };
    rows.map(nats).sum::<f64>() / count as f64
}

fn merged(shape: LanguageShape, adapters: Adapters, base: &[f64], parameters: &[f64]) -> Vec<f64> {
    let mut merged = base.to_vec();
    let trained = shape.tensors();
    for pair in trained.chunks_exact(2) {
        let (a, b) = (&parameters[pair[0].range()], &parameters[pair[1].range()]);
        let name = pair[0].name.replace(".lora_A", "");
        let tensors = shape.family.tensors();
        let matrix = tensors.iter().find(|tensor| tensor.name == name).expect("a matrix of the model");
        let (inputs, outputs) = (pair[0].shape[1], pair[1].shape[0]);
        for (i, o) in (0..inputs).flat_map(|i| (0..outputs).map(move |o| (i, o))) {
            let product: f64 = (0..adapters.rank).map(|r| b[o * adapters.rank + r] * a[r * inputs + i]).sum();
            let place = if matches!(shape.family, Family::Gpt(_)) { i * outputs + o } else { o * inputs + i };
            merged[matrix.offset + place] += adapters.alpha as f64 / adapters.rank as f64 * product;
        }
    }
    merged
}

/// Parameters that avoid special values: gains are not 1, and biases are not 0.
fn parameters(shape: Shape) -> Vec<f32> {
    let mut random = rng::stream([9; 32], 1);
    let mut values = rng::initialise(shape, 3);
    for value in &mut values {
        *value += 0.3 * (rng::uniform(&mut random) - 0.5);
    }
    values
}

fn check(shape: impl Into<Shape>, batch: usize) {
    let shape = shape.into();
    let (text, language) = (shape.text().unwrap(), shape.language().expect("a language model"));
    let mut random = rng::stream([4; 32], 2);
    let count = batch * (text.context + 1);
    let tokens: Vec<u32> = (0..count).map(|_| random.next_u32() % text.vocabulary as u32).collect();
    let values = parameters(shape);
    let exact: Vec<f64> = values.iter().map(|value| f64::from(*value)).collect();
    let mut engine =
        CpuEngine::new(shape, EngineOptions { threads: 2, batch, optimizer: Optimizer::default() }).unwrap();
    engine.write(0..values.len(), &values);
    let mut base = Vec::new();
    if language.adapters.is_some() {
        base = parameters(LanguageShape::whole(language.family).into());
        engine.set_base(base.clone().into());
    }
    let base: Vec<f64> = base.into_iter().map(f64::from).collect();

    let mean = engine.loss(Batch::Tokens(&tokens)).unwrap();
    let loss = reference_loss(language, &base, &exact, &tokens);
    assert!((mean - loss).abs() < 2e-6 * loss, "loss {mean}, reference {loss}");
    let mut gradients = vec![0.0; values.len()];
    let mean = engine.gradient(Batch::Tokens(&tokens), &mut gradients).unwrap();
    assert!((f64::from(mean) - loss).abs() < 2e-6 * loss);

    for tensor in shape.tensors() {
        // One random direction over the whole tensor, then single values.
        let mut directions = vec![vec![0.0; tensor.len()]; 3];
        directions[0].fill_with(|| f64::from(rng::uniform(&mut random)) - 0.5);
        for direction in &mut directions[1..] {
            direction[random.next_u32() as usize % tensor.len()] = 1.0;
        }
        for direction in directions {
            let length = direction.iter().map(|d| d * d).sum::<f64>().sqrt();
            let step = 1e-4 / length;
            let at = |sign: f64| {
                let mut moved = exact.clone();
                for (value, d) in moved[tensor.range()].iter_mut().zip(&direction) {
                    *value += sign * step * d;
                }
                reference_loss(language, &base, &moved, &tokens)
            };
            let expected = (at(1.0) - at(-1.0)) / (2.0 * step) / length;
            let own = &gradients[tensor.range()];
            let got = own.iter().zip(&direction).map(|(g, d)| f64::from(*g) * d).sum::<f64>() / length;
            let error = (got - expected).abs();
            assert!(error < 1e-6 + 1e-4 * expected.abs(), "{}: {got} instead of {expected}", tensor.name);
        }
    }
}

#[test]
fn gradients_of_odd_sizes() {
    check(GptShape { layers: 2, heads: 3, width: 21, context: 9, vocabulary: 37 }, 5);
}

#[test]
fn gradients_over_several_tiles_of_attention() {
    check(GptShape { layers: 1, heads: 2, width: 32, context: 70, vocabulary: 19 }, 2);
}

const LLAMA: LlamaShape = LlamaShape {
    layers: 2,
    heads: 6,
    kv_heads: 2,
    width: 36,
    hidden: 29,
    context: 9,
    vocabulary: 37,
    theta: 100,
    epsilon: 10_000,
    tied: false,
};

#[test]
fn gradients_of_a_llama_of_odd_sizes() {
    check(LLAMA, 5);
    check(LlamaShape { tied: true, epsilon: 1_000_000, ..LLAMA }, 3);
}

#[test]
fn gradients_of_a_llama_whose_heads_share_nothing_or_everything() {
    check(LlamaShape { kv_heads: 6, ..LLAMA }, 2);
    check(LlamaShape { kv_heads: 1, tied: true, ..LLAMA }, 2);
}

/// Covers the settings of Qwen2, Qwen3, SmolLM3 and Llama 3, with a head size that does not divide the width.
#[test]
fn gradients_with_every_setting_of_the_families() {
    let plain = DecoderShape { head_width: 10, ..LLAMA.into() };
    let llama3 = RopeScaling::Llama3 { factor: 8.0, low: 1.0, high: 4.0, original: 20 };
    check(DecoderShape { biases: true, ..plain }, 2);
    check(DecoderShape { head_norms: true, tied: true, ..plain }, 2);
    check(DecoderShape { rope: Rope { skipped: 2, ..plain.rope }, ..plain }, 2);
    check(DecoderShape { rope: Rope { scaling: Some(llama3), ..plain.rope }, ..plain }, 2);
    let linear = Some(RopeScaling::Linear { factor: 4.0 });
    check(DecoderShape { rope: Rope { scaling: linear, ..plain.rope }, ..plain }, 2);
}

/// Positions beyond the window are neither read nor changed.
#[test]
fn gradients_of_a_window() {
    let gpt = Family::Gpt(GptShape { layers: 1, heads: 3, width: 21, context: 9, vocabulary: 37 });
    for family in [gpt, Family::Decoder(LLAMA.into())] {
        check(LanguageShape { window: 5, ..LanguageShape::whole(family) }, 3);
    }
}

#[test]
fn gradients_of_adapters_beside_a_frozen_model() {
    let adapters = Some(Adapters { rank: 3, alpha: 5 });
    let gpt = Family::Gpt(GptShape { layers: 2, heads: 3, width: 21, context: 9, vocabulary: 37 });
    let decoder = DecoderShape { head_width: 10, biases: true, head_norms: true, ..LLAMA.into() };
    for family in [gpt, Family::Decoder(decoder)] {
        check(LanguageShape { adapters, window: 7, family }, 5);
    }
}

#[test]
fn gradients_of_a_llama_over_several_tiles_of_attention() {
    check(LlamaShape { layers: 1, heads: 4, width: 32, context: 70, vocabulary: 19, ..LLAMA }, 2);
}

/// The gradients under a loss mask and under its complement add up to the unmasked gradient.
#[test]
fn masked_tokens_add_nothing_to_the_gradient() {
    let shape = GptShape { layers: 1, heads: 2, width: 8, context: 6, vocabulary: 11 };
    let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
    let mut engine = CpuEngine::new(shape, options).unwrap();
    engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
    let tokens: Vec<u32> = (0..14).map(|place| place * 5 % 11).collect();
    let is_learned = |place: usize| place.is_multiple_of(3) || place == 8;
    let mut of = |learned: &dyn Fn(usize) -> bool| {
        let tokens: Vec<u32> = tokens
            .iter()
            .enumerate()
            .map(|(place, token)| if learned(place) { *token } else { token | UNLEARNED })
            .collect();
        // The first token of a sample is not predicted.
        let count = (0..14).filter(|place| place % 7 != 0 && learned(*place)).count() as f64;
        let mut gradient = vec![0.0; shape.parameter_count()];
        let loss = engine.gradient(Batch::Tokens(&tokens), &mut gradient).unwrap();
        assert!((engine.loss(Batch::Tokens(&tokens)).unwrap() - f64::from(loss)).abs() < 1e-6);
        (count, f64::from(loss), gradient)
    };
    let (all, some, others) = (of(&|_| true), of(&is_learned), of(&|place| !is_learned(place)));
    assert_eq!((all.0, some.0, others.0), (12.0, 5.0, 7.0));
    assert!((all.0 * all.1 - some.0 * some.1 - others.0 * others.1).abs() < 1e-4);
    for ((all, some), others) in all.2.iter().zip(&some.2).zip(&others.2) {
        assert!((12.0 * all - 5.0 * some - 7.0 * others).abs() < 1e-4, "{all} {some} {others}");
    }
    let none = of(&|_| false);
    assert!(none.1 == 0.0 && none.2.iter().all(|gradient| *gradient == 0.0));
}
