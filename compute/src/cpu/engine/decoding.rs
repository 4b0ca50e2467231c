//! Incremental decoding: computes the logits after a context, and reuses the keys and values of the previous one.

use super::text::TextPasses;
use super::{CpuEngine, EngineError, check_tokens, checked_logits};
use crate::model::LanguageShape;
use crate::model::{Family, RopeScaling};

/// The most positions per pass, which bounds the memory for a long prompt.
const CHUNK: usize = 256;

/// A language model with a KV cache. It borrows the engine, so the parameters cannot change under the cache.
pub(crate) struct Decoding<'a> {
    engine: &'a CpuEngine,
    shape: LanguageShape,
    passes: TextPasses,
    /// The tokens whose keys and values are cached.
    cached: Vec<u32>,
}

impl<'a> Decoding<'a> {
    /// For contexts of up to `window` tokens, or as many as the model supports if that is fewer.
    pub(crate) fn new(engine: &'a CpuEngine, window: usize) -> Result<Decoding<'a>, EngineError> {
        let shape = engine.shape().language().ok_or(EngineError::Kind { model: engine.shape().name() })?;
        let longest = match shape.family {
            // A longer window would switch to other frequencies than those that the model was trained with.
            Family::Decoder(decoder)
                if let Some(RopeScaling::LongRope { original, .. }) = decoder.rope.scaling
                    && shape.window <= original =>
            {
                original.min(shape.family.longest_window())
            }
            _ => shape.family.longest_window(),
        };
        let shape = LanguageShape { window: window.clamp(1, longest), ..shape };
        let passes = TextPasses::new(&shape, engine.trained.token_layout(), CHUNK.min(shape.window));
        Ok(Decoding {
            engine,
            shape,
            passes: passes.with_cache(&shape, engine.pool.threads()),
            cached: Vec::new(),
        })
    }

    /// The longest context.
    pub(crate) fn window(&self) -> usize {
        self.shape.window
    }

    /// The logits (V) after `context`. Only the tokens after its common prefix with the previous context are computed.
    pub(crate) fn logits(&mut self, context: &[u32]) -> Result<Vec<f32>, EngineError> {
        let Decoding { engine, shape, passes, cached } = self;
        if context.is_empty() || context.len() > shape.window {
            return Err(EngineError::TokenCount {
                expected: format!("1 to {}", shape.window),
                got: context.len(),
            });
        }
        check_tokens(context, shape.family.vocabulary())?;
        let common = cached.iter().zip(context).take_while(|(cached, token)| cached == token).count();
        // The last token always needs a pass, because logits are not cached.
        cached.truncate(common.min(context.len() - 1));
        let values = engine.base.with(&engine.parameters);
        let mut logits = Vec::new();
        for chunk in context[cached.len()..].chunks(CHUNK) {
            logits = checked_logits(engine.pool.install(|| passes.last_logits(values, cached.len(), chunk)))?;
            cached.extend_from_slice(chunk);
        }
        Ok(logits)
    }
}
