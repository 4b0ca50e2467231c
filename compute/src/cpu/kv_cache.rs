//! Attention for text generation, which keeps the keys and values of all earlier positions.

use super::attention::{HeadShape, QUERY_BLOCK, softmax};
use super::matmul::{Matrix, Write, multiply};

/// The keys and values of one sequence.
pub(crate) struct KvCache {
    shape: HeadShape,
    /// For each layer, K heads of keys and then K heads of values, each (positions, D).
    heads: Vec<Vec<f32>>,
    /// (QUERY_BLOCK, positions)
    scores: Vec<f32>,
}

impl KvCache {
    /// An empty cache.
    pub(crate) fn new(shape: HeadShape, layers: usize) -> KvCache {
        KvCache { shape, heads: vec![Vec::new(); 2 * layers * shape.kv_heads], scores: Vec::new() }
    }

    /// Stores the keys and values of `qkv` (R, (H + 2K) D) after the layer's first `past` positions, replacing any
    /// later ones, and writes the heads' outputs to `out` (R, H D).
    pub(super) fn attend(&mut self, layer: usize, past: usize, qkv: &[f32], out: &mut [f32]) {
        let KvCache { shape, heads, scores } = self;
        let (depth, stride, width) = (shape.depth, shape.row(), shape.width());
        let cached = &mut heads[2 * layer * shape.kv_heads..][..2 * shape.kv_heads];
        for (head, cached) in cached.iter_mut().enumerate() {
            cached.truncate(past * depth);
            for row in qkv.chunks_exact(stride) {
                cached.extend_from_slice(&row[width + head * depth..][..depth]);
            }
        }
        let (rows, scale) = (qkv.len() / stride, 1.0 / (depth as f32).sqrt());
        let (mut largest, mut inverse_sum) = ([0.0; QUERY_BLOCK], [0.0; QUERY_BLOCK]);
        for head in 0..shape.heads {
            let shared = head / shape.group();
            for start in (0..rows).step_by(QUERY_BLOCK) {
                let count = QUERY_BLOCK.min(rows - start);
                let seen = past + start + count;
                let [keys, values] = [shared, shape.kv_heads + shared]
                    .map(|head| Matrix::new(&cached[head], seen, depth, depth));
                let queries = Matrix::new(&qkv[start * stride + head * depth..], count, depth, stride);
                scores.resize(count * seen, 0.0);
                multiply(scores, seen, Write::Replace, scale, queries, keys.transposed());
                softmax(scores, seen, past + start, &mut largest, &mut inverse_sum);
                let into = &mut out[start * width + head * depth..];
                multiply(into, width, Write::Replace, 1.0, Matrix::new(scores, count, seen, seen), values);
            }
        }
    }
}
