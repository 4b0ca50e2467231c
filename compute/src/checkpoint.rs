//! Saves and loads checkpoints: an engine's parameters and optimizer state.
//!
//! The layout is little-endian: 8 magic bytes, the version (u32), the optimizer's step count (u64), five u64 that
//! identify the shape, the parameters (f32), the first and second moments if the optimizer has them, and a BLAKE3 hash
//! of everything before it. The length follows from the shape and the optimizer, and is checked first.
//!
//! Version 1 is a GPT, whose five numbers are layers, heads, width, context and vocabulary. In version 2 the first
//! number identifies the model:
//!
//! - 1: an MLP (inputs, hidden, layers, classes).
//! - 2: a CNN (side, channels, filters, classes).
//! - 3: logistic regression (inputs, the bits of the regularization, 0, 0).
//! - 4: a Llama. Each u64 holds two 32-bit fields: epsilon and this tag; layers and heads; key-value heads and width;
//!   hidden and context; vocabulary x 2 (plus 1 if the head is tied) and theta.
//! - 5: any other language model. The other four numbers are a hash of its settings.

use crate::engine::EngineOptions;
use crate::model::{
    CnnShape, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, LogisticShape, MlpShape,
    RopeScaling, Shape, TrainedShape,
};
use std::ops::Range;
use thiserror::Error;

const MAGIC: [u8; 8] = *b"drftless";
const VERSIONS: [u32; 2] = [1, 2];
const HEADER: usize = 8 + 4 + 8 + 5 * 8;
const HASH: usize = blake3::OUT_LEN;

/// Why a checkpoint was rejected. The engine is unchanged.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum CheckpointError {
    /// It does not start like a checkpoint.
    #[error("not a checkpoint: the magic bytes are wrong")]
    Magic,
    /// It was written by another version.
    #[error("checkpoint version {0} is not supported, this build reads versions 1 and 2")]
    Version(u32),
    /// It belongs to another model.
    #[error("the checkpoint belongs to a model of another shape")]
    Shape,
    /// It is truncated or too long.
    #[error("the checkpoint has {got} bytes, this model with its optimizer needs {expected}")]
    Length {
        /// The length of a checkpoint of this engine.
        expected: usize,
        /// The actual length.
        got: usize,
    },
    /// Its content does not match its hash.
    #[error("the checkpoint is damaged: its hash does not match")]
    Hash,
    /// It holds a NaN or an infinity.
    #[error("the checkpoint holds a number that is not finite")]
    NonFinite,
}

/// The version and the shape's five numbers, for the header.
fn header(shape: &Shape) -> (u32, [u64; 5]) {
    let (version, numbers) = match *shape {
        Shape::Gpt(GptShape { layers, heads, width, context, vocabulary }) => {
            (1, [layers, heads, width, context, vocabulary])
        }
        Shape::Mlp(MlpShape { inputs, hidden, layers, classes }) => (2, [1, inputs, hidden, layers, classes]),
        Shape::Cnn(CnnShape { side, channels, filters, classes }) => {
            (2, [2, side, channels, filters, classes])
        }
        Shape::Logistic(LogisticShape { inputs, regularization }) => {
            (2, [3, inputs, regularization.to_bits() as usize, 0, 0])
        }
        Shape::Llama(shape) => return (2, llama(&shape)),
        Shape::Language(shape) => return (2, language(&shape)),
    };
    (version, numbers.map(|number| number as u64))
}

