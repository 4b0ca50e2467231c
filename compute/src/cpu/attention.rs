//! Causal self-attention, one head of one sequence at a time, in blocks of query rows.
//!
//! Only the softmax's largest score and sum are kept: the backward pass recomputes the probabilities.

pub(super) mod by_head;

use super::Buffer;
use super::activations::Rows;
use super::math::{dot, exp, max, sum};
use super::matmul::{Matrix, Write, multiply_here};
use super::transpose::transpose;
use std::ops::Range;

/// Query rows handled at once.
pub(super) const QUERY_BLOCK: usize = 32;

/// The heads of one block of a model. A row of queries, keys and values is (H + 2K) D long.
#[derive(Clone, Copy)]
pub(crate) struct HeadShape {
    /// Heads of queries (H).
    pub heads: usize,
    /// Heads of keys and of values (K): each serves H / K neighbouring heads of queries.
    pub kv_heads: usize,
    /// Channels of one head (D).
    pub depth: usize,
}

impl HeadShape {
    /// Length of a row of queries, keys and values.
    pub(crate) fn row(self) -> usize {
        (self.heads + 2 * self.kv_heads) * self.depth
    }

    /// Length of a row of outputs (C).
    pub(crate) fn width(self) -> usize {
        self.heads * self.depth
    }

    /// Heads of queries that share a head of keys.
    pub(super) fn group(self) -> usize {
        self.heads / self.kv_heads
    }
}

/// Buffers of one tile of query rows.
pub(crate) struct Scratch {
    /// (QUERY_BLOCK, T)
    scores: Buffer,
    /// (QUERY_BLOCK, T)
    gradient: Buffer,
    /// (D, T)
    transposed: Buffer,
    /// (QUERY_BLOCK)
    means: Buffer,
}

impl Scratch {
    /// For sequences of at most `context` positions.
    pub(crate) fn new(shape: HeadShape, context: usize) -> Scratch {
        Scratch {
            scores: Buffer::zeros(QUERY_BLOCK * context),
            gradient: Buffer::zeros(QUERY_BLOCK * context),
            transposed: Buffer::zeros(shape.depth * context),
            means: Buffer::zeros(QUERY_BLOCK),
        }
    }
}

/// The buffers that attention uses in one transformer block.
pub(crate) struct Heads<'a> {
    /// (R, (H + 2K) D): queries, keys, values.
    pub qkv: &'a [f32],
    /// (H, R)
    pub largest: &'a mut [f32],
    /// (H, R)
    pub inverse_sum: &'a mut [f32],
    /// Buffers of one tile.
    pub scratch: &'a mut Scratch,
    pub shape: HeadShape,
}

/// The location of one block of query rows, `start..end`, of one head.
#[derive(Clone, Copy)]
struct Tile {
    /// First row of the sequence.
    first_row: usize,
    /// Rows of the sequence.
    length: usize,
    start: usize,
    end: usize,
    head: usize,
    shape: HeadShape,
}

impl Tile {
    fn rows(&self) -> usize {
        self.end - self.start
    }

    /// `part` 0, 1, 2: queries, keys, values; rows `from..to` of the sequence.
    fn part<'b>(&self, qkv: &'b [f32], part: usize, from: usize, to: usize) -> Matrix<'b> {
        Matrix::new(&qkv[self.part_offset(part, from)..], to - from, self.shape.depth, self.shape.row())
    }

    fn part_offset(&self, part: usize, row: usize) -> usize {
        let HeadShape { heads, kv_heads, depth } = self.shape;
        let shared = self.head / self.shape.group();
        let head = [self.head, heads + shared, heads + kv_heads + shared][part];
        (self.first_row + row) * self.shape.row() + head * depth
    }

    /// Index of this tile's first value in a buffer (R, C).
    fn output_offset(&self) -> usize {
        (self.first_row + self.start) * self.shape.width() + self.head * self.shape.depth
    }

    /// Where this tile's rows lie in a buffer (H, R).
    fn kept(&self, rows: Rows) -> Range<usize> {
        let first = self.head * rows.count() + self.first_row + self.start;
        first..first + self.rows()
    }

    fn scale(&self) -> f32 {
        1.0 / (self.shape.depth as f32).sqrt()
    }

    /// Whether this is the first query head that uses its key-value head.
    fn is_first_of_group(&self) -> bool {
        self.head.is_multiple_of(self.shape.group())
    }
}

