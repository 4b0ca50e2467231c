//! The CPU engine (`engine`) and its kernels. Matrices are row-major f32, and R = sequences x positions is the number
//! of rows.
//!
//! Results do not depend on the number of threads. They do depend on the CPU's vector width and fused multiply-add, so
//! no replicated value may be computed here.

mod activations;
mod adapters;
pub(crate) mod attention;
mod backward;
mod buffer;
mod cnn;
mod convolution;
pub(crate) mod cross_entropy;
pub(crate) mod decoder;
mod engine;
mod ensemble;
mod forward;
pub(crate) mod gelu;
mod gradients;
mod head;
mod kv_cache;
mod logistic;
pub(crate) mod math;
pub(crate) mod matmul;
pub(crate) mod mlp;
pub(crate) mod norm;
mod products;
pub(crate) mod reduce;
pub(crate) mod rms_norm;
pub(crate) mod rotary;
mod score;
mod squared_error;
pub(crate) mod swiglu;
pub(crate) mod tasks;
mod token_rows;
pub(crate) mod transpose;
mod values;

pub(crate) use activations::{Activations, Keep, Rows, Sizes, Targets};
pub(crate) use adapters::Adapted;
#[cfg(test)]
pub(crate) use attention::{HeadShape, Heads, Scratch, attention, attention_backward};
pub(crate) use backward::backward;
pub(crate) use buffer::Buffer;
pub(crate) use cnn::Cnn;
pub(crate) use engine::Decoding;
pub use engine::{CpuEngine, SHARDS};
#[cfg(test)]
pub(crate) use engine::{benchmarks, tuning_tests};
pub(crate) use forward::{Model, forward};
pub(crate) use gradients::{Gradients, Sum};
pub(crate) use head::block_rows;
pub(crate) use logistic::{Logistic, add_penalty_gradient, penalty};
pub(crate) use mlp::Mlp;
pub(crate) use rotary::Rotary;
pub(crate) use score::Score;
pub(crate) use values::Values;