/// A hash of all settings that distinguish language models.
fn language(shape: &LanguageShape) -> [u64; 5] {
    let numbers: Vec<usize> = match shape.family {
        Family::Gpt(GptShape { layers, heads, width, context, vocabulary }) => {
            vec![1, layers, heads, width, context, vocabulary]
        }
        Family::Decoder(shape) => {
            let DecoderShape {
                layers, heads, kv_heads, head_width, width, hidden, context, vocabulary, ..
            } = shape;
            let settings = [shape.tied, shape.biases, shape.head_norms].map(usize::from);
            let bits =
                |values: &[f32]| values.iter().map(|value| value.to_bits() as usize).collect::<Vec<_>>();
            let scaling = match shape.rope.scaling {
                None => vec![0; 5],
                Some(RopeScaling::Linear { factor }) => vec![1, factor.to_bits() as usize, 0, 0, 0],
                Some(RopeScaling::Llama3 { factor, low, high, original }) => {
                    [vec![2], bits(&[factor, low, high]), vec![original]].concat()
                }
                Some(RopeScaling::Partial { channels }) => vec![3, channels],
                Some(RopeScaling::Yarn { factor, low, high, original, attention }) => {
                    [vec![4, original], bits(&[factor, low, high, attention])].concat()
                }
                Some(RopeScaling::LongRope { short, long, original, attention }) => {
                    [vec![5, original], bits(&short), bits(&long), bits(&[attention])].concat()
                }
            };
            let sizes = [2, layers, heads, kv_heads, head_width, width, hidden, context, vocabulary];
            let angles = [shape.rope.theta as usize, shape.rope.skipped, shape.epsilon as usize];
            [&sizes[..], &angles, &settings, &scaling, &[shape.sliding.unwrap_or(0)]].concat()
        }
    };
    let trained = shape.adapters.map_or([0, 0], |adapters| [adapters.rank, adapters.alpha]);
    let mut hasher = blake3::Hasher::new();
    for number in numbers.into_iter().chain(trained).chain([shape.window]) {
        hasher.update(&(number as u64).to_le_bytes());
    }
    let hash = hasher.finalize();
    let mut header = [5; 5];
    for (number, bytes) in header[1..].iter_mut().zip(hash.as_bytes().as_chunks::<8>().0) {
        *number = u64::from_le_bytes(*bytes);
    }
    header
}

/// Packs a Llama's sizes. Those of a valid shape always fit.
fn llama(shape: &LlamaShape) -> [u64; 5] {
    let two = |high: usize, low: usize| (high as u64) << 32 | low as u64;
    let LlamaShape { layers, heads, kv_heads, width, hidden, context, vocabulary, .. } = *shape;
    let table = 2 * vocabulary + usize::from(shape.tied);
    [
        two(shape.epsilon as usize, 4),
        two(layers, heads),
        two(kv_heads, width),
        two(hidden, context),
        two(table, shape.theta as usize),
    ]
}

/// The number of values that are written or read at a time.
const PART: usize = 1 << 18;

/// Gets the values of a range of an array.
type Visitor<'a> = dyn FnMut(usize, Range<usize>, &[f32]) + 'a;

/// The contents of one engine's checkpoints. Array 0 is the parameters, and 1 and 2 are the moments.
pub(crate) struct Layout {
    shape: Shape,
    lengths: [usize; 3],
}

impl Layout {
    pub(crate) fn of(trained: &TrainedShape, options: &EngineOptions) -> Layout {
        let all = trained.parameter_count();
        let moments = if options.optimizer.has_moments() { all } else { 0 };
        Layout { shape: *trained.shape(), lengths: [all, moments, moments] }
    }

    /// The length of a checkpoint.
    pub(crate) fn bytes(&self) -> usize {
        HEADER + 4 * self.lengths.iter().sum::<usize>() + HASH
    }

    /// The pieces of the arrays, in the order of a checkpoint.
    fn parts(&self) -> impl Iterator<Item = (usize, Range<usize>)> {
        self.lengths.into_iter().enumerate().flat_map(|(array, len)| {
            (0..len).step_by(PART).map(move |start| (array, start..len.min(start + PART)))
        })
    }

