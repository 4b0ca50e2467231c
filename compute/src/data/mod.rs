//! Datasets: texts and tables as training and validation samples.
//!
//! The last tenth of each text, by bytes, is the validation set. Texts are memory-mapped and never read whole. See
//! [`sequences`] for conversations and other samples that are tokenized in advance, and [`table`] for how tables are read and split.

pub(crate) mod chats;
mod corpus;
mod error;
mod growth;
mod order;
mod packing;
mod samples;
pub mod sequences;
pub mod shards;
mod table;
mod text;
mod token_cache;
mod token_file;
mod tokenizer;
mod validation;
mod windows;

pub use chats::CHATS;
pub use corpus::Corpus;
pub use error::DataError;
pub use order::shuffled_index;
pub(crate) use samples::Gathered;
pub use samples::{Data, Example, Mismatch};
pub use table::{
    Expand, IdxError, LineError, Rows, Scaling, Split, Table, TableError, TableOptions, with_labels,
};
pub(crate) use tokenizer::MAX_TOKENIZER_BYTES;
pub use tokenizer::{Progress, Tokenizer};
pub use validation::{Evaluation, evaluate};
