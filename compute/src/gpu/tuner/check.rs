//! Arrays of random values on which a kernel is tried, and fingerprints of what it makes of them. A fingerprint stands in for a
//! copy of the expected result, for which there may be no memory.

use driftless_shaders as shaders;

use crate::gpu::{Array, Dispatch, Gpu, GpuError, Kernel, View};
use crate::huggingface::Packing;

/// The number of sums in an array's fingerprint. Each then covers so few values that a single wrong vector shows.
const SUMS: usize = 1 << 14;
/// The largest difference of two sums, relative to the norm of their values. Rounding to f16 causes about a twentieth of it.
const TOLERANCE: f32 = 0.01;

/// Stand-ins for a job's arrays.
pub(in crate::gpu) struct Bench {
    arrays: Vec<Array>,
    fill: Vec<Dispatch>,
    sum_up: Vec<Dispatch>,
    sums: Array,
}

/// For each array that a kernel can write: [`SUMS`] pairs of a sum with random signs and a sum of squares.
#[derive(Clone)]
pub(super) struct Fingerprints(Vec<f32>);

impl Bench {
    pub(in crate::gpu) fn new(gpu: &Gpu, like: &[View<'_>], amplitude: f32) -> Bench {
        let array =
            |view: &View<'_>| gpu.array_of("a trial", std::iter::once(0..view.len), view.array.packing());
        let arrays: Vec<Array> = like.iter().map(array).collect();
        let fill = |(seed, array): (u32, &Array)| {
            let kernel = Kernel::new("fill", &[shaders::SCRAMBLE, shaders::FILL])
                .with_float("AMPLITUDE", amplitude)
                .with("IS_HALF", array.is_f16().into())
                .with("IS_BRAIN", (array.packing() == Packing::Bf16).into());
            gpu.dispatch(&kernel, &[array.words().all()], [64 + seed, 1, 1])
        };
        let written = arrays.iter().filter(|array| matches!(array.packing(), Packing::F32 | Packing::F16));
        let sums = gpu.array("fingerprints", 2 * SUMS * written.clone().count());
        let sum_up = |(index, array): (usize, &Array)| {
            let kernel = Kernel::new("fingerprint", &[shaders::SCRAMBLE, shaders::FINGERPRINT]);
            let buffers = [array.all(), sums.part(2 * SUMS * index, 2 * SUMS)];
            gpu.dispatch(&kernel.with_stored("values", array.all()), &buffers, [SUMS as u32 / 256, 1, 1])
        };
        let (fill, sum_up) =
            ((0..).zip(&arrays).map(fill).collect(), written.enumerate().map(sum_up).collect());
        Bench { arrays, fill, sum_up, sums }
    }

    pub(super) fn buffers(&self) -> Vec<View<'_>> {
        self.arrays.iter().map(Array::all).collect()
    }

    /// Gives all arrays the same random values as the last time.
    pub(super) fn fill(&self, gpu: &Gpu) {
        gpu.run(&self.fill);
    }

    pub(super) fn fingerprints(&self, gpu: &Gpu) -> Result<Fingerprints, GpuError> {
        let mut sums = vec![0.0; self.sums.len()];
        gpu.run(&self.sum_up);
        gpu.read(&self.sums, 0..sums.len(), &mut sums)?;
        Ok(Fingerprints(sums))
    }
}

impl Fingerprints {
    /// Whether they differ only by rounding. A NaN differs from everything.
    pub(super) fn agree_with(&self, expected: &Fingerprints) -> bool {
        self.0.chunks(2 * SUMS).zip(expected.0.chunks(2 * SUMS)).all(|(found, expected)| {
            let squares = expected.iter().skip(1).step_by(2).filter(|squares| **squares > 0.0);
            let typical = squares.clone().sum::<f32>() / squares.count().max(1) as f32;
            found.chunks(2).zip(expected.chunks(2)).all(|(found, expected)| {
                (found[0] - expected[0]).abs() <= TOLERANCE * expected[1].max(typical).sqrt()
            })
        })
    }
}
