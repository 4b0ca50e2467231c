//! The GPU's part of an exchange: encoding an update and merging new outer parameters. The local parameters stay on
//! the GPU, and only encoded bytes are read back.

use std::ops::Range;

use driftless_shaders as shaders;

use super::lanes::{self, SUMS};
use super::{Array, Gpu, GpuError, Kernel};

/// Values of the largest chunk of an encoding.
const CHUNK: usize = 4096;
/// The values that pass through the GPU's staging buffers at once: 16 MiB.
const AT_ONCE: usize = 1024 * CHUNK;

/// The codecs that the GPU can encode: those of `protocol/src/method/codec/` that send every value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// `e3m0`
    E3M0,
    /// `int2` to `int8`
    Uniform {
        /// Bits of a value.
        bits: u8,
        /// The seed of stochastic rounding.
        key: u64,
    },
    /// `stat2`
    Statistical,
}

impl Encoding {
    /// The values per block, the bytes of its header, and the bits per value.
    pub(super) fn block(self) -> [usize; 3] {
        match self {
            Encoding::E3M0 => [256, 4, 4],
            Encoding::Uniform { bits, .. } => [256, 4, bits.into()],
            Encoding::Statistical => [CHUNK, 8, 2],
        }
    }

    fn encoded_len(self, values: usize) -> usize {
        let [block, before, bits] = self.block();
        let (full, rest) = (values / block, values % block);
        let last = if rest == 0 { 0 } else { before + (rest * bits).div_ceil(8) };
        full * (before + block * bits / 8) + last
    }

    fn key(self) -> u64 {
        if let Encoding::Uniform { key, .. } = self { key } else { 0 }
    }

    fn kernel(self, gpu: &Gpu) -> Kernel {
        match self {
            Encoding::E3M0 => {
                Kernel::new("encode_e3m0", &[shaders::DIFFERENCE, shaders::LARGEST, shaders::ENCODE_E3M0])
            }
            Encoding::Uniform { bits, .. } => Kernel::new(
                "encode_uniform",
                &[shaders::DIFFERENCE, shaders::LARGEST, shaders::ENCODE_UNIFORM],
            )
            .with("BITS", bits.into()),
            Encoding::Statistical => lanes::kernel(
                gpu,
                "encode_statistical",
                256,
                &[SUMS, shaders::DIFFERENCE, shaders::ENCODE_STATISTICAL],
            ),
        }
    }
}

/// GPU buffers for one slice of a fragment.
#[derive(Debug)]
pub(super) struct Exchange {
    /// The slice's description; see `difference.wgsl`.
    slice: Array,
    outer: Array,
    theta: Array,
    encoded: Array,
}

impl Exchange {
    /// For fragments of up to `parameters` values.
    pub(super) fn new(gpu: &Gpu, parameters: usize) -> Exchange {
        let values = parameters.next_multiple_of(CHUNK).clamp(CHUNK, AT_ONCE);
        Exchange {
            slice: gpu.array("slice", 4),
            outer: gpu.array("outer parameters", values),
            theta: gpu.array("own parameters", values),
            // 8 bits a value are the most, and a step for 256 of them.
            encoded: gpu.array("encoded", values / 4 + values / 256),
        }
    }

    /// Encodes `outer` less the parameters at these places.
    pub(super) fn encode(
        &self,
        gpu: &Gpu,
        parameters: &Array,
        places: impl Iterator<Item = Range<usize>>,
        outer: &[f32],
        encoding: Encoding,
    ) -> Result<Vec<u8>, GpuError> {
        let buffers = [&self.slice, &self.outer, &self.theta, &self.encoded].map(Array::all);
        let kernel = encoding.kernel(gpu);
        let ([block, ..], [low, high]) =
            (encoding.block(), [0, 32].map(|half| (encoding.key() >> half) as u32));
        let mut bytes = Vec::with_capacity(encoding.encoded_len(outer.len()));
        let mut places = Places::new(places);
        for (index, outer) in outer.chunks(self.outer.len()).enumerate() {
            let first = index * self.outer.len() / block;
            gpu.write(&self.slice, 0, &[outer.len() as u32, first as u32, low, high]);
            gpu.write(&self.outer, 0, outer);
            gpu.copy_parts(parameters, &self.theta, places.next(outer.len()));
            // 2048 values are 8 blocks, or half a chunk.
            let groups = outer.len().div_ceil(block.max(2048)) as u32;
            gpu.run([&gpu.dispatch(&kernel, &buffers, [groups, 1, 1])]);
            let len = encoding.encoded_len(outer.len());
            let mut words = vec![0_u32; len.div_ceil(4)];
            gpu.read(&self.encoded, 0..words.len(), &mut words)?;
            bytes.extend_from_slice(&bytemuck::cast_slice(&words)[..len]);
        }
        Ok(bytes)
    }

