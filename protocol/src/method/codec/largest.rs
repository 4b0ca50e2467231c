//! Top-k selection: finds the indices of a chunk's largest magnitudes, in ascending order. Ties go to
//! the lower index.
//!
//! The bit patterns of magnitudes sort like their values, so the search is for an integer threshold. For
//! a chunk that fits in the cache it is found by bisection, where each step is one branch-free counting
//! pass. For a larger chunk, a sample first narrows the search to the few values between two magnitudes.

use std::ops::RangeInclusive;

/// The bits of infinity. Greater bit patterns are NaN.
const INFINITE: u32 = 0x7f80_0000;
/// Larger chunks are sampled first instead of being counted repeatedly.
const CACHED: usize = 1 << 16;
/// The size of the sample that estimates the threshold, and the estimate's margin in standard
/// deviations.
const SAMPLE: usize = 1 << 15;
const DEVIATIONS: f64 = 5.0;
/// Values tested together when few are kept, so that most groups can be skipped.
const ROW: usize = 16;
/// Values whose comparisons fill one word.
const WORD: usize = u64::BITS as usize;
/// The distance from the previous chunk's threshold at which bisection starts: 1/64 of an octave.
const NEAR: u32 = 1 << 17;

fn magnitude(value: f32) -> u32 {
    value.to_bits() & 0x7fff_ffff
}

/// The threshold that decides which values are kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Bound {
    /// All larger magnitudes are kept.
    least: u32,
    /// How many of the magnitudes equal to the threshold are kept; `None` keeps all.
    equal: Option<usize>,
}

/// Selects from one chunk after another, reusing its buffers.
#[derive(Default)]
pub(super) struct Largest {
    sample: Vec<u32>,
    /// The candidate magnitudes for the threshold.
    edge: Vec<u32>,
    /// The previous threshold, which is a good guess because chunks of one tensor are similar.
    last: u32,
}

impl Largest {
    /// Fills `positions` and `kept` with the indices and values, little-endian, of the largest magnitudes
    /// in `chunk`. Returns whether all of `chunk` is finite; if not, the output is meaningless.
    pub(super) fn choose(&mut self, chunk: &[f32], positions: &mut [[u8; 4]], kept: &mut [[u8; 4]]) -> bool {
        let largest = magnitude(super::largest_magnitude(chunk));
        let count = positions.len();
        if largest >= INFINITE || count == 0 {
            return largest < INFINITE;
        }
        let bound = if count == chunk.len() {
            Bound { least: 0, equal: None }
        } else if chunk.len() <= CACHED {
            bisect(chunk, count..=count, largest, self.last)
        } else {
            self.between(chunk, count).unwrap_or_else(|| bisect(chunk, count..=count, largest, self.last))
        };
        self.last = bound.least;
        let mut taken = Taken { places: positions, kept, count: 0 };
        taken.take(chunk, bound);
        debug_assert_eq!(taken.count, count);
        true
    }

    /// Like [`Largest::choose`] for a chunk that fits in the cache, but it may stop at any number of values from `least` to the
    /// length of `positions`, which saves most of the search. Returns that number. Values that are not finite count as the largest.
    pub(super) fn choose_some(
        &mut self,
        chunk: &[f32],
        least: usize,
        positions: &mut [[u8; 4]],
        kept: &mut [[u8; 4]],
    ) -> usize {
        let bound = match positions.len() < chunk.len() {
            true => bisect(chunk, least..=positions.len(), magnitude(f32::from_bits(u32::MAX)), self.last),
            false => Bound { least: 0, equal: None },
        };
        self.last = bound.least;
        let mut taken = Taken { places: positions, kept, count: 0 };
        taken.take(chunk, bound);
        taken.count
    }

