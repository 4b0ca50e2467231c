//! Rotary position embeddings (RoPE; Su et al. 2021, arXiv 2104.09864). As in Hugging Face's Llama, channels i and i +
//! D / 2 of a head are rotated by an angle that grows with the position. With partial rotation, D counts only the first
//! channels of a head, and the others stay as they are.

use super::math::{cos_pi, fused, power};
use super::{Buffer, Rows, tasks};
use crate::model::{Rope, RopeScaling};

/// Cosines and sines of every position and pair of channels.
pub(crate) struct Rotary {
    /// (T, D / 2)
    pub cosines: Buffer,
    /// (T, D / 2)
    pub sines: Buffer,
    /// D / 2
    pairs: usize,
    /// All channels of a head.
    depth: usize,
}

/// The direction of the rotation. The backward pass rotates gradients back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rotation {
    Forward,
    Back,
}

impl Rotary {
    /// For `context` positions and heads of `depth` channels.
    pub(crate) fn new(rope: &Rope, depth: usize, context: usize) -> Rotary {
        let pairs = rope.channels(depth) / 2;
        let gain = match rope.scaling {
            Some(RopeScaling::Yarn { attention, .. } | RopeScaling::LongRope { attention, .. }) => attention,
            _ => 1.0,
        };
        let (mut cosines, mut sines) = (Buffer::zeros(context * pairs), Buffer::zeros(context * pairs));
        let step = inverse_root(f64::from(rope.theta), pairs as u64);
        for pair in 0..pairs {
            let half_rotations = frequency(rope, step, pair, pairs, context) / std::f64::consts::PI;
            for position in 0..context {
                let angle = position as f64 * half_rotations;
                cosines[position * pairs + pair] = gain * cosine(angle) as f32;
                sines[position * pairs + pair] = gain * cosine(angle + 1.5) as f32;
            }
        }
        Rotary { cosines, sines, pairs, depth }
    }

    /// Rotates the first `heads` heads of every row of `x`. Rows are `stride` long.
    pub(crate) fn rotate(
        &self,
        x: &mut [f32],
        stride: usize,
        heads: usize,
        rows: Rows<'_>,
        direction: Rotation,
    ) {
        let sign = if direction == Rotation::Forward { 1.0 } else { -1.0 };
        let (cosines, sines) =
            (&self.cosines[rows.past * self.pairs..], &self.sines[rows.past * self.pairs..]);
        for sequence in rows.sequences() {
            let each = tasks::rows_each(sequence.len());
            let pieces = x[sequence.start * stride..sequence.end * stride].chunks_mut(each * stride);
            tasks::run(pieces.enumerate(), |(index, piece)| {
                let first = index * each * self.pairs;
                rotate_rows(
                    piece,
                    stride,
                    [heads, self.depth],
                    &cosines[first..],
                    &sines[first..],
                    self.pairs,
                    sign,
                );
            });
        }
    }
}

/// The angle per position of one of the `pairs`, in sequences of `context` positions. Unscaled, it is `step` times that of the
/// pair before.
fn frequency(rope: &Rope, step: f64, pair: usize, pairs: usize, context: usize) -> f64 {
    let angle = power(step, pair as u64);
    match rope.scaling {
        None | Some(RopeScaling::Partial { .. }) => angle,
        Some(RopeScaling::LongRope { short, long, original, .. }) => {
            angle / f64::from(if context > original { long[pair] } else { short[pair] })
        }
        Some(RopeScaling::Yarn { factor, low, high, original, .. }) => {
            // The ramp runs from the last high frequency to the first low one, which may lie beyond the last pair.
            let rotations =
                |index: usize| original as f64 * power(step, index as u64) / std::f64::consts::TAU;
            let first =
                (1..=2 * pairs).take_while(|index| rotations(*index) >= f64::from(high)).count() as f64;
            let last =
                (0..2 * pairs - 1).take_while(|index| rotations(*index) > f64::from(low)).count() as f64;
            let length = if last == first { 0.001 } else { last - first };
            let divided = ((pair as f64 - first) / length).clamp(0.0, 1.0);
            angle * (divided / f64::from(factor) + 1.0 - divided)
        }
        Some(RopeScaling::Linear { factor }) => angle / f64::from(factor),
        Some(RopeScaling::Llama3 { factor, low, high, original }) => {
            let rotations = original as f64 * angle / (2.0 * std::f64::consts::PI);
            let (low, high) = (f64::from(low), f64::from(high));
            let kept = ((rotations - low) / (high - low)).clamp(0.0, 1.0);
            angle * ((1.0 - kept) / f64::from(factor) + kept)
        }
    }
}

