//! A batch in parts, where a card has no room for the activations of all of it: gradients and losses are added up.

use driftless_shaders as shaders;

use super::kernel::in_a_row;
use super::update::bindable;
use super::{Array, Dispatch, Gpu, Kernel};

/// Sums over the parts of a batch.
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
    /// Of passes that leave these behind.
    pub(super) fn new(gpu: &Gpu, gradients: &Array, nats: &Array) -> Parts {
        let sums = [gradients, nats].map(|values| gpu.array("sums", values.len()));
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
    bindable(gpu, 0..values.len()).map(dispatch).collect()
}