    /// `theta <- alpha theta + beta outer` for the parameters at these places.
    pub(super) fn merge(
        &self,
        gpu: &Gpu,
        parameters: &Array,
        places: impl Iterator<Item = Range<usize>>,
        outer: &[f32],
        [alpha, beta]: [f32; 2],
    ) {
        let kernel = Kernel::new("merge", &[shaders::MERGE]);
        let kernel = kernel.with_float("ALPHA", alpha).with_float("BETA", beta);
        let buffers = [&self.outer, &self.theta].map(Array::all);
        let mut places = Places::new(places);
        for outer in outer.chunks(self.outer.len()) {
            let parts = places.next(outer.len());
            gpu.write(&self.outer, 0, outer);
            gpu.copy_parts(parameters, &self.theta, parts.iter().copied());
            gpu.run([&gpu.dispatch(&kernel, &buffers, [outer.len().div_ceil(1024) as u32, 1, 1])]);
            gpu.copy_parts(
                &self.theta,
                parameters,
                parts.iter().map(|[there, here, len]| [*here, *there, *len]),
            );
        }
    }
}

/// A list of ranges on the GPU, consumed slice by slice.
struct Places<I> {
    places: I,
    /// The rest of the current range.
    rest: Range<usize>,
}

impl<I: Iterator<Item = Range<usize>>> Places<I> {
    fn new(places: I) -> Places<I> {
        Places { places, rest: 0..0 }
    }

    /// The ranges of the next `len` values, each as its offset on the GPU, its offset in the slice and its length.
    fn next(&mut self, len: usize) -> Vec<[usize; 3]> {
        let (mut parts, mut done) = (Vec::new(), 0);
        while done < len {
            if self.rest.is_empty() {
                let Some(place) = self.places.next() else { break };
                self.rest = place;
            }
            let part = self.rest.len().min(len - done);
            parts.push([self.rest.start, done, part]);
            self.rest.start += part;
            done += part;
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::{array, assert_close, gpu, random, values};

    /// The node's tests compare the encoded values with the protocol's codecs.
    #[test]
    fn slices_make_one_encoding() {
        let (theta, outer) = (random(1, 20_000), random(2, 9_001));
        let there = array(&theta);
        let places = [10_000..16_000, 100..200, 300..3_201];
        let encode = |exchange: &Exchange, encoding| {
            exchange.encode(gpu(), &there, places.iter().cloned(), &outer, encoding).unwrap()
        };
        let [sliced, whole] = [4_096, 9_001].map(|parameters| Exchange::new(gpu(), parameters));
        for encoding in [Encoding::E3M0, Encoding::Uniform { bits: 3, key: 7 }, Encoding::Statistical] {
            let bytes = encode(&whole, encoding);
            assert_eq!(bytes.len(), encoding.encoded_len(outer.len()));
            assert_eq!(encode(&sliced, encoding), bytes, "{encoding:?}");
        }
    }

    /// Relative to 1 + the value.
    const TOLERANCE: f32 = 1e-6;

    #[test]
    fn own_steps_are_merged_where_they_belong() {
        let (theta, outer) = (random(1, 20_000), random(2, 9_001));
        let there = array(&theta);
        let places = [10_000..16_000, 100..200, 300..3_201];
        Exchange::new(gpu(), 4_096).merge(gpu(), &there, places.iter().cloned(), &outer, [0.25, 0.75]);
        let mut expected = theta;
        for (place, outer) in places.into_iter().flatten().zip(&outer) {
            expected[place] = 0.25 * expected[place] + 0.75 * outer;
        }
        assert_close(&values(&there, 20_000), &expected, TOLERANCE, "merged");
    }
}
