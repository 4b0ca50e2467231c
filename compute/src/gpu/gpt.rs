//! Lays out the tensors of a GPT in GPU memory.

use super::arrangement::Arrangement;
use super::places::{BlockPlaces, Dense, Form, Places, Positions, padded};
use crate::cpu::norm::EPSILON;
use crate::model::GptShape;

/// Lays out a GPT with a sequence length of `window`.
pub(super) fn places(shape: &GptShape, window: usize, arrangement: &mut Arrangement) -> Places {
    let (c, layout) = (shape.width, shape.table().1);
    let mut place = |range: &std::ops::Range<usize>| arrangement.place(range, range.len());
    let matrices: Vec<_> = layout
        .blocks
        .iter()
        .map(|block| [&block.qkv, &block.projection, &block.expand, &block.contract].map(&mut place))
        .collect();
    let positions = place(&layout.positions);
    let tokens = arrangement.place(&layout.tokens, padded(shape.vocabulary) * c);
    arrangement.end_of_matrices();
    let mut place = |range: &std::ops::Range<usize>| arrangement.place(range, range.len());
    let blocks = layout.blocks.iter().zip(matrices).map(|(block, [qkv, projection, expand, contract])| {
        let mut dense = |weights, inputs, outputs, bias| Dense {
            weights,
            inputs,
            outputs,
            form: Form::Biased(place(bias)),
            adapters: None,
        };
        BlockPlaces {
            qkv: dense(qkv, c, 3 * c, &block.qkv_bias),
            projection: dense(projection, c, c, &block.projection_bias),
            expand: dense(expand, c, 4 * c, &block.expand_bias),
            contract: dense(contract, 4 * c, c, &block.contract_bias),
            head_gains: None,
            uses_rope: false,
        }
    });
    let blocks = blocks.collect();
    let pairs = layout.blocks.iter().flat_map(|block| {
        [block.norm1_gain.start..block.norm1_bias.end, block.norm2_gain.start..block.norm2_bias.end]
    });
    let last = layout.norm_gain.start..layout.norm_bias.end;
    let norms = pairs.chain([last]).map(|pair| place(&pair)).collect();
    Places {
        context: window,
        vocabulary: shape.vocabulary,
        width: c,
        heads: shape.heads,
        key_heads: shape.heads,
        depth: shape.head_width(),
        tokens,
        positions: Positions::Learned(positions),
        head: tokens,
        blocks,
        norms,
        centred: true,
        epsilon: EPSILON,
        end_of_blocks: positions.offset,
    }
}
