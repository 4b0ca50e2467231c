//! A model whose weights stay in their memory-mapped files, in their own precision.

use super::encoding::{BLOCK, Encoded, Packing, Quantization, widen};
use super::error::HuggingFaceError;
use super::weights::{Place, WeightFiles, Weights};
use super::{fused, names_of, read_shape};
use crate::model::{Shape, Tensor, TrainedShape};
use safetensors::tensor::{Dtype, TensorView};
use std::ops::Range;
use std::path::Path;

/// A quantized tensor's scales have its name with this suffix.
pub(super) const SCALES: &str = ".scales";
/// The rows that are fetched from memory together, if there are gaps between them.
const PREFETCHED: usize = 32;

/// A language model's weights, which are read by their offsets in the engine's order.
pub struct MappedModel {
    shape: Shape,
    pub(super) files: WeightFiles,
    tensors: Vec<Stored>,
    /// All one-dimensional tensors in f32, in order.
    vectors: Vec<f32>,
}

struct Stored {
    tensor: Tensor,
    place: Place,
    format: Format,
    /// The number of values in the one-dimensional tensors before this one.
    vectors_before: usize,
}

enum Format {
    Floats(Dtype),
    /// With the place of its scales.
    Quantized(Quantization, Place),
}

impl std::fmt::Debug for MappedModel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MappedModel").field("path", &self.files.path).finish_non_exhaustive()
    }
}

impl MappedModel {
    /// How its matrices are quantized, if they are.
    #[must_use]
    pub fn quantization(&self) -> Option<Quantization> {
        self.shape().tensors().iter().find_map(|tensor| match self.packing(tensor.range()) {
            Packing::Quantized(codes) => Some(codes),
            _ => None,
        })
    }

    /// Maps the model in a folder.
    ///
    /// # Errors
    /// As [`import`](super::import()), except that the values are not checked.
    pub fn of_folder(directory: &Path) -> Result<MappedModel, HuggingFaceError> {
        let shape = read_shape(directory)?;
        MappedModel::new(WeightFiles::open(directory)?, shape)
    }

    /// Maps one weights file of a model with this shape.
    ///
    /// # Errors
    /// As [`MappedModel::of_folder`].
    pub fn of_file(path: &Path, shape: &Shape) -> Result<MappedModel, HuggingFaceError> {
        MappedModel::new(WeightFiles::of_file(path)?, *shape)
    }

    fn new(files: WeightFiles, shape: Shape) -> Result<MappedModel, HuggingFaceError> {
        let weights = files.parse()?;
        let is_fused = names_of("model.layers.0.self_attn.qkv_proj.weight")
            .iter()
            .any(|name| weights.tensor(name).is_some());
        let (mut tensors, mut vectors) = (Vec::new(), Vec::new());
        for tensor in if is_fused { fused::tensors(shape.tensors()) } else { shape.tensors() } {
            let (view, format) = find(&files, &weights, &tensor)?;
            let vectors_before = vectors.len();
            if let ([len], Format::Floats(dtype)) = (&tensor.shape[..], &format) {
                vectors.resize(vectors_before + len, 0.0);
                widen(*dtype, view.data(), &mut vectors[vectors_before..]);
            }
            tensors.push(Stored { tensor, place: files.place_of(view.data()), format, vectors_before });
        }
        if tensors.iter().all(|stored| stored.tensor.name != HEAD) {
            check_head(&weights, &tensors[0].tensor, files.bytes(&tensors[0].place))?;
        }
        Ok(MappedModel { shape, files, tensors, vectors })
    }

    /// The model's shape.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// All parameters in f32.
    ///
    /// # Errors
    /// Fails if one is not finite.
    pub fn parameters(&self) -> Result<Vec<f32>, HuggingFaceError> {
        let mut parameters = vec![0.0; self.shape.parameter_count()];
        for Stored { tensor, .. } in &self.tensors {
            self.read_finite(tensor.offset, &mut parameters[tensor.range()])?;
            self.files.release();
        }
        Ok(parameters)
    }

    /// Some whole tensors or token rows in f32, with the `parameters` that were trained on this model merged in.
    pub(super) fn merged(&self, range: Range<usize>, trained: &TrainedShape, parameters: &[f32]) -> Vec<f32> {
        let mut values = self.widened(range.clone());
        trained.merge_into(range.start, &mut values, parameters);
        values
    }