    /// The threshold that keeps `count` values, where `0 < count < chunk.len()`. `None` if the sample's
    /// estimate was wrong.
    fn between(&mut self, chunk: &[f32], count: usize) -> Option<Bound> {
        let (low, high) = self.ask_sample(chunk, count);
        self.edge.clear();
        let mut larger = 0;
        let (rows, rest) = chunk.as_chunks::<ROW>();
        for row in rows {
            let above = as_large(row, high + 1);
            larger += above;
            if as_large(row, low) > above {
                self.edge
                    .extend(row.iter().copied().map(magnitude).filter(|value| (low..=high).contains(value)));
            }
        }
        larger += as_large(rest, high + 1);
        self.edge.extend(rest.iter().copied().map(magnitude).filter(|value| (low..=high).contains(value)));
        let more = count.checked_sub(larger).filter(|more| (1..=self.edge.len()).contains(more))?;
        let at = self.edge.len() - more;
        let (_, least, above) = self.edge.select_nth_unstable(at);
        let (least, above) = (*least, above.iter().filter(|edge| **edge > *least).count());
        let equal = self.edge.iter().filter(|edge| **edge == least).count();
        Some(Bound { least, equal: (more - above < equal).then_some(more - above) })
    }

    /// Two magnitudes between which the `count`-th largest of `chunk` lies with high probability.
    fn ask_sample(&mut self, chunk: &[f32], count: usize) -> (u32, u32) {
        self.sample.clear();
        let step = (chunk.len() / SAMPLE).max(1);
        self.sample.extend(chunk.iter().step_by(step).copied().map(magnitude));
        let all = self.sample.len();
        let share = count as f64 / chunk.len() as f64;
        let margin = (DEVIATIONS * (share * (1.0 - share) * all as f64).sqrt()) as usize + 1;
        let below = all - ((share * all as f64) as usize).min(all);
        let (low, high) = (below.saturating_sub(margin), (below + margin).min(all - 1));
        let (_, low, rest) = self.sample.select_nth_unstable(low);
        let low = *low;
        // The second rank is relative to the remaining values, if there are any.
        let skipped = all - rest.len();
        let high = high.checked_sub(skipped).map_or(low, |high| *rest.select_nth_unstable(high).1);
        (low, high)
    }
}

/// A threshold that keeps one of these `counts` of values, all of which are above 0 and below `chunk.len()`. The search starts at
/// `near`.
fn bisect(chunk: &[f32], counts: RangeInclusive<usize>, largest: u32, near: u32) -> Bound {
    let count = *counts.start();
    // More than `count` values reach `low`, and fewer reach `high`: `of_high` of them.
    let (mut low, mut high, mut of_high) = (0, largest + 1, 0);
    let (mut next, mut step) = (near, NEAR);
    while high - low > 1 {
        let least = next.clamp(low + 1, high - 1);
        let found = as_large(chunk, least);
        if counts.contains(&found) {
            return Bound { least, equal: None };
        }
        let bracketed = if found > count {
            low = least;
            of_high > 0
        } else {
            (high, of_high) = (least, found);
            low > 0
        };
        next = match (bracketed, found > count) {
            (true, _) => low + (high - low) / 2,
            (false, true) => low.saturating_add(step),
            (false, false) => high.saturating_sub(step),
        };
        step = step.saturating_mul(2);
    }
    Bound { least: low, equal: Some(count - of_high) }
}

/// The number of magnitudes that are at least `least`.
#[inline]
fn as_large(chunk: &[f32], least: u32) -> usize {
    // Every CPU has SIMD comparisons of signed integers, and a magnitude has no sign bit.
    let least = least as i32;
    chunk.iter().map(|value| u32::from(magnitude(*value) as i32 >= least)).sum::<u32>() as usize
}

/// A bit for each magnitude that is at least `least`, the first value's lowest.
#[inline]
fn bits_as_large(values: &[f32; WORD], least: u32) -> u64 {
    let flags = values.map(|value| u8::from(magnitude(value) as i32 >= least as i32));
    // The product gathers the lowest bits of eight bytes in its highest byte.
    let gathered = |flags: &[u8; 8]| u64::from_le_bytes(*flags).wrapping_mul(0x0102_0408_1020_4080) >> 56;
    flags.as_chunks().0.iter().rev().fold(0, |bits, flags| bits << 8 | gathered(flags))
}

/// The values selected so far.
struct Taken<'a> {
    places: &'a mut [[u8; 4]],
    kept: &'a mut [[u8; 4]],
    count: usize,
}

