//! The activation buffers of one worker thread, which the forward pass fills and the backward pass reads. They are
//! allocated once.

use super::Buffer;
use super::attention::{HeadShape, Heads, Scratch, attention, attention_backward, by_head};
use super::head::{Head, HeadWeights};
use super::kv_cache::KvCache;
use super::products::Products;
use super::tasks;
use crate::model::{DecoderShape, Family, GptShape, LanguageShape};
use std::ops::Range;

/// The most values (1 GiB) that the blocks keep for a backward pass by default. Beyond it they are recomputed, which gives the
/// same bits. The planner in `driftless-protocol` has a copy of this constant.
const MOST_KEPT: usize = 1 << 28;

/// The rows of one pass: sequences that follow each other, each at most as long as the model's context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rows<'a> {
    /// The end of each sequence.
    pub ends: &'a [usize],
    /// The position of a sequence's first row. It is 0 unless earlier positions are in the KV cache.
    pub past: usize,
}

impl<'a> Rows<'a> {
    /// Sequences that start at position 0.
    pub(crate) fn new(ends: &'a [usize]) -> Rows<'a> {
        Rows { ends, past: 0 }
    }

    /// R, the number of rows.
    pub(crate) fn count(self) -> usize {
        self.ends.last().copied().unwrap_or(0)
    }

    /// The rows of each sequence.
    pub(crate) fn sequences(self) -> impl Iterator<Item = Range<usize>> {
        std::iter::once(&0).chain(self.ends).zip(self.ends).map(|(start, end)| *start..*end)
    }

    /// The position of each row.
    pub(crate) fn positions(self) -> impl Iterator<Item = usize> {
        self.sequences().flat_map(move |sequence| self.past..self.past + sequence.len())
    }
}

/// The rows of a pass that the head runs on.
#[derive(Default)]
pub(crate) struct Targets {
    /// In ascending order.
    pub rows: Vec<usize>,
    /// The token that each of them predicts.
    pub tokens: Vec<u32>,
}

/// Which activations a forward pass keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Everything that a backward pass needs.
    Everything,
    /// As [`Keep::Latest`], and each block's input, from which the backward pass recomputes the rest.
    Inputs,
    /// Only what the next stage and the head need. Two stages and one block are reused, and the other buffers are
    /// never touched.
    Latest,
}

impl Keep {
    /// The buffer index of a stage of the residual stream.
    pub(crate) fn stage(self, stage: usize) -> usize {
        if self == Keep::Everything { stage } else { stage % 2 }
    }

    /// The buffer index of a block's activations.
    pub(crate) fn layer(self, layer: usize) -> usize {
        if self == Keep::Everything { layer } else { 0 }
    }
}

/// The model dimensions that determine the buffer sizes.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    pub layers: usize,
    /// C
    pub width: usize,
    /// Determines the length of a row of queries, keys and values.
    pub heads: HeadShape,
    /// Length of a row of the feed-forward part before its activation (E): 4C or 2I.
    pub expanded: usize,
    /// The same after it (A): 4C or I.
    pub active: usize,
    pub context: usize,
    pub vocabulary: usize,
    /// Whether the norms subtract the mean (layer norm rather than RMS norm).
    pub centred: bool,
    /// Whether each head of queries and keys is normalised.
    pub head_norms: bool,
    /// The LoRA rank, or 0 without adapters.
    pub rank: usize,
}

impl From<&LanguageShape> for Sizes {
    fn from(shape: &LanguageShape) -> Sizes {
        let (heads, expanded, active, centred, head_norms) = match &shape.family {
            Family::Gpt(shape @ GptShape { heads, width, .. }) => {
                let heads = HeadShape { heads: *heads, kv_heads: *heads, depth: shape.head_width() };
                (heads, 4 * width, 4 * width, true, false)
            }
            Family::Decoder(DecoderShape { heads, kv_heads, head_width, hidden, head_norms, .. }) => {
                let heads = HeadShape { heads: *heads, kv_heads: *kv_heads, depth: *head_width };
                (heads, 2 * hidden, *hidden, false, *head_norms)
            }
        };
        Sizes {
            layers: shape.family.layers(),
            width: shape.family.width(),
            heads,
            expanded,
            active,
            context: shape.window,
            vocabulary: shape.family.vocabulary(),
            centred,
            head_norms,
            rank: shape.adapters.map_or(0, |adapters| adapters.rank),
        }
    }
}

impl Sizes {
    /// What a training pass over `rows` rows keeps.
    pub(crate) fn keep_for_training(self, rows: usize) -> Keep {
        let Sizes { layers, width, heads, expanded, .. } = self;
        let block = 4 * width + heads.row() + heads.width() + expanded;
        if (layers * block).saturating_mul(rows) > MOST_KEPT { Keep::Inputs } else { Keep::Everything }
    }
}

