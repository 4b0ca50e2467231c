//! The token rows that are trained beside LoRA adapters. Like the adapters, they are merged into each
//! widened slice of a frozen table.

use driftless_shaders as shaders;

use super::arrangement::{Arrangement, Place};
use super::cross_entropy::CrossEntropy;
use super::embedding::Slice;
use super::kernel::in_a_row;
use super::{Array, Dispatch, Gpu, Kernel, View};
use crate::model::TokenLayout;

/// The locations of the additions (N, C) to the rows of N tokens.
#[derive(Clone, Debug)]
pub(super) struct TokenPlaces {
    tokens: Vec<u32>,
    pub embedding: Place,
    /// The same as `embedding` if the head is tied.
    pub head: Place,
}

impl TokenPlaces {
    pub(super) fn new(layout: &TokenLayout, arrangement: &mut Arrangement) -> TokenPlaces {
        let embedding = arrangement.place(&layout.embedding, layout.embedding.len());
        let is_tied = layout.head == layout.embedding;
        let head = if is_tied { embedding } else { arrangement.place(&layout.head, layout.head.len()) };
        TokenPlaces { tokens: layout.ids().map(|token| token as u32).collect(), embedding, head }
    }
}

/// The trained tokens on the GPU.
pub(super) struct TokenRows {
    pub places: TokenPlaces,
    /// (N)
    tokens: Array,
}

impl TokenRows {
    pub(super) fn new(gpu: &Gpu, places: &TokenPlaces) -> TokenRows {
        let tokens = gpu.array("trained tokens", places.tokens.len());
        gpu.write(&tokens, 0, &places.tokens);
        TokenRows { places: places.clone(), tokens }
    }

    /// Runs a kernel once for each vector of the trained rows.
    fn dispatch(&self, gpu: &Gpu, kernel: Kernel, buffers: &[View<'_>]) -> Dispatch {
        let (count, vectors) = (self.places.tokens.len(), self.places.embedding.len / 4);
        let kernel = kernel.with("COUNT", count).with("VECTORS", vectors / count);
        gpu.dispatch(
            &kernel,
            &[&[self.tokens.part(0, count)], buffers].concat(),
            in_a_row(vectors.div_ceil(64)),
        )
    }

    /// Adds the rows of `added` to those of the trained tokens in a slice of a table.
    pub(super) fn merge(&self, gpu: &Gpu, added: View<'_>, merged: &Slice<'_>) -> Dispatch {
        let kernel = Kernel::new("merge token rows", &[shaders::TOKEN_ROWS, shaders::TOKEN_ROWS_MERGE])
            .with("FIRST", merged.tokens.start)
            .with("TOKENS", merged.tokens.len());
        self.dispatch(gpu, kernel, &[added, merged.rows])
    }

    /// The gradient of the head's rows, from that of a block of `logits`. With `adds`, it adds to an earlier block's.
    pub(super) fn head_gradient(
        &self,
        gpu: &Gpu,
        block: CrossEntropy,
        logits: View<'_>,
        normed: View<'_>,
        adds: bool,
        gradients: &Array,
    ) -> Dispatch {
        let kernel = Kernel::new("token rows of the head", &[shaders::TOKEN_ROWS, shaders::TOKEN_ROWS_HEAD])
            .with("ROWS", block.rows)
            .with("COLUMNS", block.vocabulary.next_multiple_of(4))
            .with("SLICE", block.slice)
            .with("ADDS", adds.into())
            .with_stored("normed", normed);
        self.dispatch(gpu, kernel, &[logits, normed, self.places.head.of(gradients)])
    }

    /// The gradient of the embedding's rows, from `running`. It adds to that of a tied head.
    pub(super) fn embedding_gradient(
        &self,
        gpu: &Gpu,
        tokens: View<'_>,
        running: View<'_>,
        gradients: &Array,
    ) -> Dispatch {
        let files = [shaders::TOKEN_ROWS, shaders::TOKEN_ROWS_EMBEDDING];
        let kernel = Kernel::new("token rows of the embedding", &files)
            .with("ROWS", tokens.len)
            .with("ADDS", (self.places.head == self.places.embedding).into());
        self.dispatch(gpu, kernel, &[tokens, running, self.places.embedding.of(gradients)])
    }
}
