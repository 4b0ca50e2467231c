//! Writes the frozen base model of a LoRA session, one tensor at a time.

use super::encoding::{BLOCK, Quantization, scale_of};
use super::error::HuggingFaceError;
use super::file::put;
use super::import::{fill_with_mean, with_tokens};
use super::mapped::{MappedModel, SCALES};
use super::names_of;
use super::weights::write_views;
use crate::model::{Shape, Tensor};
use safetensors::tensor::{Dtype, View};
use std::borrow::Cow;
use std::ops::Range;
use std::path::Path;

/// The values that are widened at once.
const PIECE: usize = 1 << 16;

/// A tensor of the new file, whose bytes are computed when they are written.
struct Deferred<'a> {
    dtype: Dtype,
    shape: Vec<usize>,
    bytes: Box<dyn Fn() -> Cow<'a, [u8]> + 'a>,
    source: &'a MappedModel,
}

impl View for Deferred<'_> {
    fn dtype(&self) -> Dtype {
        self.dtype
    }

    fn shape(&self) -> &[usize] {
        &self.shape
    }

    fn data(&self) -> Cow<'_, [u8]> {
        self.source.files.release();
        (self.bytes)()
    }

    fn data_len(&self) -> usize {
        self.shape.iter().product::<usize>() * self.dtype.bitsize() / 8
    }
}

impl Quantization {
    /// The size of a base model with this quantization whose other tensors have 16 bits, without the file's header.
    #[must_use]
    pub fn base_bytes(self, shape: &Shape) -> usize {
        let is_in_block = block_matrices(shape);
        let bytes =
            |tensor: &Tensor| if is_in_block(tensor) { self.bytes(tensor.len()) } else { 2 * tensor.len() };
        shape.tensors().iter().map(bytes).sum()
    }
}

/// Says whether a tensor is one of the blocks' matrices.
fn block_matrices(shape: &Shape) -> impl Fn(&Tensor) -> bool + use<> {
    let matrices = shape.language().map_or_else(Vec::new, |language| language.family.matrices());
    move |tensor| matrices.iter().flatten().any(|range| range.contains(&tensor.offset))
}

impl MappedModel {
    /// Writes the model as one file, and maps that. The vocabulary grows as in
    /// [`Imported::with_tokens`](super::Imported::with_tokens). `quantization` applies to the blocks' matrices. Other
    /// tensors take 16 bits if that loses nothing.
    ///
    /// # Errors
    /// Fails if a value is not finite or the file cannot be written.
    pub fn save_base(
        &self,
        path: &Path,
        vocabulary: usize,
        quantization: Option<Quantization>,
    ) -> Result<MappedModel, HuggingFaceError> {
        let (shape, is_in_block) = (with_tokens(*self.shape(), vocabulary), block_matrices(self.shape()));
        let mut views = Vec::new();
        for (tensor, new) in self.shape().tensors().iter().zip(shape.tensors()) {
            let (is_short, [name, _]) = (self.fits_bf16(tensor)?, names_of(&tensor.name));
            let (start, end, width) = (tensor.offset, tensor.range().end, *tensor.shape.last().unwrap_or(&1));
            let mut push = |suffix: &str, dtype, shape, bytes| {
                views.push((format!("{name}{suffix}"), Deferred { dtype, shape, bytes, source: self }));
            };
            let converted = |convert: fn(&[f32], &mut Vec<u8>)| self.converted(start..end, convert);
            if let Some(codes) = quantization.filter(|_| is_in_block(tensor)) {
                let encoded = self.converted(start..end, move |block, bytes| codes.encode(block, bytes));
                push("", codes.dtype(), vec![codes.code_bytes(tensor.len())], encoded);
                let scales = converted(|block, bytes| bytes.extend(scale_of(block).to_le_bytes()));
                push(SCALES, Dtype::F32, vec![tensor.len().div_ceil(BLOCK)], scales);
            } else if new.len() > tensor.len() {
                let len = new.len();
                push("", Dtype::F32, new.shape, Box::new(move || self.grown(start..end, len, width).into()));
            } else if let Some((dtype, bytes)) = self.halves(start..end) {
                push("", dtype, new.shape, Box::new(move || bytes.into()));
            } else if is_short {
                let high = |value: &f32| ((value.to_bits() >> 16) as u16).to_le_bytes();
                push(
                    "",
                    Dtype::BF16,
                    new.shape,
                    self.converted(start..end, move |block, bytes| bytes.extend(block.iter().flat_map(high))),
                );
            } else {
                push(
                    "",
                    Dtype::F32,
                    new.shape,
                    converted(|block, bytes| {
                        bytes.extend(block.iter().flat_map(|value| value.to_le_bytes()))
                    }),
                );
            }
        }
        put(path, |path| write_views(path, views.into_iter()))?;
        MappedModel::of_file(path, &shape)
    }

    /// Whether bfloat16 holds a tensor exactly. Fails if a value is not finite.
    pub(super) fn fits_bf16(&self, tensor: &Tensor) -> Result<bool, HuggingFaceError> {
        let (mut piece, mut bits) = (vec![0.0; PIECE], 0);
        for start in tensor.range().step_by(PIECE) {
            let piece = &mut piece[..PIECE.min(tensor.range().end - start)];
            self.read_finite(start, piece)?;
            bits = piece.iter().fold(bits, |bits, value| bits | value.to_bits());
        }
        self.files.release();
        Ok(bits & 0xffff == 0)
    }

    /// Computes the bytes that `convert` appends for each block of these parameters.
    fn converted<'a>(
        &'a self,
        range: Range<usize>,
        convert: impl Fn(&[f32], &mut Vec<u8>) + 'a,
    ) -> Box<dyn Fn() -> Cow<'a, [u8]> + 'a> {
        Box::new(move || {
            let (mut piece, mut bytes) = (vec![0.0; PIECE], Vec::new());
            for start in range.clone().step_by(PIECE) {
                let piece = &mut piece[..PIECE.min(range.end - start)];
                self.read(start, piece);
                piece.chunks(BLOCK).for_each(|block| convert(block, &mut bytes));
            }
            bytes.into()
        })
    }

    /// The bytes of a token table in f32, extended to `len` values.
    fn grown(&self, range: Range<usize>, len: usize, width: usize) -> Vec<u8> {
        let mut values = vec![0.0; len];
        let (old, new) = values.split_at_mut(range.len());
        self.read(range.start, old);
        fill_with_mean(new, old, width);
        values.iter().flat_map(|value| value.to_le_bytes()).collect()
    }
}
