//! The weights that a pass reads: trained parameters, or a frozen base model with its LoRA adapters.

use super::matmul::Matrix;
use crate::huggingface::MappedModel;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Mapping a model's pages again costs little from this many parameters on. The planner has a copy of this constant.
const RELEASED_FROM: usize = 1 << 30;

/// A model's parameters.
#[derive(Clone, Copy)]
pub(crate) struct Values<'a> {
    /// Empty if they are mapped.
    pub parameters: &'a [f32],
    mapped: Option<&'a MappedModel>,
    /// The LoRA adapters, if the parameters are frozen.
    pub adapters: &'a [f32],
}

impl<'a> Values<'a> {
    /// One or more adjacent vectors.
    pub(crate) fn vector(self, range: &Range<usize>) -> &'a [f32] {
        match self.mapped {
            Some(model) => model.vector(range),
            None => &self.parameters[range.clone()],
        }
    }

    /// Takes a large mapped model out of this process's memory, so that its blocks and its head are never there together.
    pub(crate) fn release(self) {
        if let Some(model) = self.mapped.filter(|model| model.shape().parameter_count() >= RELEASED_FROM) {
            model.release();
        }
    }

    /// A row-major matrix.
    pub(crate) fn matrix(self, range: &Range<usize>, columns: usize) -> Matrix<'a> {
        let rows = range.len() / columns;
        match self.mapped {
            Some(model) => Matrix::mapped(model, range.start, rows, columns),
            None => Matrix::new(&self.parameters[range.clone()], rows, columns, columns),
        }
    }
}

/// The frozen base model of LoRA adapters. Without LoRA it has no parameters.
pub(super) enum Base {
    /// This many zeros, which are not allocated before a pass needs them.
    Unset(usize, OnceLock<Vec<f32>>),
    Floats(Arc<Vec<f32>>),
    Mapped(Arc<MappedModel>),
}

impl Base {
    /// The values of a pass, given the trained parameters.
    pub(super) fn with<'a>(&'a self, trained: &'a [f32]) -> Values<'a> {
        let (parameters, mapped): (&[f32], _) = match self {
            Base::Unset(len, zeros) => (zeros.get_or_init(|| vec![0.0; *len]), None),
            Base::Floats(values) => (values, None),
            Base::Mapped(model) => (&[], Some(&**model)),
        };
        if parameters.is_empty() && mapped.is_none() {
            Values { parameters: trained, mapped, adapters: &[] }
        } else {
            Values { parameters, mapped, adapters: trained }
        }
    }
}
