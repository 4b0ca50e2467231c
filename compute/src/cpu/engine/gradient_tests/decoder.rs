//! A simple f64 reference implementation of Llama-style models, for gradient checks.

use crate::model::{DecoderShape, RopeScaling};
use std::f64::consts::TAU;

pub(super) struct Reference<'a> {
    pub shape: DecoderShape,
    pub parameters: &'a [f64],
}

type Rows = Vec<Vec<f64>>;

impl Reference<'_> {
    fn tensor(&self, name: &str) -> &[f64] {
        let tensors = self.shape.tensors();
        let tensor = tensors.iter().find(|tensor| tensor.name == name).expect("a known name");
        &self.parameters[tensor.range()]
    }

    /// (R, in) x the transpose of (out, in).
    fn linear(&self, x: &Rows, name: &str) -> Rows {
        let weight = self.tensor(&format!("{name}.weight"));
        let dot = |x: &[f64], row: &[f64]| x.iter().zip(row).map(|(a, b)| a * b).sum::<f64>();
        x.iter().map(|x| weight.chunks_exact(x.len()).map(|row| dot(x, row)).collect()).collect()
    }

    /// The same for one of queries, keys and values: with a bias, and a norm of each head.
    fn heads(&self, x: &Rows, attention: &str, part: &str) -> Rows {
        let mut rows = self.linear(x, &format!("{attention}.{part}_proj"));
        if self.shape.biases {
            let bias = self.tensor(&format!("{attention}.{part}_proj.bias"));
            rows.iter_mut().flat_map(|row| row.iter_mut().zip(bias)).for_each(|(value, bias)| *value += bias);
        }
        if self.shape.head_norms && part != "v" {
            for row in &mut rows {
                let heads = row.chunks_exact(self.shape.head_width).map(<[f64]>::to_vec).collect();
                *row = self.norm(&heads, &format!("{attention}.{part}_norm")).concat();
            }
        }
        rows
    }

    /// The RoPE frequency of a pair, computed by wavelength as in `transformers`.
    fn frequency(&self, pair: usize) -> f64 {
        let rope = &self.shape.rope;
        let plain = f64::from(rope.theta).powf(-2.0 * pair as f64 / self.shape.head_width as f64);
        match rope.scaling {
            None => plain,
            Some(RopeScaling::Linear { factor }) => plain / f64::from(factor),
            Some(RopeScaling::Llama3 { factor, low, high, original }) => {
                let [factor, low, high] = [factor, low, high].map(f64::from);
                let (wavelength, original) = (TAU / plain, original as f64);
                if wavelength < original / high {
                    return plain;
                }
                if wavelength > original / low {
                    return plain / factor;
                }
                let smooth = (original / wavelength - low) / (high - low);
                (1.0 - smooth) * plain / factor + smooth * plain
            }
            Some(other) => unreachable!("{other:?} is compared with transformers instead"),
        }
    }

    fn norm(&self, x: &Rows, name: &str) -> Rows {
        let gain = self.tensor(&format!("{name}.weight"));
        let row = |x: &Vec<f64>| {
            let square = x.iter().map(|v| v * v).sum::<f64>() / x.len() as f64;
            x.iter()
                .zip(gain)
                .map(|(v, g)| v / (square + f64::from(self.shape.epsilon) / 1e9).sqrt() * g)
                .collect()
        };
        x.iter().map(row).collect()
    }

    /// Rotates each head's pairs (i, i + D / 2) by the row's position.
    fn rotate(&self, x: &mut Rows) {
        let d = self.shape.head_width;
        for (position, row) in x.iter_mut().enumerate() {
            for head in row.chunks_exact_mut(d) {
                for i in 0..d / 2 {
                    let (sine, cosine) = (position as f64 * self.frequency(i)).sin_cos();
                    let (a, b) = (head[i], head[i + d / 2]);
                    (head[i], head[i + d / 2]) = (a * cosine - b * sine, b * cosine + a * sine);
                }
            }
        }
    }

    fn attention(&self, x: &Rows, name: &str, uses_rope: bool) -> Rows {
        let d = self.shape.head_width;
        let [mut q, mut k, v] = ["q", "k", "v"].map(|part| self.heads(x, name, part));
        if uses_rope {
            self.rotate(&mut q);
            self.rotate(&mut k);
        }
        let mut out = vec![vec![0.0; self.shape.heads * d]; x.len()];
        for head in 0..self.shape.heads {
            let shared = head * self.shape.kv_heads / self.shape.heads;
            for i in 0..x.len() {
                let score = |j: usize| {
                    let products = (0..d).map(|c| q[i][head * d + c] * k[j][shared * d + c]);
                    (products.sum::<f64>() / (d as f64).sqrt()).exp()
                };
                let scores: Vec<f64> = (0..=i).map(score).collect();
                let sum: f64 = scores.iter().sum();
                for (j, score) in scores.iter().enumerate() {
                    for c in 0..d {
                        out[i][head * d + c] += score / sum * v[j][shared * d + c];
                    }
                }
            }
        }
        self.linear(&out, &format!("{name}.o_proj"))
    }

    fn feed_forward(&self, x: &Rows, name: &str) -> Rows {
        let [mut gate, up] = ["gate", "up"].map(|part| self.linear(x, &format!("{name}.{part}_proj")));
        for (gate, up) in gate.iter_mut().flatten().zip(up.iter().flatten()) {
            *gate = *gate / (1.0 + (-*gate).exp()) * up;
        }
        self.linear(&gate, &format!("{name}.down_proj"))
    }

    /// The summed loss of predicting the last T of T + 1 tokens.
    pub(super) fn nats(&self, row: &[u32]) -> f64 {
        let add = |x: &mut Rows, y: Rows| {
            x.iter_mut().flatten().zip(y.into_iter().flatten()).for_each(|(x, y)| *x += y);
        };
        let (c, table) = (self.shape.width, self.tensor("model.embed_tokens.weight"));
        let embed = |token: &u32| table[*token as usize * c..][..c].to_vec();
        let mut x: Rows = row[..row.len() - 1].iter().map(embed).collect();
        for layer in 0..self.shape.layers {
            let name = |part: &str| format!("model.layers.{layer}.{part}");
            let normed = self.norm(&x, &name("input_layernorm"));
            let skipped = self.shape.rope.skipped;
            let uses_rope = skipped == 0 || (layer + 1) % skipped != 0;
            add(&mut x, self.attention(&normed, &name("self_attn"), uses_rope));
            let normed = self.norm(&x, &name("post_attention_layernorm"));
            add(&mut x, self.feed_forward(&normed, &name("mlp")));
        }
        let head = if self.shape.tied { "model.embed_tokens" } else { "lm_head" };
        let logits = self.linear(&self.norm(&x, "model.norm"), head);
        let cost = |(logits, target): (&Vec<f64>, &u32)| {
            logits.iter().map(|l| l.exp()).sum::<f64>().ln() - logits[*target as usize]
        };
        logits.iter().zip(&row[1..]).map(cost).sum()
    }
}