/// Buffers of one worker. A *stage* is a point of the residual stream with its norm: 2l before attention of block l,
/// 2l + 1 before its feed-forward part, 2L before the head. If activations are recomputed, the buffers hold only two
/// stages and one block.
pub(crate) struct Activations {
    layers: usize,
    /// Rows that the buffers hold.
    pub rows: usize,
    /// Which activations the last forward pass kept.
    pub keep: Keep,
    pub keep_for_training: Keep,
    /// (L, R, C): each block's input, if activations are recomputed.
    inputs: Buffer,
    /// (2L + 1, R, C): the residual stream at each stage.
    pub residual: Buffer,
    /// (2L + 1, R, C): its norm.
    pub normed: Buffer,
    /// (2L + 1, R): the norms' means. Empty for RMS norm.
    pub mean: Buffer,
    /// (2L + 1, R): 1 / standard deviation, or 1 / root mean square.
    pub inverse: Buffer,
    /// (L, R, (H + 2K) D): queries, keys, values.
    pub qkv: Buffer,
    /// (L, R, (H + K) D): queries and keys before their per-head norms. Empty if the model has none.
    pub unnormed: Buffer,
    /// (L, R, H + K): 1 / root mean square of each of their heads.
    pub head_inverse: Buffer,
    /// (L, R, H D): the heads' outputs.
    pub attended: Buffer,
    /// (L, H, R): the largest score of each softmax row.
    pub largest: Buffer,
    /// (L, H, R): 1 / its sum.
    pub inverse_sum: Buffer,
    /// (L, R, E): the feed-forward part before its activation, bias included.
    pub expanded: Buffer,
    /// (R, A): after it; recomputed by the backward pass.
    pub active: Buffer,
    /// (R, E or (H + 2K) D): gradients of `expanded`, then of `qkv`.
    pub wide_gradient: Buffer,
    /// (R, C or H D): a branch's output, or an intermediate gradient.
    pub narrow: Buffer,
    /// (R, C): the gradient of the residual stream.
    pub running: Buffer,
    /// (E or 3 H D, R): a transposed operand of a weight's gradient, or attention's results by head.
    pub transposed: Buffer,
    /// (3, R, r): the activation between the two matrices of each of a product's LoRA adapters, or its gradient.
    pub low: Buffer,
    /// Attention's scratch space.
    scratch: Scratch,
    heads: HeadShape,
    /// The output head's scratch space.
    head: Head,
    /// How a forward pass multiplies by the weights.
    pub products: Products,
    /// The keys and values of earlier passes, when generating text.
    pub cache: Option<KvCache>,
}

impl Activations {
    /// Buffers for `rows` rows of a model.
    pub(crate) fn new(sizes: Sizes, rows: usize, keep_for_training: Keep) -> Activations {
        let Sizes { layers, width: c, heads, expanded, active, .. } = sizes;
        let (l, stages, inputs) = match keep_for_training {
            Keep::Everything => (layers, 2 * layers + 1, 0),
            Keep::Inputs | Keep::Latest => (1, 2, layers),
        };
        let wide = expanded.max(heads.row());
        let normed_heads = if sizes.head_norms { l * rows * (heads.heads + heads.kv_heads) } else { 0 };
        Activations {
            layers,
            rows,
            keep: keep_for_training,
            keep_for_training,
            inputs: Buffer::zeros(inputs * rows * c),
            residual: Buffer::zeros(stages * rows * c),
            normed: Buffer::zeros(stages * rows * c),
            mean: Buffer::zeros(if sizes.centred { stages * rows } else { 0 }),
            inverse: Buffer::zeros(stages * rows),
            qkv: Buffer::zeros(l * rows * heads.row()),
            unnormed: Buffer::zeros(normed_heads * heads.depth),
            head_inverse: Buffer::zeros(normed_heads),
            attended: Buffer::zeros(l * rows * heads.width()),
            largest: Buffer::zeros(l * heads.heads * rows),
            inverse_sum: Buffer::zeros(l * heads.heads * rows),
            expanded: Buffer::zeros(l * rows * expanded),
            active: Buffer::zeros(rows * active),
            wide_gradient: Buffer::zeros(rows * wide),
            narrow: Buffer::zeros(rows * c.max(heads.width())),
            running: Buffer::zeros(rows * c),
            transposed: Buffer::zeros(rows * expanded.max(3 * heads.width())),
            low: Buffer::zeros(3 * rows * sizes.rank),
            scratch: Scratch::new(heads, sizes.context),
            heads,
            head: Head::new(sizes.vocabulary, rows),
            products: Products::Training,
            cache: None,
        }
    }

    /// Keeps the `len` values of a block's input, if the backward pass will recompute the block.
    pub(super) fn keep_input(&mut self, layer: usize, len: usize) {
        if self.keep == Keep::Inputs {
            self.inputs[part(layer, len)].copy_from_slice(&self.residual[..len]);
        }
    }

    /// Puts a block's input back into the first stage's buffer.
    pub(super) fn restore_input(&mut self, layer: usize, len: usize) {
        self.residual[..len].copy_from_slice(&self.inputs[part(layer, len)]);
    }

