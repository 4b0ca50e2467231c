//! The token rows that are trained beside LoRA adapters. Like the adapters, they are added to the results of a frozen table.

use driftless_shaders as shaders;

use super::arrangement::{Arrangement, Place};
use super::cross_entropy::CrossEntropy;
use super::kernel::in_a_row;
use super::{Array, Dispatch, Gpu, Kernel, View};
use crate::model::TokenLayout;

/// The locations of the additions (N, C) to the rows of N tokens. Rows of zeros make N a multiple of eight.
#[derive(Clone, Debug)]
pub(super) struct TokenPlaces {
    tokens: Vec<u32>,
    pub embedding: Place,
    /// The same as `embedding` if the head is tied.
    pub head: Place,
}

impl TokenPlaces {
    pub(super) fn new(layout: &TokenLayout, arrangement: &mut Arrangement) -> TokenPlaces {
        let tokens: Vec<u32> = layout.ids().map(|token| token as u32).collect();
        let len = layout.embedding.len() / tokens.len() * tokens.len().next_multiple_of(8);
        let embedding = arrangement.place(&layout.embedding, len);
        let head =
            if layout.head == layout.embedding { embedding } else { arrangement.place(&layout.head, len) };
        TokenPlaces { tokens, embedding, head }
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

    /// N with its padding.
    pub(super) fn padded(&self) -> usize {
        self.places.tokens.len().next_multiple_of(8)
    }

    /// The vectors of a row.
    fn vectors(&self) -> usize {
        self.places.embedding.len / self.padded() / 4
    }

    /// Runs a kernel for `rows` x `across` places.
    fn dispatch(
        &self,
        gpu: &Gpu,
        kernel: Kernel,
        [rows, across]: [usize; 2],
        buffers: &[View<'_>],
    ) -> Dispatch {
        let count = self.places.tokens.len();
        let kernel =
            kernel.and(shaders::TOKEN_ROWS).with("COUNT", count).with("ROWS", rows).with("ACROSS", across);
        let buffers = [&[self.tokens.part(0, count)], buffers].concat();
        gpu.dispatch(&kernel, &buffers, in_a_row((rows * across).div_ceil(64)))
    }

    /// Adds the embedding's rows in `trained` to the rows of `residual` that hold those tokens.
    pub(super) fn embed(&self, gpu: &Gpu, tokens: View<'_>, trained: &Array, residual: View<'_>) -> Dispatch {
        let kernel = Kernel::new("embed token rows", &[shaders::TOKEN_ROWS_EMBED]);
        let buffers = [tokens, self.places.embedding.of(trained), residual];
        self.dispatch(gpu, kernel, [tokens.len, self.vectors()], &buffers)
    }

    /// Adds `added` (rows, N) in f32 to the trained tokens' logits.
    pub(super) fn scatter(
        &self,
        gpu: &Gpu,
        block: CrossEntropy,
        added: View<'_>,
        logits: View<'_>,
    ) -> Dispatch {
        let kernel = block.layout(Kernel::new("scatter token rows", &[shaders::TOKEN_ROWS_SCATTER]), logits);
        self.dispatch(gpu, kernel, [block.rows, self.padded()], &[added, logits])
    }

    /// Copies the gradient of the trained tokens' logits to `into` (rows, N).
    pub(super) fn gather(
        &self,
        gpu: &Gpu,
        block: CrossEntropy,
        logits: View<'_>,
        into: View<'_>,
    ) -> Dispatch {
        let kernel = block.layout(Kernel::new("gather token rows", &[shaders::TOKEN_ROWS_GATHER]), logits);
        self.dispatch(gpu, kernel, [block.rows, self.padded() / 4], &[logits, into])
    }

    /// The gradient of the embedding's rows, from `running`. It adds to that of a tied head.
    pub(super) fn embedding_gradient(
        &self,
        gpu: &Gpu,
        tokens: View<'_>,
        running: View<'_>,
        gradients: &Array,
    ) -> Dispatch {
        let kernel = Kernel::new("token rows of the embedding", &[shaders::TOKEN_ROWS_EMBEDDING])
            .with("POSITIONS", tokens.len)
            .with("ADDS", (self.places.head == self.places.embedding).into());
        let buffers = [tokens, running, self.places.embedding.of(gradients)];
        self.dispatch(gpu, kernel, [self.places.tokens.len(), self.vectors()], &buffers)
    }
}