/// Calls `each` for every block of query rows of every head of every sequence, in order.
fn for_each_tile(rows: Rows, shape: HeadShape, mut each: impl FnMut(Tile)) {
    for sequence in rows.sequences() {
        let length = sequence.len();
        for head in 0..shape.heads {
            let mut start = 0;
            while start < length {
                let end = (start + QUERY_BLOCK).min(length);
                each(Tile { first_row: sequence.start, length, start, end, head, shape });
                start = end;
            }
        }
    }
}

vectorised! {
    /// Turns scores (rows, `keys`) into probabilities: row i sees keys 0 ..= `start` + i, the others become 0.
    pub(super) fn softmax(scores: &mut [f32], keys: usize, start: usize, largest: &mut [f32], inverse_sum: &mut [f32]) {
        for (i, row) in scores.chunks_exact_mut(keys).enumerate() {
            let (seen, hidden) = row.split_at_mut(start + i + 1);
            let top = max(seen);
            for value in seen.iter_mut() {
                *value = exp::<FMA>(*value - top);
            }
            let inverse = 1.0 / sum(seen);
            for value in seen.iter_mut() {
                *value *= inverse;
            }
            hidden.fill(0.0);
            largest[i] = top;
            inverse_sum[i] = inverse;
        }
    }
}

vectorised! {
    /// Recomputes the probabilities of [`softmax`] from transposed scores (keys, `queries`). Key j is visible to the
    /// queries from j - `start` on, and the others get 0.
    fn softmax_again(scores: &mut [f32], queries: usize, start: usize, largest: &[f32], inverse_sum: &[f32]) {
        for (key, row) in scores.chunks_exact_mut(queries).enumerate() {
            let first = key.saturating_sub(start);
            let (hidden, seen) = row.split_at_mut(first);
            hidden.fill(0.0);
            for ((value, top), inverse) in seen.iter_mut().zip(&largest[first..]).zip(&inverse_sum[first..]) {
                *value = exp::<FMA>(*value - top) * inverse;
            }
        }
    }
}

vectorised! {
    /// Turns the transposed `gradient` (keys, queries) of the probabilities into that of the scores, where `means`
    /// (queries) is the probabilities' mean of it.
    fn softmax_backward(probabilities: &[f32], gradient: &mut [f32], means: &[f32]) {
        let _ = FMA;
        let queries = means.len();
        let rows = probabilities.chunks_exact(queries).zip(gradient.chunks_exact_mut(queries));
        for (probabilities, gradient) in rows {
            for ((gradient, probability), mean) in gradient.iter_mut().zip(probabilities).zip(means) {
                *gradient = probability * (*gradient - mean);
            }
        }
    }
}

vectorised! {
    /// `means` = the products of the rows of `a` and `b`, of `head_width` values each, `width` apart.
    fn row_products(a: &[f32], b: &[f32], width: usize, head_width: usize, means: &mut [f32]) {
        for (i, mean) in means.iter_mut().enumerate() {
            let place = i * width..i * width + head_width;
            *mean = dot::<FMA>(&a[place.clone()], &b[place]);
        }
    }
}

