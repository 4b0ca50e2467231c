//! Generates text from a language model, with a KV cache, temperature and top-k sampling.

use crate::cpu::math::exp;
use crate::cpu::{CpuEngine, Decoding};
use crate::engine::EngineError;
use crate::rng;
use rand_chacha::ChaCha8Rng;
use thiserror::Error;

/// How the next token is sampled.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampling {
    /// Logits are divided by it; 0 always takes the likeliest token.
    pub temperature: f32,
    /// Samples only from this many of the likeliest tokens, or from all if it is `None`.
    pub top_k: Option<usize>,
    /// The same seed, model and prompt give the same text on one machine.
    pub seed: u64,
}

impl Default for Sampling {
    fn default() -> Sampling {
        Sampling { temperature: 0.8, top_k: Some(40), seed: 0 }
    }
}

/// Why generation failed.
#[derive(Debug, Error)]
pub enum SampleError {
    /// The temperature is negative or not finite.
    #[error("temperature {0} must be finite and not negative")]
    Temperature(f32),
    /// Top-k leaves no token.
    #[error("top-k must be at least 1")]
    TopK,
    /// The prompt holds no token.
    #[error("the prompt is empty")]
    EmptyPrompt,
    /// The model could not run.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// Generates `count` tokens after `prompt`, and passes each to `each`. The model sees the last T tokens.
///
/// # Errors
/// Fails if the prompt is empty, a token is outside the vocabulary, a sampling option is invalid, or the logits are
/// not finite.
pub fn generate(
    engine: &mut CpuEngine,
    prompt: &[u32],
    count: usize,
    sampling: &Sampling,
    mut each: impl FnMut(u32),
) -> Result<Vec<u32>, SampleError> {
    let window = engine.shape().text().map_or(1, |text| text.context);
    let mut generator = Generator { stride: 1, ..Generator::new(engine, window, sampling)? };
    if prompt.is_empty() {
        return Err(SampleError::EmptyPrompt);
    }
    let mut tokens = prompt.to_vec();
    for _ in 0..count {
        let token = generator.next_token(&tokens)?;
        each(token);
        tokens.push(token);
    }
    Ok(tokens.split_off(prompt.len()))
}

/// A window of more tokens than this moves by a quarter at a time, because every move invalidates the KV cache.
const SHORT_WINDOW: usize = 256;

/// Generates one token at a time. The caller keeps the text, and so decides where it stops.
pub struct Generator<'a> {
    decoding: Decoding<'a>,
    sampling: Sampling,
    random: ChaCha8Rng,
    /// How many tokens the window moves at once when the text outgrows it.
    stride: usize,
}

impl std::fmt::Debug for Generator<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Generator").field("sampling", &self.sampling).finish_non_exhaustive()
    }
}

impl<'a> Generator<'a> {
    /// A generator that sees at most `window` tokens, or as many as the model supports if that is fewer. The window may
    /// be longer than the engine's training sequences.
    ///
    /// # Errors
    /// Fails if a sampling option is invalid, or this is not a language model.
    pub fn new(
        engine: &'a CpuEngine,
        window: usize,
        sampling: &Sampling,
    ) -> Result<Generator<'a>, SampleError> {
        if !sampling.temperature.is_finite() || sampling.temperature < 0.0 {
            return Err(SampleError::Temperature(sampling.temperature));
        }
        if sampling.top_k == Some(0) {
            return Err(SampleError::TopK);
        }
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&sampling.seed.to_le_bytes());
        let decoding = Decoding::new(engine, window)?;
        let stride = if decoding.window() > SHORT_WINDOW { decoding.window() / 4 } else { 1 };
        Ok(Generator { decoding, sampling: *sampling, random: rng::stream(seed, 0), stride })
    }

    /// The most tokens that the model sees.
    #[must_use]
    pub fn window(&self) -> usize {
        self.decoding.window()
    }

    /// Samples the token that follows `text`, or the end of it that fits the window. Tokens that the previous call's
    /// text also began with are not computed again.
    ///
    /// # Errors
    /// Fails if the text is empty, a token is outside the vocabulary, or the logits are not finite.
    pub fn next_token(&mut self, text: &[u32]) -> Result<u32, SampleError> {
        if text.is_empty() {
            return Err(SampleError::EmptyPrompt);
        }
        let start = text.len().saturating_sub(self.window()).next_multiple_of(self.stride);
        let logits = self.decoding.logits(&text[start..])?;
        Ok(sample_token(&logits, &self.sampling, &mut self.random))
    }
}

/// Samples one token from finite logits.
fn sample_token(logits: &[f32], sampling: &Sampling, random: &mut ChaCha8Rng) -> u32 {
    let mut order: Vec<u32> = (0..logits.len() as u32).collect();
    // Sort by descending logit, and break ties by token ID so that the order is deterministic.
    let by_logit = |a: &u32, b: &u32| logits[*b as usize].total_cmp(&logits[*a as usize]).then(a.cmp(b));
    let kept = if sampling.temperature == 0.0 { 1 } else { sampling.top_k.unwrap_or(logits.len()) };
    if kept < order.len() {
        order.select_nth_unstable_by(kept, by_logit);
        order.truncate(kept);
    }
    order.sort_unstable_by(by_logit);
    let largest = logits[order[0] as usize];
    let inverse = if sampling.temperature == 0.0 { 0.0 } else { 1.0 / sampling.temperature };
    let weights: Vec<f32> =
        order.iter().map(|token| exp::<false>((logits[*token as usize] - largest) * inverse)).collect();
    let mut left = rng::uniform(random) * weights.iter().sum::<f32>();
    for (token, weight) in order.iter().zip(&weights) {
        left -= weight;
        if left < 0.0 {
            return *token;
        }
    }
    order[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_follow_temperature_and_top_k() {
        let logits = [0.0, 2.0, 1.0, -50.0];
        let count = |temperature, top_k| {
            let mut random = rng::stream([5; 32], 0);
            let mut counts = [0_u32; 4];
            for _ in 0..20_000 {
                counts[sample_token(&logits, &Sampling { temperature, top_k, seed: 0 }, &mut random)
                    as usize] += 1;
            }
            counts
        };
        assert_eq!(count(0.0, None), [0, 20_000, 0, 0]);
        assert_eq!(count(1.0, Some(1)), [0, 20_000, 0, 0]);
        let two = count(1.0, Some(2));
        assert_eq!((two[0], two[3]), (0, 0));
        // e / (1 + e) = .731
        assert!((f64::from(two[1]) / 20_000.0 - 0.731).abs() < 0.015);
        let all = count(1.0, Some(99));
        // Softmax of 0, 2, 1: .090, .665, .245.
        for (got, expected) in all.iter().zip([0.090, 0.665, 0.245, 0.0]) {
            assert!((f64::from(*got) / 20_000.0 - expected).abs() < 0.015);
        }
    }
}
