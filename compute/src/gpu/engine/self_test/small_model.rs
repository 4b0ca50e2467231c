//! A small model that needs the same kernels as a session's.

use super::random;
use crate::data::Gathered;
use crate::model::{
    Adapters, DecoderShape, Family, GptShape, LanguageShape, MlpShape, Rope, Shape, TrainedShape,
};

pub(super) const BATCH: usize = 3;
/// More than one tile of attention.
const CONTEXT: usize = 70;
const VOCABULARY: usize = 67;

/// A model with the head width and the features of `real`, and a batch for it.
pub(super) fn like(real: &TrainedShape) -> (TrainedShape, Gathered) {
    let Some(language) = real.shape().language() else {
        let rows = Gathered::Rows { features: random(BATCH * 13), labels: (0..BATCH as u32).collect() };
        return (MlpShape { inputs: 13, hidden: 30, layers: 1, classes: BATCH }.into(), rows);
    };
    let (context, vocabulary) = (CONTEXT, VOCABULARY);
    let family = match language.family {
        Family::Gpt(real) => {
            let heads = 32_usize.div_ceil(real.head_width());
            Family::Gpt(GptShape { layers: 1, heads, width: heads * real.head_width(), context, vocabulary })
        }
        Family::Decoder(real) => {
            // With a block that has no RoPE, if the real model has some.
            let skipped = if real.rope.skipped > 0 { 2 } else { 0 };
            Family::Decoder(DecoderShape {
                layers: skipped.max(1),
                heads: 2,
                kv_heads: if real.kv_heads < real.heads { 1 } else { 2 },
                width: 32,
                hidden: 48,
                context,
                vocabulary,
                rope: Rope { skipped, ..real.rope },
                sliding: None,
                ..real
            })
        }
    };
    let adapters = language.adapters.map(|_| Adapters { rank: 8, alpha: 16 });
    let small = TrainedShape::from(Shape::from(LanguageShape { family, window: context, adapters }));
    let tokens = (0..BATCH * (context + 1)).map(|at| (at * at / 3 % vocabulary) as u32).collect();
    (small.with_token_rows(real.token_layout().map(|_| 0..4)), Gathered::Tokens(tokens))
}
