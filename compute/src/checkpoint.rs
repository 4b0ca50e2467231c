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

use crate::model::{
    CnnShape, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, LogisticShape, MlpShape,
    RopeScaling, Shape,
};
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
            let scaling = match shape.rope.scaling {
                None => [0; 5],
                Some(RopeScaling::Linear { factor }) => [1, factor.to_bits() as usize, 0, 0, 0],
                Some(RopeScaling::Llama3 { factor, low, high, original }) => {
                    let [factor, low, high] = [factor, low, high].map(|value| value.to_bits() as usize);
                    [2, factor, low, high, original]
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

/// The number of values written at a time.
const PART: usize = 1 << 18;

/// Encodes the optimizer's step count, the parameters and both moments, which may be empty.
pub(crate) fn save(shape: &Shape, steps: u64, arrays: [&[f32]; 3]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(length(arrays));
    save_to(shape, steps, arrays, &mut |part| bytes.extend_from_slice(part));
    bytes
}

/// Passes the bytes of [`save`] to `put` in pieces.
pub(crate) fn save_to(shape: &Shape, steps: u64, arrays: [&[f32]; 3], put: &mut dyn FnMut(&[u8])) {
    let mut hasher = blake3::Hasher::new();
    let mut put_hashed = |part: &[u8]| {
        hasher.update(part);
        put(part);
    };
    let (version, numbers) = header(shape);
    put_hashed(&MAGIC);
    put_hashed(&version.to_le_bytes());
    put_hashed(&steps.to_le_bytes());
    put_hashed(&numbers.map(u64::to_le_bytes).concat());
    let mut bytes = Vec::with_capacity(4 * PART);
    for part in arrays.into_iter().flat_map(|values| values.chunks(PART)) {
        bytes.clear();
        bytes.extend(part.iter().flat_map(|value| value.to_le_bytes()));
        put_hashed(&bytes);
    }
    let hash = hasher.finalize();
    put(hash.as_bytes());
}

/// Reads the arrays that [`save`] wrote; returns the optimizer's steps.
pub(crate) fn load(shape: &Shape, arrays: [&mut [f32]; 3], bytes: &[u8]) -> Result<u64, CheckpointError> {
    let expected = length(arrays.each_ref().map(|values| &**values));
    let wrong_length = CheckpointError::Length { expected, got: bytes.len() };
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
    let Some((numbers, rest)) = rest.split_first_chunk::<40>() else { return Err(wrong_length) };
    let (numbers, _) = numbers.as_chunks::<8>();
    let (own_version, own_numbers) = header(shape);
    if version != own_version || !numbers.iter().map(|n| u64::from_le_bytes(*n)).eq(own_numbers) {
        return Err(CheckpointError::Shape);
    }
    if bytes.len() != expected {
        return Err(wrong_length);
    }
    let Some((content, hash)) = bytes.split_last_chunk::<HASH>() else { return Err(wrong_length) };
    if blake3::hash(content) != blake3::Hash::from_bytes(*hash) {
        return Err(CheckpointError::Hash);
    }
    let (values, _) = rest[..rest.len() - HASH].as_chunks::<4>();
    if values.iter().any(|value| !f32::from_le_bytes(*value).is_finite()) {
        return Err(CheckpointError::NonFinite);
    }
    let mut from = values.iter();
    for into in arrays {
        for (into, from) in into.iter_mut().zip(&mut from) {
            *into = f32::from_le_bytes(*from);
        }
    }
    Ok(u64::from_le_bytes(*steps))
}

/// Bytes of a checkpoint of these arrays.
fn length(arrays: [&[f32]; 3]) -> usize {
    HEADER + 4 * arrays.iter().map(|values| values.len()).sum::<usize>() + HASH
}
