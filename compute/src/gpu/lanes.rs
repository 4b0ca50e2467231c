//! Kernels whose invocations share rows and put together what they have found: by subgroup operations where the device has them,
//! else through the workgroup's memory. Both go in the same order, so the choice changes no bit.

use driftless_shaders as shaders;

use super::{Gpu, Kernel};

/// For kernels whose lanes add up.
pub(super) const SUMS: &str = shaders::LANES_SUMS;

/// Invocations that share a row of `vectors` vectors: few rows' worth of values stay in each one's registers.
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

    /// Few lanes stand for a card whose subgroups are larger than the driver's in software.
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