    /// Some parameters in f32. Their pages do not stay in memory.
    pub(super) fn widened(&self, range: Range<usize>) -> Vec<f32> {
        let mut values = vec![0.0; range.len()];
        self.read(range.start, &mut values);
        self.release();
        values
    }

    /// Widens the parameters from `start` on.
    pub(crate) fn read(&self, mut start: usize, mut into: &mut [f32]) {
        while !into.is_empty() {
            let stored = self.holding(start);
            let (own, behind) = into.split_at_mut((stored.tensor.range().end - start).min(into.len()));
            self.bytes_of(stored).widen(start - stored.tensor.offset, own);
            assert!(!own.is_empty(), "parameters beyond the model");
            (start, into) = (start + own.len(), behind);
        }
    }

    /// Widens rows of `columns` parameters that are `stride` apart.
    pub(crate) fn read_rows(&self, start: usize, stride: usize, columns: usize, into: &mut [f32]) {
        if columns == stride {
            return self.read(start, into);
        }
        let groups = (start..).step_by(PREFETCHED * stride).zip(into.chunks_mut(PREFETCHED * columns));
        for (first, into) in groups {
            let stored = self.holding(first);
            let (bytes, within) = (self.bytes_of(stored), stored.tensor.range());
            let rows = (first..).step_by(stride).take(into.len() / columns);
            bytes.prefetch(rows.clone().map(|row| row - within.start), columns);
            for (row, into) in rows.zip(into.chunks_exact_mut(columns)) {
                match row + columns <= within.end {
                    true => bytes.widen(row - within.start, into),
                    false => self.read(row, into),
                }
            }
        }
    }

    /// Brings `rows` rows of `columns` parameters that are `stride` apart into the cache, as far as they are in the first one's tensor.
    pub(crate) fn prefetch(&self, start: usize, stride: usize, rows: usize, columns: usize) {
        let stored = self.holding(start);
        self.bytes_of(stored).prefetch((start - stored.tensor.offset..).step_by(stride).take(rows), columns);
    }

    fn bytes_of(&self, stored: &Stored) -> Encoded<'_> {
        let bytes = self.files.bytes(&stored.place);
        match &stored.format {
            Format::Floats(dtype) => Encoded::Floats(*dtype, bytes),
            Format::Quantized(codes, scales) => Encoded::Quantized(*codes, bytes, self.files.bytes(scales)),
        }
    }

    /// As [`MappedModel::read`] within one tensor, but fails if a value is not finite.
    pub(super) fn read_finite(&self, start: usize, into: &mut [f32]) -> Result<(), HuggingFaceError> {
        self.read(start, into);
        if into.iter().fold(true, |all, value| all & value.is_finite()) {
            return Ok(());
        }
        let Stored { tensor, place, .. } = self.holding(start);
        Err(HuggingFaceError::NonFinite { path: self.files.path_of(place).into(), name: tensor.name.clone() })
    }

    /// One or more adjacent one-dimensional tensors.
    pub(crate) fn vector(&self, range: &Range<usize>) -> &[f32] {
        let stored = self.holding(range.start);
        &self.vectors[stored.vectors_before + range.start - stored.tensor.offset..][..range.len()]
    }

    /// The bytes of some values of one tensor, if it is stored in 16 bits.
    pub(super) fn halves(&self, range: Range<usize>) -> Option<(Dtype, &[u8])> {
        let Stored { tensor, place, format, .. } = self.holding(range.start);
        let Format::Floats(dtype @ (Dtype::F16 | Dtype::BF16)) = format else { return None };
        Some((*dtype, &self.files.bytes(place)[2 * (range.start - tensor.offset)..][..2 * range.len()]))
    }

    /// The format that all of these parameters are stored in, or f32 if they have none in common.
    pub(crate) fn packing(&self, range: Range<usize>) -> Packing {
        let mut packings = self.pieces(range).map(|(stored, piece)| match stored.format {
            Format::Floats(Dtype::F16) => Packing::F16,
            Format::Floats(Dtype::BF16) => Packing::Bf16,
            Format::Quantized(codes, _) if piece.start % BLOCK == 0 && piece.end % BLOCK == 0 => {
                Packing::Quantized(codes)
            }
            _ => Packing::F32,
        });
        let first = packings.next();
        first.filter(|first| packings.all(|other| other == *first)).unwrap_or(Packing::F32)
    }

    /// The bytes of these parameters, followed by their scales if they have any.
    ///
    /// # Panics
    /// If `packing` is neither f32 nor their own.
    pub(crate) fn packed(&self, range: Range<usize>, packing: Packing) -> Vec<u8> {
        if packing == Packing::F32 {
            let mut values = vec![0.0; range.len()];
            self.read(range.start, &mut values);
            return bytemuck::cast_slice(&values).to_vec();
        }
        assert_eq!(packing, self.packing(range.clone()), "the base model has another format");
        let (mut codes, mut scales, bits) = (Vec::new(), Vec::new(), packing.bits());
        for (stored, Range { start, end }) in self.pieces(range) {
            codes.extend_from_slice(&self.files.bytes(&stored.place)[start * bits / 8..end * bits / 8]);
            if let Format::Quantized(_, place) = &stored.format {
                scales.extend_from_slice(&self.files.bytes(place)[start / BLOCK * 4..end / BLOCK * 4]);
            }
        }
        codes.extend(scales);
        codes
    }

    /// Takes the pages that were read so far out of this process's memory. The system keeps them cached if it has room.
    pub(crate) fn release(&self) {
        self.files.release();
    }

    /// The tensors that hold these parameters, each with its own range of them.
    fn pieces(&self, range: Range<usize>) -> impl Iterator<Item = (&Stored, Range<usize>)> {
        self.tensors.iter().filter_map(move |stored| {
            let own = stored.tensor.range();
            let (start, end) = (own.start.max(range.start), own.end.min(range.end));
            (start < end).then(|| (stored, start - own.start..end - own.start))
        })
    }

    fn holding(&self, parameter: usize) -> &Stored {
        &self.tensors[self.tensors.partition_point(|stored| stored.tensor.offset <= parameter) - 1]
    }
}

