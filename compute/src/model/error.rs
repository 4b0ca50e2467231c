//! Errors in a model's shape.

use thiserror::Error;

/// Why a shape is invalid or too large.
#[derive(Debug, Error, Clone, PartialEq)]
pub enum ShapeError {
    /// A dimension is zero.
    #[error("model shape: {0} must be at least 1")]
    Zero(&'static str),
    /// A dimension is beyond its fixed maximum.
    #[error("model shape: {what} is {value}, the maximum is {maximum}")]
    TooLarge {
        /// The name of the dimension.
        what: &'static str,
        /// Its value.
        value: usize,
        /// The largest value admitted.
        maximum: usize,
    },
    /// A dimension is below its fixed minimum.
    #[error("model shape: {what} is {value}, the minimum is {minimum}")]
    TooSmall {
        /// The name of the dimension.
        what: &'static str,
        /// Its value.
        value: usize,
        /// The smallest value admitted.
        minimum: usize,
    },
    /// The heads do not divide the width.
    #[error("model shape: width {width} is not a multiple of {heads} heads")]
    Heads {
        /// Channels of the residual stream.
        width: usize,
        /// Heads of each block.
        heads: usize,
    },
    /// The head size is not an even integer, which RoPE requires.
    #[error("model shape: width {width} divided by {heads} heads must be an even integer")]
    RotaryHeads {
        /// Channels of the residual stream.
        width: usize,
        /// Heads of queries of each block.
        heads: usize,
    },
    /// Heads of keys and values do not divide those of queries.
    #[error("model shape: {heads} heads are not a multiple of {kv_heads} key-value heads")]
    SharedHeads {
        /// Heads of queries of each block.
        heads: usize,
        /// Heads of keys and of values.
        kv_heads: usize,
    },
    /// The head size is odd.
    #[error("model shape: the head size is {0}, but RoPE needs an even one")]
    OddHeads(usize),
    /// The RoPE scaling parameters are invalid.
    #[error("model shape: the RoPE scaling factors must be above 0, and the high one above the low one")]
    Scaling,
    /// The regularization is negative or not finite.
    #[error("model shape: the regularization {0} must be finite and not negative")]
    Regularization(f32),
}

/// A dimension's name, value, minimum and maximum.
pub(super) type Bounds = (&'static str, usize, usize, usize);

/// Refuses the first dimension that is out of its bounds.
pub(super) fn check_bounds(dimensions: &[Bounds]) -> Result<(), ShapeError> {
    for &(what, value, minimum, maximum) in dimensions {
        if value == 0 && minimum == 1 {
            return Err(ShapeError::Zero(what));
        }
        if value < minimum {
            return Err(ShapeError::TooSmall { what, value, minimum });
        }
        if value > maximum {
            return Err(ShapeError::TooLarge { what, value, maximum });
        }
    }
    Ok(())
}