    /// Passes a checkpoint to `put` in pieces. `read` copies a range of an array.
    pub(crate) fn save<E>(
        &self,
        steps: u64,
        mut read: impl FnMut(usize, Range<usize>, &mut [f32]) -> Result<(), E>,
        put: &mut dyn FnMut(&[u8]),
    ) -> Result<(), E> {
        let mut hasher = blake3::Hasher::new();
        let mut put_hashed = |part: &[u8]| {
            hasher.update(part);
            put(part);
        };
        let (version, numbers) = header(&self.shape);
        put_hashed(&MAGIC);
        put_hashed(&version.to_le_bytes());
        put_hashed(&steps.to_le_bytes());
        put_hashed(&numbers.map(u64::to_le_bytes).concat());
        let mut values = vec![0.0; PART.min(self.lengths[0])];
        for (array, range) in self.parts() {
            let values = &mut values[..range.len()];
            read(array, range, values)?;
            put_hashed(bytemuck::cast_slice(values));
        }
        put(hasher.finalize().as_bytes());
        Ok(())
    }

    /// Reads a checkpoint of `length` bytes twice: to check it, and then to pass each range of an array to `write`.
    /// `read` copies its bytes from an offset on. Returns the optimizer's step count.
    pub(crate) fn load<E: From<CheckpointError>>(
        &self,
        length: usize,
        mut read: impl FnMut(usize, &mut [u8]) -> Result<(), E>,
        mut write: impl FnMut(usize, Range<usize>, &[f32]),
    ) -> Result<u64, E> {
        let (mut start, mut hash) = (vec![0; HEADER.min(length)], [0; HASH]);
        read(0, &mut start)?;
        let steps = self.check_header(&start, length)?;
        read(length - HASH, &mut hash)?;
        let mut values = vec![0.0_f32; PART.min(self.lengths[0])];
        let mut visit = |each: &mut Visitor<'_>| {
            self.parts().try_fold(HEADER, |at, (array, range)| {
                let values = &mut values[..range.len()];
                read(at, bytemuck::cast_slice_mut(values))?;
                each(array, range, values);
                Ok::<_, E>(at + 4 * values.len())
            })
        };
        let (mut hasher, mut are_finite) = (blake3::Hasher::new(), true);
        hasher.update(&start);
        visit(&mut |_, _, values| {
            hasher.update(bytemuck::cast_slice(values));
            are_finite &= values.iter().all(|value| value.is_finite());
        })?;
        if hasher.finalize() != hash {
            return Err(CheckpointError::Hash.into());
        }
        if !are_finite {
            return Err(CheckpointError::NonFinite.into());
        }
        visit(&mut write)?;
        Ok(steps)
    }

    /// Checks the first bytes of a checkpoint of `length` bytes, and returns its step count.
    fn check_header(&self, bytes: &[u8], length: usize) -> Result<u64, CheckpointError> {
        let wrong_length = CheckpointError::Length { expected: self.bytes(), got: length };
        let Some((magic, rest)) = bytes.split_first_chunk::<8>() else { return Err(wrong_length) };
        if *magic != MAGIC {
            return Err(CheckpointError::Magic);
        }
        let Some((version, rest)) = rest.split_first_chunk::<4>() else { return Err(wrong_length) };
        let version = u32::from_le_bytes(*version);
        if !VERSIONS.contains(&version) {
            return Err(CheckpointError::Version(version));
        }
        let Some((steps, rest)) = rest.split_first_chunk::<8>() else { return Err(wrong_length) };
        let Some(numbers) = rest.first_chunk::<40>() else { return Err(wrong_length) };
        let (own_version, own_numbers) = header(&self.shape);
        if version != own_version || numbers[..] != own_numbers.map(u64::to_le_bytes).concat() {
            return Err(CheckpointError::Shape);
        }
        if length == self.bytes() { Ok(u64::from_le_bytes(*steps)) } else { Err(wrong_length) }
    }
}

/// Reads a checkpoint from memory, for [`Layout::load`].
pub(crate) fn reader(bytes: &[u8]) -> impl FnMut(usize, &mut [u8]) -> Result<(), CheckpointError> {
    |at, into| {
        into.copy_from_slice(&bytes[at..at + into.len()]);
        Ok(())
    }
}