impl Taken<'_> {
    /// Branch-free: always writes, and the next write overwrites the value unless it is kept.
    fn offer(&mut self, position: usize, value: f32, keep: bool) {
        if let (Some(at), Some(kept)) = (self.places.get_mut(self.count), self.kept.get_mut(self.count)) {
            (*at, *kept) = ((position as u32).to_le_bytes(), value.to_le_bytes());
            self.count += usize::from(keep);
        }
    }

    fn take(&mut self, chunk: &[f32], bound: Bound) {
        let Bound { least, equal } = bound;
        if let Some(mut equal) = equal {
            for (position, value) in chunk.iter().enumerate() {
                let same = magnitude(*value) == least && equal > 0;
                equal -= usize::from(same);
                self.offer(position, *value, magnitude(*value) > least || same);
            }
            return;
        }
        let (words, rest) = chunk.as_chunks::<WORD>();
        for (start, values) in (0..).step_by(WORD).zip(words) {
            let mut kept = bits_as_large(values, least);
            while kept != 0 {
                let at = kept.trailing_zeros() as usize;
                self.offer(start + at, values[at], true);
                kept &= kept - 1;
            }
        }
        for (position, value) in (WORD * words.len()..).zip(rest) {
            self.offer(position, *value, magnitude(*value) >= least);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The specification: sort by magnitude, with ties going to the lower index.
    fn sorted(chunk: &[f32], count: usize) -> Vec<u32> {
        let mut positions: Vec<u32> = (0..chunk.len() as u32).collect();
        positions.sort_by_key(|position| std::cmp::Reverse(magnitude(chunk[*position as usize])));
        positions.truncate(count);
        positions.sort_unstable();
        positions
    }

    /// The selected indices, after checking that the values match them.
    fn chosen(largest: &mut Largest, chunk: &[f32], count: usize) -> Option<Vec<u32>> {
        let (mut positions, mut kept) = (vec![[0; 4]; count], vec![[0; 4]; count]);
        let finite = largest.choose(chunk, &mut positions, &mut kept);
        let positions: Vec<u32> = positions.into_iter().map(u32::from_le_bytes).collect();
        let values = positions.iter().map(|position| chunk[*position as usize].to_le_bytes());
        assert!(!finite || values.eq(kept));
        finite.then_some(positions)
    }

    proptest! {
        #[test]
        fn both_ways_find_what_sorting_finds(
            coarse in prop::collection::vec(-6i8..6, 2..600),
            fine in prop::collection::vec(-1e3f32..1e3, 2..600),
            near: u32,
            share in 0.0f64..1.0,
        ) {
            let coarse: Vec<f32> = coarse.iter().map(|value| f32::from(*value) / 3.0).collect();
            for chunk in [&coarse, &fine] {
                let count = ((chunk.len() as f64 * share) as usize).clamp(1, chunk.len() - 1);
                let mut largest = Largest { last: near, ..Largest::default() };
                prop_assert_eq!(chosen(&mut largest, chunk, count).unwrap(), sorted(chunk, count));
                let bound = largest.between(chunk, count).unwrap();
                let (mut positions, mut kept) = (vec![[0; 4]; count], vec![[0; 4]; count]);
                let mut taken = Taken { places: &mut positions, kept: &mut kept, count: 0 };
                taken.take(chunk, bound);
                prop_assert_eq!(positions.into_iter().map(u32::from_le_bytes).collect::<Vec<_>>(), sorted(chunk, count));
            }
        }
    }

    #[test]
    fn none_all_and_what_is_not_finite() {
        let choose = |chunk: &[f32], count| chosen(&mut Largest::default(), chunk, count);
        assert_eq!(choose(&[1.0, -2.0], 0), Some(vec![]));
        assert_eq!(choose(&[1.0, -2.0], 2), Some(vec![0, 1]));
        assert_eq!(choose(&[], 0), Some(vec![]));
        for value in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            assert_eq!(choose(&[1.0, value], 1), None);
        }
        // A magnitude of 0 is not special.
        assert_eq!(choose(&[0.0, -0.0, 0.0], 2), Some(vec![0, 1]));
        assert_eq!(choose(&vec![1.0; CACHED + 3], 2), Some(vec![0, 1]));
    }
}
