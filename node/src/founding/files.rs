//! The files that a session is created with.

use std::path::PathBuf;

use driftless_protocol::agreed::state::Page;

/// What a creator supplies beside the manifest. All but private data become blobs that joiners can fetch.
#[derive(Debug, Clone, Default)]
pub struct FoundingFiles {
    /// The texts, in the manifest's order.
    pub data: Vec<PathBuf>,
    /// The tokenizer.
    pub tokenizer: Option<PathBuf>,
    /// The pages that the manifest's origin names: an imported model's, or another session's.
    pub pages: Vec<Page>,
    /// What came with the model: settings of its tokens and chats.
    pub companions: Option<PathBuf>,
    /// The model whose adapters are trained.
    pub base: Option<PathBuf>,
}
