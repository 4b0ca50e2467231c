//! Perturbs the parameters along a random direction for SPSA. The GPU generates the direction from its key.

use std::ops::Range;

use driftless_shaders as shaders;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::arrangement::Arrangement;
use super::kernel::in_a_row;
use super::{Array, Dispatch, Gpu, Kernel};

/// A step along a pseudorandom direction. Value i of the direction belongs to parameter i of the flat buffer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Perturbation {
    /// The key of the ChaCha8 stream that generates the direction.
    pub key: [u8; 32],
    /// Whether the values are nearly normal, from 64 bits each. Otherwise they are -1 or 1, from one bit each.
    pub normal: bool,
    /// The factor of the direction. With normal values it is rounded to 17 significant bits, so that every product is
    /// exact.
    pub size: f32,
}

impl Perturbation {
    /// What a GPU has to compute. A value of -1 or 1 takes one bit of the stream, lowest first, and a normal value counts
    /// the ones among 64 bits.
    pub(super) fn applied_to(&self, origin: &[f32]) -> Vec<f32> {
        let mut stream = ChaCha8Rng::from_seed(self.key);
        let (mut bits, mut left) = (0, 0);
        let size = if self.normal { f32::from_bits(self.size.to_bits() >> 7 << 7) } else { self.size };
        let step = |value: &f32| {
            let along = if self.normal {
                (stream.next_u64().count_ones() as f32 - 32.0) / 4.0
            } else {
                (bits, left) = if left == 0 { (stream.next_u32(), 31) } else { (bits >> 1, left - 1) };
                if bits & 1 == 1 { -1.0 } else { 1.0 }
            };
            value + size * along
        };
        origin.iter().map(step).collect()
    }
}

/// The buffers and dispatch that perturb an engine's parameters.
#[derive(Debug)]
pub(super) struct Perturbed {
    /// The parameters without a perturbation.
    pub origin: Array,
    numbers: Array,
    dispatches: Vec<Dispatch>,
}

impl Perturbed {
    /// Prepares to perturb `parameters`.
    pub(super) fn new(gpu: &Gpu, arrangement: &Arrangement, parameters: &Array) -> Perturbed {
        let (origin, numbers) = (gpu.spread("origin", parameters.ranges()), gpu.array("perturbation", 12));
        let unit = arrangement.unit();
        let parts = parts(arrangement, unit);
        let parts_there = gpu.array("parts", 2 * parts.len());
        gpu.write(&parts_there, 0, &parts);
        let dispatch = |range: Range<usize>| {
            let kernel = Kernel::new("perturb", &[shaders::PERTURB])
                .with("UNIT", unit / 4)
                .with("FIRST", range.start / 4)
                .with("VECTORS", range.len() / 4);
            let [from, into] = [&origin, parameters].map(|array| array.part(range.start, range.len()));
            let buffers = [from, parts_there.all(), numbers.all(), into];
            gpu.dispatch(&kernel, &buffers, in_a_row((range.len() / 4).div_ceil(256)))
        };
        let dispatches = gpu.bindable(parameters, 0..parameters.len()).map(dispatch).collect();
        Perturbed { origin, numbers, dispatches }
    }

    /// Sets the parameters to the origin plus the perturbation `by`.
    pub(super) fn apply(&self, gpu: &Gpu, by: &Perturbation) {
        let mut numbers = [0; 10];
        for (word, bytes) in numbers.iter_mut().zip(by.key.as_chunks().0) {
            *word = u32::from_le_bytes(*bytes);
        }
        let short = if by.normal { !0x7f } else { !0 };
        (numbers[8], numbers[9]) = (by.size.to_bits() & short, by.normal.into());
        gpu.write(&self.numbers, 0, &numbers);
        gpu.run(&self.dispatches);
    }
}

/// For every `unit` values on the GPU: their offset in the flat buffer, and how many of them are parameters.
fn parts(arrangement: &Arrangement, unit: usize) -> Vec<[u32; 2]> {
    let mut parts = vec![[0; 2]; arrangement.len.div_ceil(unit)];
    for (part, place) in arrangement.parts(0..usize::MAX) {
        for done in (0..part.len()).step_by(unit) {
            let count = unit.min(part.len() - done);
            parts[(place + done) / unit] = [(part.start + done) as u32, count as u32];
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::{array, gpu, random, values};

    /// All peers must get the same direction, bit for bit. Tensors start anywhere in the stream and have another order
    /// on the GPU, some with padded rows.
    #[test]
    fn directions_are_those_of_the_stream() {
        for columns in [493, 17] {
            let mut arrangement = Arrangement::default();
            for (tensor, columns) in [(500..1577, 1077), (0..7, 7), (7..500, columns)] {
                arrangement.place_matrix(&tensor, columns);
            }
            let origin = random(1, 1577);
            let parameters = array(&vec![f32::NAN; arrangement.len]);
            let perturbed = Perturbed::new(gpu(), &arrangement, &parameters);
            for (part, place) in arrangement.parts(0..1577) {
                gpu().write(&perturbed.origin, place, &origin[part]);
            }
            for (normal, size) in [(false, 1e-3), (true, -1e-3), (false, 0.0)] {
                let by = Perturbation { key: [7; 32], normal, size };
                perturbed.apply(gpu(), &by);
                let (expected, mut found) = (by.applied_to(&origin), values(&parameters, arrangement.len));
                for (part, place) in arrangement.parts(0..1577) {
                    let there = &mut found[place..place + part.len()];
                    assert_eq!(*there, expected[part], "{by:?}");
                    there.fill(0.0);
                }
                assert!(found.iter().all(|value| *value == 0.0), "what lies between tensors stays zero");
            }
        }
    }
}
