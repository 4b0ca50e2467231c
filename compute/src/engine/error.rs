//! Errors of the training engines.

use crate::data::Mismatch;
use crate::gpu::GpuError;
use crate::model::ShapeError;
use thiserror::Error;

/// Why an engine could not be made or a pass could not run.
#[derive(Debug, Error)]
pub enum EngineError {
    /// The pass was cancelled by [`give_up`](crate::give_up). Nothing changed.
    #[error("the process is ending")]
    Ending,
    /// The model's shape is invalid.
    #[error(transparent)]
    Shape(#[from] ShapeError),
    /// The data does not fit the model.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// There is no suitable GPU, or it failed.
    #[error(transparent)]
    Gpu(#[from] GpuError),
    /// The GPU engine does not support this kind of model.
    #[error("this {model} model cannot train on a GPU; use --device cpu")]
    NotOnGpu {
        /// The model's kind.
        model: &'static str,
    },
    /// An option is out of its range.
    #[error("invalid engine option: {0}")]
    Option(&'static str),
    /// The engine was made without an optimizer.
    #[error(
        "this engine has no optimizer, so it can run forward passes but cannot train or compute gradients"
    )]
    ForwardOnly,
    /// The operating system could not start the threads.
    #[error("the engine's threads could not be started: {0}")]
    Threads(String),
    /// The slice of tokens has a wrong length.
    #[error("expected {expected} tokens, got {got}")]
    TokenCount {
        /// A description of the required length.
        expected: String,
        /// The length of the slice.
        got: usize,
    },
    /// The batch is of another kind than the model trains on.
    #[error(
        "a {model} model cannot train on this batch: language models need tokens, and other models need \
             table rows"
    )]
    Kind {
        /// The model's kind.
        model: &'static str,
    },
    /// The number of features is not that of the labels' rows.
    #[error(
        "the batch has {features} features in total, which is not {labels} rows of {inputs} features each"
    )]
    RowCount {
        /// Labels given.
        labels: usize,
        /// Features of a row.
        inputs: usize,
        /// Features given.
        features: usize,
    },
    /// A label is not one of the model's classes.
    #[error("label {label} in row {row} is out of range for the model's {classes} classes")]
    Label {
        /// The label.
        label: u32,
        /// Its row in the batch, from 0.
        row: usize,
        /// The model's classes.
        classes: usize,
    },
    /// The batch has the wrong number of samples.
    #[error("a step takes {expected} samples, got {got}")]
    SampleCount {
        /// The engine's batch size.
        expected: usize,
        /// Samples given.
        got: usize,
    },
    /// There are no samples, or the validation samples have no token that the loss covers.
    #[error("there is no loss to compute: there are no samples, or none of their tokens is learned")]
    NoSamples,
    /// A token is outside of the vocabulary.
    #[error("token {token} at position {position} is outside of the vocabulary of {vocabulary}")]
    Token {
        /// The token.
        token: u32,
        /// Its index in the slice.
        position: usize,
        /// The model's vocabulary.
        vocabulary: usize,
    },
    /// The learning rate is negative or not finite.
    #[error("learning rate {0} must be finite and not negative")]
    LearningRate(f32),
    /// The loss or the gradient is NaN or infinite; parameters and optimizer are unchanged.
    #[error("the {0} is not finite; parameters and optimizer are unchanged")]
    NonFinite(&'static str),
}
