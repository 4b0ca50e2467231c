//! One thread's passes for language models: the code that all model families share.

use crate::cpu::activations::part;
use crate::cpu::decoder::{self, Decoder};
use crate::cpu::head::HeadWeights;
use crate::cpu::kv_cache::KvCache;
use crate::cpu::products::Products;
use crate::cpu::reduce::add;
use crate::cpu::token_rows::TokenRows;
use crate::cpu::{self, Activations, Adapted, Gradients, Keep, Rotary, Rows, Sizes, Targets, Values};
use crate::engine::flags::{self, PADDING, TOKEN};
use crate::model::{
    Adapters, BlockAdapters, DecoderLayout, DecoderShape, Family, GptShape, LanguageShape, Layout,
    TokenLayout,
};
use std::ops::Range;

/// A language model with its buffers.
pub(super) struct TextPasses {
    model: Model,
    context: usize,
    pub(super) activations: Activations,
    /// The inputs of all sequences, and where each sequence ends.
    tokens: Vec<u32>,
    ends: Vec<usize>,
    targets: Targets,
}

/// The model description that every pass reads.
struct Model {
    family: FamilyLayout,
    /// C
    width: usize,
    adapters: Option<(Adapters, Vec<BlockAdapters>)>,
    token_rows: Option<TokenLayout>,
}

/// A model's shape and tensor offsets.
enum FamilyLayout {
    Gpt(GptShape, Layout),
    Decoder(DecoderShape, DecoderLayout, Rotary),
}

/// A model with its parameter values.
enum BoundModel<'a> {
    Gpt(cpu::Model<'a>),
    Decoder(Decoder<'a>),
}

impl TextPasses {
    /// Replaces the buffers by those of a pass that recomputes nothing.
    pub(super) fn keep_activations(&mut self, shape: &LanguageShape) {
        self.activations = Activations::new(Sizes::from(shape), self.activations.rows, Keep::Everything);
    }

    /// For passes over at most `rows` positions.
    pub(super) fn new(shape: &LanguageShape, token_rows: Option<TokenLayout>, rows: usize) -> TextPasses {
        let family = match shape.family {
            Family::Gpt(shape) => FamilyLayout::Gpt(shape, shape.table().1),
            Family::Decoder(decoder) => {
                let rotary = Rotary::new(&decoder.rope, decoder.head_width, shape.window);
                FamilyLayout::Decoder(decoder, decoder.table().1, rotary)
            }
        };
        let sizes = Sizes::from(shape);
        let adapters = shape.adapters.map(|adapters| (adapters, shape.adapter_blocks()));
        TextPasses {
            model: Model { family, width: shape.family.width(), adapters, token_rows },
            context: shape.window,
            activations: Activations::new(sizes, rows, sizes.keep_for_training(rows)),
            tokens: Vec::with_capacity(rows),
            ends: Vec::new(),
            targets: Targets::default(),
        }
    }

    /// Makes the passes keep keys and values, and share their products among `threads` threads.
    pub(super) fn with_cache(mut self, shape: &LanguageShape, threads: usize) -> TextPasses {
        let Sizes { heads, layers, .. } = Sizes::from(shape);
        self.activations.cache = Some(KvCache::new(heads, layers));
        self.activations.products = Products::Generation { threads };
        self
    }

    /// Computes the gradients of the summed loss of (N, T + 1) tokens times `scale`, and returns the summed loss. The
    /// gradient of the embeddings' output is written to `embedded`, one row of C values for each input.
    pub(super) fn gradient(
        &mut self,
        values: Values<'_>,
        tokens: &[u32],
        scale: f32,
        gradients: &mut Gradients<'_, '_>,
        embedded: &mut [f32],
    ) -> f64 {
        self.read(tokens);
        let TextPasses { model, activations, tokens, ends, targets, .. } = self;
        let (rows, bound) = (Rows::new(ends), model.with(values));
        bound.forward(tokens, rows, activations.keep_for_training, activations);
        values.release();
        let mut trained = match &model.token_rows {
            Some(layout) => Some(gradients.of(&layout.head)),
            None => gradients.of_matrix(model.head_range()),
        };
        let nats =
            activations.head_gradient(model.head(values), targets, rows, scale, trained.as_deref_mut());
        drop(trained);
        values.release();
        match bound {
            BoundModel::Gpt(model) => cpu::backward(model, rows, activations, gradients),
            BoundModel::Decoder(model) => decoder::backward(model, rows, activations, gradients),
        }
        embedded.copy_from_slice(&activations.running[..embedded.len()]);
        nats
    }

    /// Adds the embeddings' gradients, given each shard's (N, T + 1) tokens and the `embedded` of
    /// [`TextPasses::gradient`].
    pub(super) fn embed<'a>(
        &self,
        parts: impl Iterator<Item = (&'a [u32], &'a [f32])>,
        gradients: &mut [f32],
    ) {
        let Model { family, width, token_rows, .. } = &self.model;
        let (table, head, positions) = match (token_rows, family) {
            (Some(layout), _) => (&layout.embedding, &layout.head, 0..0),
            (None, FamilyLayout::Gpt(_, layout)) => {
                (&layout.tokens, &layout.tokens, layout.positions.clone())
            }
            (None, FamilyLayout::Decoder(_, layout, _)) => (&layout.tokens, &layout.head, 0..0),
        };
        if head != table {
            gradients[table.clone()].fill(0.0);
        }
        gradients[positions.clone()].fill(0.0);
        for (batch, embedded) in parts {
            let rows = batch.chunks_exact(self.context + 1);
            let sequences = rows.flat_map(|row| flags::sequences(row).map(move |sequence| &row[sequence]));
            let inputs = sequences.flat_map(|sequence| sequence.iter().enumerate());
            for ((position, token), embedded) in inputs.zip(embedded.chunks_exact(*width)) {
                let token = (token & TOKEN) as usize;
                if let Some(row) = token_rows.as_ref().map_or(Some(token), |layout| layout.row_of(token)) {
                    add(&mut gradients[table.clone()][part(row, *width)], embedded);
                }
                if !positions.is_empty() {
                    add(&mut gradients[positions.clone()][part(position, *width)], embedded);
                }
            }
        }
    }

    /// The sum of nats of (N, T + 1) tokens.
    pub(super) fn nats(&mut self, values: Values<'_>, tokens: &[u32]) -> f64 {
        self.read(tokens);
        let TextPasses { model, activations, tokens, ends, targets, .. } = self;
        model.with(values).forward(tokens, Rows::new(ends), Keep::Latest, activations);
        values.release();
        let nats = activations.loss(model.head(values), targets);
        values.release();
        nats
    }

    /// The logits (V) after `tokens`, which follow `past` positions in the KV cache.
    pub(super) fn last_logits(&mut self, values: Values<'_>, past: usize, tokens: &[u32]) -> Vec<f32> {
        let TextPasses { model, activations, .. } = self;
        let rows = Rows { ends: &[tokens.len()], past };
        model.with(values).forward(tokens, rows, Keep::Latest, activations);
        activations.last_logits(model.head(values), rows)
    }

    /// Splits rows of T + 1 tokens into sequences of inputs, and their targets. Padding is left out.
    fn read(&mut self, rows: &[u32]) {
        let TextPasses { tokens, ends, targets, context, .. } = self;
        tokens.clear();
        ends.clear();
        targets.rows.clear();
        targets.tokens.clear();
        for row in rows.chunks_exact(*context + 1) {
            // The head runs on all positions of a window, because the shape of a product determines its rounding.
            let is_window = !flags::is_packed(row);
            for sequence in flags::sequences(row) {
                for position in sequence {
                    if is_window || flags::is_learned(row[position + 1]) {
                        targets.rows.push(tokens.len());
                        targets.tokens.push(row[position + 1]);
                    }
                    tokens.push(row[position] & TOKEN);
                }
                ends.push(tokens.len());
            }
        }
        if tokens.is_empty() {
            // Every shard must write its gradients, so one masked position yields the zeros.
            targets.rows.push(0);
            targets.tokens.push(PADDING);
            tokens.push(0);
            ends.push(1);
        }
    }
}

