//! Times kernels, and measures the rates from which the time of any other kernel is estimated.

use std::time::Instant;

use serde::{Deserialize, Serialize};

use super::epilogue::Epilogue;
use super::matmul::Product;
use super::{Dispatch, Gpu, GpuError, parts};

/// A measurement of this many seconds outweighs the cost of submitting and waiting.
const LONG_ENOUGH: f64 = 0.002;

/// What a GPU does in a second.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Speed {
    /// The floating-point operations of a product in f32.
    pub flops: f64,
    /// The bytes that a copy reads plus writes.
    pub bytes: f64,
}

impl Speed {
    /// For a device that is not measured.
    pub(super) const ASSUMED: Speed = Speed { flops: 2e12, bytes: 1e11 };
}

impl Gpu {
    /// The seconds that one run of these dispatches takes. Short ones are repeated.
    pub(super) fn seconds(&self, dispatches: &[&Dispatch]) -> Result<f64, GpuError> {
        let time = |count: usize| {
            self.wait()?;
            let begun = Instant::now();
            self.run(std::iter::repeat_n(dispatches, count).flatten().copied());
            self.wait().map(|()| begun.elapsed().as_secs_f64() / count as f64)
        };
        let once = time(1)?;
        if once < LONG_ENOUGH { time(((LONG_ENOUGH / once) as usize).clamp(2, 50)) } else { Ok(once) }
    }

    /// Measures with growing sizes, so that even the slowest GPU gets no long submission.
    pub(super) fn measure_speed(&self) -> Result<Speed, GpuError> {
        let mut speed = Speed { flops: 0.0, bytes: 0.0 };
        for side in [256, 512, 1024, 2048] {
            let gpu = self.with(|gpu| gpu.speed = Speed::ASSUMED);
            let (product, copy) = gpu.allocating(|| {
                let [a, b, c] = ["a", "b", "c"].map(|name| gpu.array(name, side * side));
                let into = Epilogue::Replace { into: c.all(), scale: 1.0 };
                (
                    Product::new(side, side, side).dispatch(&gpu, a.all(), b.all(), into),
                    parts::sum(&gpu, &a, &b, true),
                )
            })?;
            // Some drivers compile a kernel when it first runs.
            gpu.run(copy.iter().chain([&product]));
            let (multiplying, copying) = (gpu.seconds(&[&product])?, gpu.seconds(&Vec::from_iter(&copy))?);
            speed.flops = speed.flops.max(product.flops / multiplying);
            speed.bytes = speed.bytes.max((8 * side * side) as f64 / copying);
            if multiplying > LONG_ENOUGH {
                break;
            }
        }
        Ok(speed)
    }
}
