//! Training engines for Driftless: models, optimizers and datasets, on the CPU or a GPU.
//!
//! The crate trains GPT-2 and Llama-style language models, in full or with LoRA, and small tabular models. It has its own
//! kernels instead of a tensor library, and knows nothing of peers or sessions.
//!
//! | Start with | To |
//! |---|---|
//! | [`Shape`] | describe a model |
//! | [`CpuEngine`], [`GpuEngine`], or [`Engine`] for either | hold a model's parameters and [`Optimizer`], and run steps |
//! | [`Corpus`], [`Table`] | read text or rows as samples, in a reproducible order |
//! | [`Trainer`] | train an engine on a dataset |
//! | [`huggingface`] | import and export models |
//! | [`sample`] | generate text |
//!
//! # Example
//!
//! Train a very small GPT for twenty steps:
//!
//! ```
//! use driftless_compute::{Corpus, CpuEngine, EngineOptions, GptShape, Optimizer, TINY_SHAKESPEARE, Trainer, rng};
//!
//! let shape = GptShape { layers: 1, heads: 2, width: 32, context: 16, vocabulary: 256 };
//! let options = EngineOptions { threads: 1, batch: 4, optimizer: Optimizer::default() };
//! let mut engine = CpuEngine::new(shape, options)?;
//! engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
//! let dataset = Corpus::embedded(TINY_SHAKESPEARE, shape.context, [0; 32])?;
//! let mut trainer = Trainer::new(engine, dataset)?;
//!
//! // Each step takes one learning rate and the next four samples.
//! let samples: Vec<u64> = (0..80).collect();
//! let report = trainer.train(&samples, &[0.01; 20])?;
//! assert!(report.losses[19] < report.losses[0]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#[macro_use]
mod vectorised;

pub mod bench;
mod checkpoint;
mod cpu;
mod data;
mod ending;
mod engine;
mod gpu;
pub mod huggingface;
mod model;
mod optimizer;
mod priority;
pub mod rng;
pub mod sample;
mod schedule;
mod smoothness;
mod trainer;

pub use checkpoint::CheckpointError;
pub use cpu::{CpuEngine, SHARDS};
pub use data::sequences;
pub use data::shards;
pub use data::shuffled_index;
pub use data::{
    CHATS, Corpus, Data, DataError, Evaluation, Example, Expand, IdxError, LineError, Mismatch, Progress,
    Rows, Scaling, Split, Table, TableError, TableOptions, Tokenizer, evaluate, with_labels,
};
pub use ending::give_up;
pub use engine::{Batch, Engine, EngineError, EngineOptions, StepReport};
pub use gpu::bench as gpu_bench;
pub use gpu::{Adapter, AdapterChoice, Encoding, GpuEngine, GpuError, GpuOptions, Perturbation};
pub use gpu::{DetectedGpu, detect_gpus};
pub use gpu::{GpuMemory, GpuStage, SharedBudget};
pub use model::{
    Adapters, CnnShape, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, LogisticShape, MlpShape,
    Rope, RopeScaling, RowShape, Shape, ShapeError, Tensor, TextShape, TrainedShape,
};
pub use optimizer::{AdamW, Muon, Optimizer, Sgd};
pub use priority::give_way;
pub use schedule::Schedule;
pub use trainer::{TrainError, TrainReport, Trainer};

/// Tiny Shakespeare (1,115,394 bytes, public domain), the dataset of `driftless demo`.
pub const TINY_SHAKESPEARE: &[u8] = include_bytes!("../data/tinyshakespeare.txt");

/// 1797 handwritten digits of 8 x 8 values from 0 to 16, as CSV with a header; `compute/data/README.md` names source and
/// licence.
pub const DIGITS: &[u8] = include_bytes!("../data/digits.csv");

/// 690 credit applications of 14 features with labels -1 and 1, in LIBSVM's format; source and licence as above.
pub const AUSTRALIAN: &[u8] = include_bytes!("../data/australian");
