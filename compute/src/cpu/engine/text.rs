//! One thread's passes for language models: the code that all model families share.

use crate::cpu::decoder::{self, Decoder};
use crate::cpu::matmul::Matrix;
use crate::cpu::reduce::add;
use crate::cpu::{self, Activations, Adapted, Gradients, Keep, Rotary, Rows, Sizes, Values};
use crate::data::chats::UNLEARNED;
use crate::model::{
    Adapters, BlockAdapters, DecoderLayout, DecoderShape, Family, GptShape, LanguageShape, Layout,
};

/// A language model with its buffers.
pub(super) struct TextPasses {
    model: Model,
    context: usize,
    pub(super) activations: Activations,
    tokens: Vec<u32>,
    targets: Vec<u32>,
}

/// The model description that every pass reads.
struct Model {
    family: Laid,
    adapters: Option<(Adapters, Vec<BlockAdapters>)>,
}

/// A model's shape and tensor offsets.
enum Laid {
    Gpt(GptShape, Layout),
    Decoder(DecoderShape, DecoderLayout, Rotary),
}

/// A model with its parameter values.
enum Valued<'a> {
    Gpt(cpu::Model<'a>),
    Decoder(Decoder<'a>),
}

impl TextPasses {
    /// For `samples` windows of T tokens.
    pub(super) fn new(shape: &LanguageShape, samples: usize) -> TextPasses {
        let family = match shape.family {
            Family::Gpt(shape) => Laid::Gpt(shape, shape.table().1),
            Family::Decoder(decoder) => {
                let rotary = Rotary::new(&decoder.rope, decoder.head_width, shape.window);
                Laid::Decoder(decoder, decoder.table().1, rotary)
            }
        };
        let (context, rows, sizes) = (shape.window, samples * shape.window, Sizes::from(shape));
        let [tokens, targets] = [(); 2].map(|()| Vec::with_capacity(rows));
        let adapters = shape.adapters.map(|adapters| (adapters, shape.adapter_blocks()));
        let model = Model { family, adapters };
        TextPasses { model, context, activations: Activations::new(sizes, rows), tokens, targets }
    }

    /// Computes the gradients of the summed loss of (N, T + 1) tokens times `scale`, and returns the summed loss. The
    /// gradient of the embeddings' output is written to `embedded` (N T, C).
    pub(super) fn gradient(
        &mut self,
        values: Values<'_>,
        tokens: &[u32],
        scale: f32,
        gradients: &mut Gradients<'_, '_>,
        embedded: &mut [f32],
    ) -> f64 {
        let rows = self.read(tokens);
        let TextPasses { model, activations, tokens, targets, .. } = self;
        let model = model.with(values);
        model.forward(tokens, rows, Keep::Everything, activations);
        let nats = match model {
            Valued::Gpt(model) => cpu::backward(model, targets, rows, scale, activations, gradients),
            Valued::Decoder(model) => decoder::backward(model, targets, rows, scale, activations, gradients),
        };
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
        let (tokens, positions, width) = match &self.model.family {
            Laid::Gpt(shape, layout) => (&layout.tokens, layout.positions.clone(), shape.width),
            Laid::Decoder(shape, layout, _) => {
                if layout.head != layout.tokens {
                    gradients[layout.tokens.clone()].fill(0.0);
                }
                (&layout.tokens, 0..0, shape.width)
            }
        };
        gradients[positions.clone()].fill(0.0);
        for (sequences, embedded) in parts {
            let sequences = sequences.chunks_exact(self.context + 1);
            for (sequence, embedded) in sequences.zip(embedded.chunks_exact(self.context * width)) {
                for (at, (token, row)) in sequence.iter().zip(embedded.chunks_exact(width)).enumerate() {
                    let of_token = tokens.start + (*token & !UNLEARNED) as usize * width;
                    add(&mut gradients[of_token..of_token + width], row);
                    if !positions.is_empty() {
                        let of_position = positions.start + at * width;
                        add(&mut gradients[of_position..of_position + width], row);
                    }
                }
            }
        }
    }

    /// The sum of nats of (N, T + 1) tokens.
    pub(super) fn nats(&mut self, values: Values<'_>, tokens: &[u32]) -> f64 {
        let rows = self.read(tokens);
        let TextPasses { model, activations, tokens, targets, .. } = self;
        model.with(values).forward(tokens, rows, Keep::Latest, activations);
        activations.loss(model.head(values), targets)
    }

    /// The logits (V) after `context`, which holds 1 to T tokens.
    pub(super) fn last_logits(&mut self, values: Values<'_>, context: &[u32]) -> Vec<f32> {
        let TextPasses { model, activations, .. } = self;
        let rows = Rows { sequences: 1, length: context.len() };
        model.with(values).forward(context, rows, Keep::Latest, activations);
        activations.last_logits(model.head(values), rows)
    }

    /// Splits rows of T + 1 tokens into inputs and targets.
    fn read(&mut self, rows: &[u32]) -> Rows {
        let context = self.context;
        self.tokens.clear();
        self.targets.clear();
        for row in rows.chunks_exact(context + 1) {
            self.tokens.extend(row[..context].iter().map(|token| token & !UNLEARNED));
            self.targets.extend_from_slice(&row[1..]);
        }
        Rows { sequences: self.tokens.len() / context, length: context }
    }
}

impl Model {
    fn with<'a>(&'a self, values: Values<'a>) -> Valued<'a> {
        let adapted = self.adapters.as_ref().map(|(adapters, blocks)| Adapted {
            blocks,
            values: values.adapters,
            rank: adapters.rank,
            scale: adapters.scale(),
        });
        match &self.family {
            Laid::Gpt(shape, layout) => Valued::Gpt(cpu::Model { shape, layout, values, adapted }),
            Laid::Decoder(shape, layout, rotary) => {
                Valued::Decoder(Decoder { shape, layout, rotary, values, adapted })
            }
        }
    }

    /// The head's weights (V, C).
    fn head<'a>(&self, values: Values<'a>) -> Matrix<'a> {
        let (range, columns) = match &self.family {
            Laid::Gpt(shape, layout) => (&layout.tokens, shape.width),
            Laid::Decoder(shape, layout, _) => (&layout.head, shape.width),
        };
        Matrix::new(&values.parameters[range.clone()], range.len() / columns, columns, columns)
    }
}

impl Valued<'_> {
    fn forward(&self, tokens: &[u32], rows: Rows, keep: Keep, activations: &mut Activations) {
        match *self {
            Valued::Gpt(model) => cpu::forward(model, tokens, rows, keep, activations),
            Valued::Decoder(model) => decoder::forward(model, tokens, rows, keep, activations),
        }
    }
}
