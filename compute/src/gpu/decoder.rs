//! Lays out the tensors of a Llama-style model in GPU memory.

use super::arrangement::{Arrangement, Place};
use super::pairs::Pairs;
use super::places::{BlockPlaces, Dense, Form, Places, Positions, padded};
use crate::model::DecoderShape;

/// Lays out a model with a sequence length of `window`.
pub(super) fn places(shape: &DecoderShape, window: usize, arrangement: &mut Arrangement) -> Places {
    let (c, hidden, layout) = (shape.width, shape.hidden, shape.table().1);
    // Queries and keys are rotated in pairs, and values are not. With biases, per-head norms or partial rotation,
    // a separate kernel does that.
    let rotated = match shape.biases || shape.head_norms || shape.rotates_partly() {
        true => Pairs::NONE,
        false => Pairs { end: (shape.heads + shape.kv_heads) * shape.head_width, span: shape.head_width },
    };
    let gated = Pairs { end: 2 * hidden, span: 2 * hidden };
    let mut place = |range: &std::ops::Range<usize>| arrangement.place(range, range.len());
    let dense = |weights: Place, inputs, pairs| Dense {
        weights,
        inputs,
        outputs: weights.len / inputs,
        form: Form::Transposed { pairs, bias: None },
        adapters: None,
    };
    let blocks = layout.blocks.iter().enumerate().map(|(layer, block)| BlockPlaces {
        qkv: dense(place(&block.qkv), c, rotated),
        projection: dense(place(&block.projection), shape.attended(), Pairs::NONE),
        expand: dense(place(&block.expand), c, gated),
        contract: dense(place(&block.contract), hidden, Pairs::NONE),
        head_gains: None,
        uses_rope: shape.rope.uses_rope(layer),
    });
    let mut blocks: Vec<BlockPlaces> = blocks.collect();
    let table = padded(shape.vocabulary) * c;
    let tokens = arrangement.place(&layout.tokens, table);
    let head = if shape.tied { tokens } else { arrangement.place(&layout.head, table) };
    arrangement.end_of_matrices();
    for (places, block) in blocks.iter_mut().zip(&layout.blocks) {
        let mut vector = |range: &std::ops::Range<usize>| arrangement.place(range, range.len());
        if shape.biases {
            places.qkv.form = Form::Transposed { pairs: rotated, bias: Some(vector(&block.qkv_bias)) };
        }
        places.head_gains = shape.head_norms.then(|| vector(&block.head_gains));
    }
    let gains = layout.blocks.iter().flat_map(|block| [&block.norm1, &block.norm2]).chain([&layout.norm]);
    let norms = gains.map(|gain| arrangement.place(gain, c)).collect();
    Places {
        context: window,
        vocabulary: shape.vocabulary,
        width: c,
        heads: shape.heads,
        key_heads: shape.kv_heads,
        depth: shape.head_width,
        tokens,
        positions: Positions::Rotary(shape.rope),
        head,
        blocks,
        norms,
        centred: false,
        epsilon: shape.norm_epsilon(),
        end_of_blocks: tokens.offset,
    }
}