    /// Moves the last norm's output for the targets to the front of its stage, and returns where that begins.
    fn gather(&mut self, targets: &Targets, c: usize) -> usize {
        let start = self.keep.stage(2 * self.layers) * self.rows * c;
        for (into, row) in targets.rows.iter().enumerate().filter(|(into, row)| into != *row) {
            self.normed[start..].copy_within(part(*row, c), into * c);
        }
        start
    }

    /// The sum of nats of `targets` after a forward pass.
    pub(crate) fn loss(&mut self, weights: HeadWeights<'_>, targets: &Targets) -> f64 {
        let start = self.gather(targets, weights.table.columns());
        self.head.loss(&self.normed[start..], weights, &targets.tokens)
    }

    /// The same sum. Leaves the gradient of the sum times `scale` for all `rows` of the last norm in `narrow`, and
    /// that of the head's trained weights in `trained`.
    pub(crate) fn head_gradient(
        &mut self,
        weights: HeadWeights<'_>,
        targets: &Targets,
        rows: Rows<'_>,
        scale: f32,
        trained: Option<&mut [f32]>,
    ) -> f64 {
        let c = weights.table.columns();
        let start = self.gather(targets, c);
        let Activations { head, normed, narrow, .. } = self;
        let nats = head.gradient(&normed[start..], weights, &targets.tokens, scale, narrow, trained);
        // Move the gradients back to their rows, the last one first. All other rows get zeros.
        let mut end = rows.count();
        for (from, row) in targets.rows.iter().enumerate().rev() {
            narrow.copy_within(part(from, c), row * c);
            narrow[(row + 1) * c..end * c].fill(0.0);
            end = *row;
        }
        narrow[..end * c].fill(0.0);
        nats
    }

    /// The logits (V) of the last row after a forward pass.
    pub(crate) fn last_logits(&self, weights: HeadWeights<'_>, rows: Rows<'_>) -> Vec<f32> {
        let last = self.keep.stage(2 * self.layers) * self.rows + rows.count() - 1;
        let mut logits = vec![0.0; weights.table.rows()];
        weights.logits(self.products, &self.normed[last * weights.table.columns()..], 1, &mut logits);
        logits
    }

    /// Attention over the queries, keys and values of a layer, into its `attended`.
    pub(super) fn attend(&mut self, layer: usize, rows: Rows) {
        let (r, place, row) = (rows.count(), self.keep.layer(layer), self.heads.row());
        let width = self.heads.width();
        let qkv = &self.qkv[place * self.rows * row..][..r * row];
        let out = &mut self.attended[place * self.rows * width..][..r * width];
        if let Some(cache) = &mut self.cache {
            return cache.attend(layer, rows.past, qkv, out);
        }
        let kept = part(place, self.heads.heads * self.rows);
        let heads = Heads {
            qkv,
            largest: &mut self.largest[kept.clone()],
            inverse_sum: &mut self.inverse_sum[kept],
            scratch: &mut self.scratch,
            shape: self.heads,
        };
        if tasks::are_split() {
            by_head::attention(heads, rows, out, &mut self.transposed);
        } else {
            attention(heads, rows, out);
        }
    }

    /// From `narrow`, the gradient of a layer's `attended`, to `wide_gradient`, that of its queries, keys and values.
    pub(super) fn attend_backward(&mut self, layer: usize, rows: Rows) {
        let (r, row, width) = (rows.count(), self.heads.row(), self.heads.width());
        let layer = self.keep.layer(layer);
        let kept = part(layer, self.heads.heads * self.rows);
        let heads = Heads {
            qkv: &self.qkv[layer * self.rows * row..][..r * row],
            largest: &mut self.largest[kept.clone()],
            inverse_sum: &mut self.inverse_sum[kept],
            scratch: &mut self.scratch,
            shape: self.heads,
        };
        let outputs = &self.attended[layer * self.rows * width..][..r * width];
        let into = &mut self.wide_gradient[..r * row];
        if tasks::are_split() {
            by_head::attention_backward(heads, rows, [outputs, &self.narrow], into, &mut self.transposed);
        } else {
            attention_backward(heads, rows, outputs, &self.narrow, into);
        }
    }
}

/// Part `index` of a buffer cut into parts of `size`.
pub(crate) fn part(index: usize, size: usize) -> Range<usize> {
    index * size..(index + 1) * size
}

/// The first `len` values of parts `from` and `into`, two different ones, of a buffer cut into parts of `size`.
pub(super) fn two_parts(
    buffer: &mut [f32],
    [from, into]: [usize; 2],
    size: usize,
    len: usize,
) -> (&[f32], &mut [f32]) {
    let (before, after) = buffer.split_at_mut(from.max(into) * size);
    if from < into {
        (&before[from * size..][..len], &mut after[..len])
    } else {
        (&after[..len], &mut before[into * size..][..len])
    }
}