impl Model {
    fn with<'a>(&'a self, values: Values<'a>) -> BoundModel<'a> {
        let adapted = self.adapters.as_ref().map(|(adapters, blocks)| Adapted {
            blocks,
            values: values.adapters,
            rank: adapters.rank,
            scale: adapters.scale(),
            embedding: self.added(values, |layout| &layout.embedding),
        });
        match &self.family {
            FamilyLayout::Gpt(shape, layout) => {
                BoundModel::Gpt(cpu::Model { shape, layout, values, adapted })
            }
            FamilyLayout::Decoder(shape, layout, rotary) => {
                BoundModel::Decoder(Decoder { shape, layout, rotary, values, adapted })
            }
        }
    }

    /// The trained additions to one of the two tables.
    fn added<'a>(
        &'a self,
        values: Values<'a>,
        table: fn(&TokenLayout) -> &Range<usize>,
    ) -> Option<TokenRows<'a>> {
        let layout = self.token_rows.as_ref()?;
        Some(TokenRows { layout, values: &values.adapters[table(layout).clone()], width: self.width })
    }

    /// Where the head's weights (V, C) lie.
    fn head_range(&self) -> &Range<usize> {
        match &self.family {
            FamilyLayout::Gpt(_, layout) => &layout.tokens,
            FamilyLayout::Decoder(_, layout, _) => &layout.head,
        }
    }

    fn head<'a>(&'a self, values: Values<'a>) -> HeadWeights<'a> {
        HeadWeights {
            table: values.matrix(self.head_range(), self.width),
            added: self.added(values, |layout| &layout.head),
        }
    }
}

impl BoundModel<'_> {
    fn forward(&self, tokens: &[u32], rows: Rows, keep: Keep, activations: &mut Activations) {
        match *self {
            BoundModel::Gpt(model) => cpu::forward(model, tokens, rows, keep, activations),
            BoundModel::Decoder(model) => decoder::forward(model, tokens, rows, keep, activations),
        }
    }
}
