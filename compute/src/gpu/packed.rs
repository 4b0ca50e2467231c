//! A frozen matrix on the GPU, in the format of its file. It is widened to f32 just before each product.

use driftless_shaders as shaders;

use super::kernel::in_a_row;
use super::{Array, Dispatch, Gpu, Kernel, View};
use crate::huggingface::{BLOCK, LEVELS, MappedModel, Packing};
use std::ops::Range;

/// Where a frozen model's weights come from.
#[derive(Clone, Copy)]
pub(super) enum Weights<'a> {
    Floats(&'a [f32]),
    Mapped(&'a MappedModel),
}

/// A matrix, or a slice of a token table.
pub(super) struct Packed {
    /// Its range of the model's flat buffer.
    range: Range<usize>,
    packing: Packing,
    /// Its values, their scales, and the levels of 4-bit codes.
    words: Array,
}

impl Packed {
    /// Allocates a matrix in the format that it has in `model`, or in f32.
    pub(super) fn new(gpu: &Gpu, range: Range<usize>, model: Option<&MappedModel>) -> Packed {
        let packing = model.map_or(Packing::F32, |model| model.packing(range.clone()));
        Packed::allocated(gpu, range, packing)
    }

    /// A matrix of `len` values with these bytes.
    pub(super) fn of_bytes(gpu: &Gpu, packing: Packing, len: usize, bytes: &[u8]) -> Packed {
        let packed = Packed::allocated(gpu, 0..len, packing);
        gpu.write(&packed.words, 0, bytes);
        packed
    }

    fn allocated(gpu: &Gpu, range: Range<usize>, packing: Packing) -> Packed {
        let [_, levels] = offsets(range.len(), packing);
        let words = gpu.array("a frozen matrix", levels + LEVELS.len());
        gpu.write(&words, levels, &LEVELS);
        Packed { range, packing, words }
    }

    /// Copies its values to the GPU.
    ///
    /// # Panics
    /// If they have another format, unless it was allocated in f32.
    pub(super) fn upload(&self, gpu: &Gpu, weights: Weights<'_>) {
        match weights {
            Weights::Floats(values) => {
                assert_eq!(self.packing, Packing::F32, "the base model has another format");
                gpu.write(&self.words, 0, &values[self.range.clone()]);
            }
            Weights::Mapped(model) => {
                gpu.write(&self.words, 0, &model.packed(self.range.clone(), self.packing));
                model.release();
            }
        }
    }

    /// Writes its values to `into`, and zeros after them.
    pub(super) fn unpack(&self, gpu: &Gpu, into: View<'_>) -> Dispatch {
        let [scales, levels] = offsets(self.range.len(), self.packing);
        let kernel = Kernel::new("unpack", &[shaders::UNPACK])
            .with("BITS", self.packing.bits())
            .with("IS_HALF", (self.packing == Packing::F16).into())
            .with("STORED", self.range.len() / 4)
            .with("VECTORS", into.len / 4)
            .with("SCALES", scales)
            .with("LEVELS", levels);
        gpu.dispatch(&kernel, &[self.words.all(), into], in_a_row((into.len / 4).div_ceil(256)))
    }
}

/// The words at which the scales and the levels of `len` values begin.
fn offsets(len: usize, packing: Packing) -> [usize; 2] {
    let scales = len * packing.bits() / 32;
    [scales, scales + if let Packing::Quantized(_) = packing { len / BLOCK } else { 0 }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpu::testing::{array, gpu, values};

    /// The other formats are tested with whole models.
    #[test]
    fn float16_is_widened_and_padded_with_zeros() {
        let words = array(&[0xc000_3c00_u32, 0x3555_7bff]);
        let (packed, into) = (Packed { range: 0..4, packing: Packing::F16, words }, array(&[9.0_f32; 8]));
        gpu().run([&packed.unpack(gpu(), into.all())]);
        assert_eq!(values(&into, 8), [1.0, -2.0, 65_504.0, 1365.0 / 4096.0, 0.0, 0.0, 0.0, 0.0]);
    }
}