/// Finds a tensor under either of its names, and checks its shape and type.
fn find<'a>(
    files: &WeightFiles,
    weights: &Weights<'a>,
    tensor: &Tensor,
) -> Result<(TensorView<'a>, Format), HuggingFaceError> {
    let name = tensor.name.clone();
    let named = |suffix: &str| {
        names_of(&tensor.name).iter().find_map(|name| weights.tensor(&format!("{name}{suffix}")))
    };
    let Some((path, view)) = named("") else {
        return Err(HuggingFaceError::TensorMissing { path: files.path.clone(), name });
    };
    let has_scales = |scales: &TensorView<'_>| {
        tensor.shape.len() == 2
            && scales.dtype() == Dtype::F32
            && scales.shape() == [tensor.len().div_ceil(BLOCK)]
    };
    let has_codes = |codes: &Quantization| {
        view.dtype() == codes.dtype() && view.shape() == [codes.code_bytes(tensor.len())]
    };
    let codes = [Quantization::Int8, Quantization::Nf4].into_iter().find(has_codes);
    if let Some((codes, (_, scales))) = codes.zip(named(SCALES).filter(|(_, scales)| has_scales(scales))) {
        return Ok((view, Format::Quantized(codes, files.place_of(scales.data()))));
    }
    if view.shape() != tensor.shape {
        let (expected, found) = (tensor.shape.clone(), view.shape().to_vec());
        return Err(HuggingFaceError::TensorShape { path: path.into(), name, expected, found });
    }
    match view.dtype() {
        dtype @ (Dtype::F32 | Dtype::F16 | Dtype::BF16) => Ok((view, Format::Floats(dtype))),
        other => Err(HuggingFaceError::TensorType { path: path.into(), name, found: format!("{other:?}") }),
    }
}

/// The name of an untied output head in both families.
const HEAD: &str = "lm_head.weight";

/// If the head is tied, a head in the file must equal the token embedding.
fn check_head(weights: &Weights<'_>, tensor: &Tensor, table: &[u8]) -> Result<(), HuggingFaceError> {
    match weights.tensor(HEAD) {
        Some((path, head)) if head.data() != table => Err(HuggingFaceError::Unsupported {
            path: path.into(),
            field: HEAD,
            found: format!("different from {}", tensor.name),
            supported: "a tied head".into(),
        }),
        _ => Ok(()),
    }
}
