//! The forward and backward passes of Llama-style models. Their matrices are stored (out, in), so forward products
//! read them transposed, as a GPT's backward products do.

mod backward;
mod forward;
mod heads;

pub(crate) use backward::backward;
pub(crate) use forward::forward;

use super::matmul::Matrix;
use super::rotary::Rotary;
use super::{Adapted, Values};
use crate::model::{DecoderLayout, DecoderShape};
use std::ops::Range;

/// A model's parameters and the offsets of its tensors.
#[derive(Clone, Copy)]
pub(crate) struct Decoder<'a> {
    pub shape: &'a DecoderShape,
    pub layout: &'a DecoderLayout,
    pub rotary: &'a Rotary,
    pub values: Values<'a>,
    pub adapted: Option<Adapted<'a>>,
}

impl<'a> Decoder<'a> {
    fn get(&self, range: &Range<usize>) -> &'a [f32] {
        self.values.vector(range)
    }

    /// A weight matrix (out, in).
    pub(crate) fn matrix(&self, range: &Range<usize>, columns: usize) -> Matrix<'a> {
        self.values.matrix(range, columns)
    }

    /// Where the gain of a stage's norm lies.
    fn gain(&self, stage: usize) -> &'a Range<usize> {
        match self.layout.blocks.get(stage / 2) {
            None => &self.layout.norm,
            Some(block) if stage.is_multiple_of(2) => &block.norm1,
            Some(block) => &block.norm2,
        }
    }
}
