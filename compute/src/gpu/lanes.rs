//! Reductions across the invocations that share a row: by subgroup operations if the device has them, and otherwise
//! through workgroup memory. Both use the same order, so they give the same bits.

use driftless_shaders as shaders;

use super::{Gpu, Kernel};

/// The source for kernels whose reduction is a sum.
pub(super) const SUMS: &str = shaders::LANES_SUMS;

/// The number of invocations per row of `vectors` vectors, chosen so that each one's values fit in its registers.
pub(super) fn for_vectors(vectors: usize) -> usize {
    (vectors / 8).next_power_of_two().clamp(32, 256)
}

/// A kernel of these files, in which so many `lanes` share a row.
pub(super) fn kernel(gpu: &Gpu, name: &'static str, lanes: usize, files: &[&str]) -> Kernel {
    let text = if gpu.has_subgroups() { shaders::LANES_SUBGROUPS } else { shaders::LANES };
    Kernel::new(name, &[&[text], files].concat()).with("LANES", lanes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::{array, assert_close, gpu, random, values};

    /// Relative to 1 + the sum of up to 256 values; the largest error found is 7e-7.
    const TOLERANCE: f32 = 1e-5;

    /// A few lanes simulate a GPU whose subgroups are larger than the software renderer's.
    #[test]
    fn lanes_add_up_to_the_same_bits_with_and_without_subgroups() {
        const WORK: &str = "@group(0) @binding(0) var<storage, read_write> values: array<vec2f>;
            fn work(group: vec3u, groups: vec3u, index: u32) {
                let place = group.x * 256u + index;
                values[place] = sum_of_lanes(index, values[place]);
            }";
        let start = random(1, 2 * 3 * 256);
        for lanes in [1, 2, 4, 8, 32, 64, 128, 256] {
            let sums = |text| {
                let there = array(&start);
                let kernel = Kernel::new("sums", &[text, SUMS, WORK]).with("LANES", lanes);
                gpu().run([&gpu().dispatch(&kernel, &[there.all()], [3, 1, 1])]);
                values(&there, start.len())
            };
            let found = sums(shaders::LANES);
            for (row, found) in start.chunks(2 * lanes).zip(found.chunks(2 * lanes)) {
                let sum = |part: usize| row.iter().skip(part).step_by(2).sum::<f32>();
                assert_close(found, &[sum(0), sum(1)].repeat(lanes), TOLERANCE, "sums");
            }
            if gpu().has_subgroups() {
                assert_eq!(sums(shaders::LANES_SUBGROUPS), found, "{lanes} lanes");
            }
        }
    }
}
