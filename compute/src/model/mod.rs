//! Model shapes and the table that maps tensor names to ranges of the one flat parameter buffer.

mod cnn;
mod decoder;
mod error;
mod gpt;
mod language;
mod llama;
mod logistic;
mod mlp;
mod shape;
mod tensors;
mod trained;

pub use cnn::CnnShape;
pub(crate) use cnn::{Convolution, KERNEL};
pub(crate) use decoder::DecoderLayout;
pub use decoder::{DecoderShape, Rope, RopeScaling};
pub use error::ShapeError;
pub use gpt::GptShape;
pub(crate) use language::{Adapter, BlockAdapters};
pub use language::{Adapters, Family, LanguageShape};
pub use llama::LlamaShape;
pub use logistic::LogisticShape;
pub(crate) use mlp::Dense;
pub use mlp::MlpShape;
pub use shape::{RowShape, Shape, TextShape};
pub(crate) use tensors::Layout;
pub use tensors::Tensor;
pub(crate) use trained::TokenLayout;
pub use trained::TrainedShape;