/// cos(pi x) for any x of at least 0.
fn cosine(x: f64) -> f64 {
    let x = x % 2.0;
    cos_pi(if x > 1.0 { 2.0 - x } else { x })
}

/// `base`^(-1 / `degree`) for a base above 1, by Newton's method from above: the same bits on every machine.
fn inverse_root(base: f64, degree: u64) -> f64 {
    let n = degree as f64;
    let mut root = 1.0;
    loop {
        let below = power(root, degree - 1);
        let next = root - (below * root - 1.0 / base) / (n * below);
        // The iteration decreases until only rounding moves it.
        if next >= root {
            return root;
        }
        root = next;
    }
}

vectorised! {
    /// Rotates the rows of one sequence. `heads` are their number and their width.
    fn rotate_rows(
        x: &mut [f32],
        stride: usize,
        heads: [usize; 2],
        cosines: &[f32],
        sines: &[f32],
        pairs: usize,
        sign: f32,
    ) {
        let angles = cosines.chunks_exact(pairs).zip(sines.chunks_exact(pairs));
        for (row, (cosines, sines)) in x.chunks_exact_mut(stride).zip(angles) {
            for head in row[..heads[0] * heads[1]].chunks_exact_mut(heads[1]) {
                let (first, second) = head[..2 * pairs].split_at_mut(pairs);
                for i in 0..pairs {
                    let (a, b, sine) = (first[i], second[i], sign * sines[i]);
                    first[i] = fused::<FMA>(a, cosines[i], -b * sine);
                    second[i] = fused::<FMA>(b, cosines[i], a * sine);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn angles_match_the_paper_and_a_rotation_can_be_undone() {
        for (theta, depth) in [(10_000_u32, 32), (100_000, 64), (2, 2), (u32::MAX, 256)] {
            let rotary = Rotary::new(&Rope::plain(theta), depth, 2048);
            for position in [0, 1, 63, 2047] {
                let mut x: Vec<f32> = (0..depth).map(|i| 1.0 + i as f32 / 7.0).collect();
                let before = x.clone();
                // One row at this position.
                let place = position * depth / 2..(position + 1) * depth / 2;
                let (cosines, sines) = (&rotary.cosines[place.clone()], &rotary.sines[place]);
                rotate_rows(&mut x, depth, [1, depth], cosines, sines, depth / 2, 1.0);
                for i in 0..depth / 2 {
                    let angle = position as f64 * f64::from(theta).powf(-2.0 * i as f64 / depth as f64);
                    let (a, b) = (f64::from(before[i]), f64::from(before[i + depth / 2]));
                    let expected = [a * angle.cos() - b * angle.sin(), b * angle.cos() + a * angle.sin()];
                    for (got, expected) in [x[i], x[i + depth / 2]].into_iter().zip(expected) {
                        assert!((f64::from(got) - expected).abs() < 1e-5, "{theta} {position} {i}");
                    }
                }
                rotate_rows(&mut x, depth, [1, depth], cosines, sines, depth / 2, -1.0);
                assert!(x.iter().zip(&before).all(|(a, b)| (a - b).abs() < 1e-5));
            }
        }
    }
}
