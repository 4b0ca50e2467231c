//! Gradient accumulation over micro-batches, for GPUs that cannot hold the activations of a whole batch.

use driftless_shaders as shaders;

use super::kernel::in_a_row;
use super::{Array, Dispatch, Gpu, Kernel};

/// The sums over a batch's micro-batches.
#[derive(Debug)]
pub(super) struct Parts {
    pub gradients: Array,
    /// Summed row by row of the parts.
    pub nats: Array,
    /// After the first part.
    pub put: Vec<Dispatch>,
    /// After every other.
    pub add: Vec<Dispatch>,
}

impl Parts {
    /// Accumulates the given outputs of a pass.
    pub(super) fn new(gpu: &Gpu, gradients: &Array, nats: &Array) -> Parts {
        let sums = [gradients, nats].map(|values| gpu.spread("sums", values.ranges()));
        let dispatches = |first: bool| {
            let of = |(values, sums): (&Array, &Array)| sum(gpu, values, sums, first);
            [gradients, nats].into_iter().zip(&sums).flat_map(of).collect()
        };
        let (put, add) = (dispatches(true), dispatches(false));
        let [gradients, nats] = sums;
        Parts { gradients, nats, put, add }
    }
}

/// `sums` = or += `values`.
pub(super) fn sum(gpu: &Gpu, values: &Array, sums: &Array, first: bool) -> Vec<Dispatch> {
    let dispatch = |part: std::ops::Range<usize>| {
        let kernel = Kernel::new("accumulate", &[shaders::ACCUMULATE])
            .with("VECTORS", part.len() / 4)
            .with("FIRST", first.into());
        let buffers = [values, sums].map(|array| array.part(part.start, part.len()));
        gpu.dispatch(&kernel, &buffers, in_a_row((part.len() / 4).div_ceil(256)))
    };
    gpu.bindable(values, 0..values.len()).map(dispatch).collect()
}
