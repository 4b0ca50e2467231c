//! Streams of ChaCha8 words, and an initialiser for experiments.

use crate::model::Shape;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// The stream of random words number `stream` of a seed.
pub(crate) fn stream(seed: [u8; 32], stream: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::from_seed(seed);
    rng.set_stream(stream);
    rng
}

/// Uniform in \[0, 1), with 24 bits.
pub(crate) fn uniform(rng: &mut ChaCha8Rng) -> f32 {
    (rng.next_u32() >> 8) as f32 / (1 << 24) as f32
}

/// The name suffixes of the matrices that write to the residual stream.
const RESIDUAL: [&str; 3] = ["c_proj.weight", "o_proj.weight", "down_proj.weight"];

/// Initial parameters for tests, benchmarks and experiments on one machine. Sessions use the protocol's own
/// initialization instead.
///
/// Each tensor has its own random stream, and a normal value is a sum of 12 uniforms minus 6. A language model's
/// matrices have standard deviation 0.02, divided by sqrt(2 L) for those that write to the residual stream. Gains are
/// 1, biases are 0, and LoRA adapters start as in PEFT. MLP and CNN weights have standard deviation sqrt(2 / fan-in).
/// A logistic regression starts at 0.
#[must_use]
pub fn initialise(shape: impl Into<Shape>, seed: u64) -> Vec<f32> {
    let shape = shape.into();
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    let mut parameters = vec![0.0; shape.parameter_count()];
    for (index, tensor) in shape.tensors().iter().enumerate() {
        let values = &mut parameters[tensor.range()];
        if tensor.is_matrix() {
            let inputs = tensor.shape[1..].iter().product::<usize>() as f32;
            let ends = |end: &str| tensor.name.ends_with(end);
            let scale = match (&shape, shape.language()) {
                (_, Some(_)) if ends("lora_A.weight") => (1.0 / (3.0 * inputs)).sqrt(),
                (_, Some(_)) if ends("lora_B.weight") => 0.0,
                (_, Some(language)) if RESIDUAL.into_iter().any(ends) => {
                    0.02 / (2.0 * language.family.layers() as f32).sqrt()
                }
                (_, Some(_)) => 0.02,
                (Shape::Logistic(_), None) => 0.0,
                _ => (2.0 / inputs).sqrt(),
            };
            let mut rng = stream(key, index as u64);
            for value in values {
                *value = ((0..12).map(|_| uniform(&mut rng)).sum::<f32>() - 6.0) * scale;
            }
        } else if tensor.name.ends_with("weight") {
            values.fill(1.0);
        }
    }
    parameters
}
