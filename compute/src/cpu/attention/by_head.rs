//! Shares attention among threads. A task copies one head of one sequence, and computes it as a model with a single head.

use super::{HeadShape, Heads, Scratch};
use crate::cpu::activations::{Rows, part};
use crate::cpu::reduce::add;
use crate::cpu::{Buffer, tasks};
use std::cell::RefCell;
use std::ops::Range;

thread_local! {
    /// A task's copies of its inputs.
    static COPIES: RefCell<Buffer> = RefCell::new(Buffer::zeros(0));
}

/// As [`super::attention`]. `results` is scratch space for (H, R, D).
pub(in crate::cpu) fn attention(heads: Heads<'_>, rows: Rows, out: &mut [f32], results: &mut [f32]) {
    let (shape, depth) = (heads.shape, heads.shape.depth);
    for_each_head(heads, rows, [], results, depth, |head, rows, [], result| {
        super::attention(head, rows, result)
    });
    for_each_row(out, shape.width(), |row, out| {
        for (head, out) in out.chunks_exact_mut(depth).enumerate() {
            out.copy_from_slice(&results[part(head * rows.count() + row, depth)]);
        }
    });
}

/// As [`super::attention_backward`], given the outputs and their gradients. `results` is scratch space for (H, R, 3D).
pub(in crate::cpu) fn attention_backward(
    heads: Heads<'_>,
    rows: Rows,
    outputs: [&[f32]; 2],
    qkv_gradient: &mut [f32],
    results: &mut [f32],
) {
    let (shape, depth) = (heads.shape, heads.shape.depth);
    for_each_head(heads, rows, outputs, results, 3 * depth, |head, rows, [outputs, gradients], result| {
        super::attention_backward(head, rows, outputs, gradients, result);
    });
    for_each_row(qkv_gradient, shape.row(), |row, into| {
        into.fill(0.0);
        for head in 0..shape.heads {
            let result = &results[part(head * rows.count() + row, 3 * depth)];
            for (place, result) in places(shape, head).into_iter().zip(result.chunks_exact(depth)) {
                add(&mut into[place], result);
            }
        }
    });
}

/// Where a head's query, key and value lie in a row.
fn places(shape: HeadShape, head: usize) -> [Range<usize>; 3] {
    let shared = shape.heads + head / shape.group();
    [head, shared, shared + shape.kv_heads].map(|index| part(index, shape.depth))
}

/// Calls `each` for every head of every sequence, with that head's columns of the `others` (R, C) and its part of
/// `results` (H, R, `width`).
fn for_each_head<const N: usize>(
    heads: Heads<'_>,
    rows: Rows,
    others: [&[f32]; N],
    mut results: &mut [f32],
    width: usize,
    each: impl Fn(Heads<'_>, Rows, [&[f32]; N], &mut [f32]) + Sync,
) {
    let Heads { qkv, mut largest, mut inverse_sum, shape, .. } = heads;
    let (depth, single) = (shape.depth, HeadShape { heads: 1, kv_heads: 1, depth: shape.depth });
    let pairs = (0..shape.heads).flat_map(|head| rows.sequences().map(move |sequence| (head, sequence)));
    let pieces = pairs.map(|(head, sequence)| {
        let len = sequence.len();
        (
            head,
            sequence,
            take(&mut largest, len),
            take(&mut inverse_sum, len),
            take(&mut results, len * width),
        )
    });
    tasks::run(pieces, |(head, sequence, largest, inverse_sum, result)| {
        COPIES.with_borrow_mut(|copies| {
            let len = sequence.len();
            let mut copies = copies.at_least((3 + N) * len * depth);
            let mut copy = |from: &[f32], stride: usize, places: &[Range<usize>]| {
                let into = take(&mut copies, places.len() * len * depth);
                let pieces = sequence
                    .clone()
                    .flat_map(|row| places.iter().map(move |place| row * stride + place.start));
                for (start, into) in pieces.zip(into.chunks_exact_mut(depth)) {
                    into.copy_from_slice(&from[start..][..depth]);
                }
                &*into
            };
            let qkv = copy(qkv, shape.row(), &places(shape, head));
            let others = others.map(|other| copy(other, shape.width(), &[part(head, depth)]));
            let scratch = &mut Scratch::new(single, len);
            each(
                Heads { qkv, largest, inverse_sum, scratch, shape: single },
                Rows::new(&[len]),
                others,
                result,
            );
        });
    });
}

/// Removes the first `len` values from `rest`.
fn take<'a>(rest: &mut &'a mut [f32], len: usize) -> &'a mut [f32] {
    let (first, behind) = std::mem::take(rest).split_at_mut(len);
    *rest = behind;
    first
}

fn for_each_row(matrix: &mut [f32], width: usize, each: impl Fn(usize, &mut [f32]) + Sync) {
    let rows = tasks::rows_each(matrix.len() / width);
    tasks::run(matrix.chunks_mut(rows * width).enumerate(), |(index, piece)| {
        (index * rows..).zip(piece.chunks_exact_mut(width)).for_each(|(row, values)| each(row, values));
    });
}