/// `out` (R, C) = the heads' outputs.
pub(crate) fn attention(heads: Heads<'_>, rows: Rows, out: &mut [f32]) {
    let Heads { qkv, largest, inverse_sum, scratch, shape } = heads;
    let (width, depth) = (shape.width(), shape.depth);
    for_each_tile(rows, shape, |tile| {
        let keys = tile.end;
        let scores = &mut scratch.scores[..tile.rows() * keys];
        let transposed = &mut scratch.transposed[..depth * tile.length];
        if tile.start == 0 && tile.is_first_of_group() {
            transpose(
                &qkv[tile.part_offset(1, 0)..],
                tile.length,
                depth,
                shape.row(),
                transposed,
                tile.length,
            );
        }
        let queries = tile.part(qkv, 0, tile.start, tile.end);
        let transposed_keys = Matrix::new(transposed, depth, keys, tile.length);
        multiply_here(scores, keys, Write::Replace, tile.scale(), queries, transposed_keys);
        let kept = tile.kept(rows);
        softmax(scores, keys, tile.start, &mut largest[kept.clone()], &mut inverse_sum[kept]);
        let probabilities = Matrix::new(scores, tile.rows(), keys, keys);
        let values = tile.part(qkv, 2, 0, keys);
        multiply_here(&mut out[tile.output_offset()..], width, Write::Replace, 1.0, probabilities, values);
    });
}

/// `qkv_gradient` (R, (H + 2K) D) = gradient of the queries, keys and values, given the outputs (R, C) and their gradients.
///
/// Scores are handled transposed, (keys, queries): so four of the five products have contiguous operands.
pub(crate) fn attention_backward(
    heads: Heads<'_>,
    rows: Rows,
    outputs: &[f32],
    output_gradients: &[f32],
    qkv_gradient: &mut [f32],
) {
    let Heads { qkv, largest, inverse_sum, scratch, shape } = heads;
    let (width, depth, stride) = (shape.width(), shape.depth, shape.row());
    for_each_tile(rows, shape, |tile| {
        let (keys, queries) = (tile.end, tile.rows());
        let scores = &mut scratch.scores[..keys * queries];
        let gradient = &mut scratch.gradient[..keys * queries];
        let transposed = &mut scratch.transposed[..depth * queries];
        let (all_keys, all_values) = (tile.part(qkv, 1, 0, keys), tile.part(qkv, 2, 0, keys));

        transpose(&qkv[tile.part_offset(0, tile.start)..], queries, depth, stride, transposed, queries);
        let transposed_queries = Matrix::new(transposed, depth, queries, queries);
        multiply_here(scores, queries, Write::Replace, tile.scale(), all_keys, transposed_queries);
        let kept = tile.kept(rows);
        softmax_again(scores, queries, tile.start, &largest[kept.clone()], &inverse_sum[kept]);

        let place = tile.output_offset();
        let out_gradient = &output_gradients[place..];
        transpose(out_gradient, queries, depth, width, transposed, queries);
        multiply_here(
            gradient,
            queries,
            Write::Replace,
            1.0,
            all_values,
            Matrix::new(transposed, depth, queries, queries),
        );
        let means = &mut scratch.means[..queries];
        row_products(&outputs[place..], out_gradient, width, depth, means);
        softmax_backward(scores, gradient, means);

        let out_gradient = Matrix::new(out_gradient, queries, depth, width);
        let query_rows = tile.part(qkv, 0, tile.start, tile.end);
        for (part, left, right, scale) in
            [(2, &*scores, out_gradient, 1.0), (1, &*gradient, query_rows, tile.scale())]
        {
            // Earlier tiles have already written to earlier keys, and earlier heads of the group to all keys.
            let own = if tile.is_first_of_group() { Write::Replace } else { Write::Add };
            for (from, to, write) in [(0, tile.start, Write::Add), (tile.start, keys, own)] {
                if from < to {
                    let left = Matrix::new(&left[from * queries..], to - from, queries, queries);
                    let into = &mut qkv_gradient[tile.part_offset(part, from)..];
                    multiply_here(into, stride, write, scale, left, right);
                }
            }
        }
        transpose(gradient, keys, queries, queries, scores, keys);
        let gradient = Matrix::new(scores, queries, keys, keys);
        let into = &mut qkv_gradient[tile.part_offset(0, tile.start)..];
        multiply_here(into, stride, Write::Replace, tile.scale(), gradient, all_keys);
    });
}
