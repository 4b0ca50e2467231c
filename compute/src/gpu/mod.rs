//! The GPU engine and its kernels. It runs on wgpu, which has Vulkan, Metal and DirectX 12 backends.
//!
//! Each kernel is a file in `shaders/`, with its shapes prepended as constants so that loops unroll. Buffers and bind
//! groups are created once, and a step replays a list of [`Dispatch`]es. Losses and norms stay on the GPU until they
//! are requested, so a step needs no readback.
//!
//! Two runs on one GPU with the same variants of the kernels (`tuner.rs`) give the same bits, because sums have a fixed order and
//! there are no float atomics. Other GPUs may round differently, so no replicated value may be computed here.

mod adapter;
mod adapters;
mod arrangement;
mod array;
mod attention;
pub mod bench;
mod cooperative;
mod cross_entropy;
mod decoder;
mod device;
mod embedding;
mod engine;
mod epilogue;
mod error;
mod exchange;
mod gpt;
mod heads;
mod kernel;
mod lanes;
mod loss_scale;
mod matmul;
mod mlp;
mod muon;
mod norm;
mod pairs;
mod parts;
mod passes;
mod perturbation;
mod pipelines;
mod places;
mod samples;
mod speed;
mod submission;
mod tiles;
mod token_rows;
mod transfers;
mod tuner;
mod update;

pub use adapter::{Adapter, AdapterChoice, DetectedGpu, detect_gpus};
pub(crate) use array::Array;
pub(crate) use device::Gpu;
pub use engine::{GpuEngine, GpuMemory, GpuOptions, GpuStage, SharedBudget};
pub use error::GpuError;
pub use exchange::Encoding;
pub(crate) use kernel::{Kernel, View};
pub use perturbation::Perturbation;
pub(crate) use submission::Dispatch;

#[cfg(test)]
mod testing;
