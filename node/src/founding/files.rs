//! The files that a session is created with.

use std::path::PathBuf;

use driftless_protocol::agreed::state::Page;

/// What a creator supplies beside the manifest. All but private data become blobs that joiners can fetch.
#[derive(Debug, Clone, Default)]
pub struct FoundingFiles {
    /// The dataset's files, in the manifest's order.
    pub data: Vec<PathBuf>,
    /// The tokenizer.
    pub tokenizer: Option<PathBuf>,
    /// The pages that the manifest's origin names: an imported model's, or another session's.
    pub pages: Vec<Page>,
    /// The model's token and chat template settings.
    pub companions: Option<PathBuf>,
    /// The LoRA base model.
    pub base: Option<PathBuf>,
}
