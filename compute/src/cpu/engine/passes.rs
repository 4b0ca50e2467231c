//! Dispatches one thread's forward and backward passes by the kind of model.

use super::Batch;
use super::text::TextPasses;
use crate::cpu::{self, Gradients, Score, Values};
use crate::model::{Family, LanguageShape, Shape, TrainedShape};

/// The passes of one model on one thread. A batch of the wrong kind, which the engine has already excluded, gives NaN.
pub(super) enum Passes {
    Text(Box<TextPasses>),
    Mlp(cpu::Mlp),
    Cnn(Box<cpu::Cnn>),
    Logistic(cpu::Logistic),
}

impl Passes {
    /// Buffers for `samples` samples, none of which is touched before a pass needs it.
    pub(super) fn new(trained: &TrainedShape, samples: usize) -> Passes {
        let of_text = |shape: &LanguageShape| {
            Passes::Text(Box::new(TextPasses::new(shape, trained.token_layout(), samples * shape.window)))
        };
        match trained.shape() {
            Shape::Gpt(shape) => of_text(&LanguageShape::whole(Family::Gpt(*shape))),
            Shape::Llama(shape) => of_text(&LanguageShape::whole(Family::Decoder((*shape).into()))),
            Shape::Language(shape) => of_text(shape),
            Shape::Mlp(shape) => Passes::Mlp(cpu::Mlp::new(shape, trained.members(), samples)),
            Shape::Cnn(shape) => Passes::Cnn(Box::new(cpu::Cnn::new(shape, samples))),
            Shape::Logistic(_) => Passes::Logistic(cpu::Logistic),
        }
    }

    /// Computes the gradients of the batch's summed loss times `scale`, except for the embeddings. Returns the summed
    /// loss.
    pub(super) fn gradient(
        &mut self,
        values: Values<'_>,
        batch: Batch<'_>,
        scale: f32,
        gradients: &mut Gradients<'_, '_>,
        embedded: &mut [f32],
    ) -> f64 {
        match (self, batch) {
            (Passes::Text(text), Batch::Tokens(tokens)) => {
                text.gradient(values, tokens, scale, gradients, embedded)
            }
            (Passes::Mlp(mlp), Batch::Rows { features, labels }) => {
                mlp.gradient(values, features, labels, scale, gradients)
            }
            (Passes::Cnn(cnn), Batch::Rows { features, labels }) => {
                cnn.gradient(values, features, labels, scale, gradients)
            }
            (Passes::Logistic(logistic), Batch::Rows { features, labels }) => {
                logistic.gradient(values, features, labels, scale, gradients)
            }
            _ => f64::NAN,
        }
    }

    /// Adds the embeddings' gradients, from what [`Passes::gradient`] left for each shard.
    pub(super) fn embed<'a>(
        &self,
        parts: impl Iterator<Item = (Batch<'a>, &'a [f32])>,
        gradients: &mut [f32],
    ) {
        if let Passes::Text(text) = self {
            let tokens = |batch| if let Batch::Tokens(tokens) = batch { tokens } else { &[] };
            text.embed(parts.map(|(batch, embedded)| (tokens(batch), embedded)), gradients);
        }
    }

    /// The loss and accuracy on the batch.
    pub(super) fn score(&mut self, values: Values<'_>, batch: Batch<'_>) -> Score {
        match (self, batch) {
            (Passes::Text(text), Batch::Tokens(tokens)) => {
                Score { nats: text.nats(values, tokens), ..Score::default() }
            }
            (Passes::Mlp(mlp), Batch::Rows { features, labels }) => mlp.score(values, features, labels),
            (Passes::Cnn(cnn), Batch::Rows { features, labels }) => cnn.score(values, features, labels),
            (Passes::Logistic(logistic), Batch::Rows { features, labels }) => {
                logistic.score(values, features, labels)
            }
            _ => Score { nats: f64::NAN, ..Score::default() },
        }
    }

    /// The model's outputs (R, classes) for these rows.
    pub(super) fn predict(&mut self, values: Values<'_>, features: &[f32], rows: usize) -> Vec<f32> {
        match self {
            Passes::Mlp(mlp) => mlp.predict(values, features, rows).to_vec(),
            Passes::Cnn(cnn) => cnn.predict(values, features, rows).to_vec(),
            Passes::Logistic(logistic) => logistic.predict(values, features),
            Passes::Text(_) => Vec::new(),
        }
    }

    /// The logits (V) after `context`, which holds 1 to T tokens.
    pub(super) fn last_logits(&mut self, values: Values<'_>, context: &[u32]) -> Vec<f32> {
        match self {
            Passes::Text(text) => text.last_logits(values, 0, context),
            Passes::Mlp(_) | Passes::Cnn(_) | Passes::Logistic(_) => vec![f32::NAN],
        }
    }
}

/// The number of values that a sample leaves for the embeddings' gradients, or 0 if embeddings are not trained.
pub(super) fn embedded(trained: &TrainedShape) -> usize {
    let has_rows = trained.token_layout().is_some();
    let language = trained.shape().language().filter(|language| language.adapters.is_none() || has_rows);
    language.map_or(0, |language| language.window * language.family.width())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::CpuEngine;
    use crate::engine::EngineOptions;
    use crate::model::GptShape;
    use crate::optimizer::Optimizer;
    use crate::rng;

    #[test]
    fn a_loss_touches_one_block_and_no_gradient() {
        let shape = GptShape { layers: 3, heads: 2, width: 8, context: 6, vocabulary: 11 };
        let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
        let mut engine = CpuEngine::new(shape, options).unwrap();
        engine.write(0..shape.parameter_count(), &rng::initialise(shape, 1));
        let tokens: Vec<u32> = (0..14).map(|i| i % 11).collect();
        // Looks at the buffers beyond two stages, one block and the head.
        let touched = |engine: &CpuEngine| {
            let Passes::Text(text) = &engine.workers[0].passes else { panic!("a language model") };
            let a = &text.activations;
            let (r, c) = (a.rows, shape.width);
            let further =
                [&a.residual[2 * r * c..], &a.normed[2 * r * c..], &a.mean[2 * r..], &a.inverse[2 * r..]];
            let blocks = [&a.qkv[3 * r * c..], &a.attended[r * c..], &a.expanded[4 * r * c..]];
            let backward = [&a.wide_gradient[..], &a.running[..], &a.transposed[..], &engine.gradients[..]];
            further.into_iter().chain(blocks).chain(backward).flatten().any(|value| *value != 0.0)
        };
        let loss = engine.loss(Batch::Tokens(&tokens)).unwrap();
        assert!(!touched(&engine));
        let mut gradient = vec![0.0; shape.parameter_count()];
        let again = engine.gradient(Batch::Tokens(&tokens), &mut gradient).unwrap();
        assert!(touched(&engine) && (loss - f64::from(again)).abs() < 1e-6 * loss);
    }
}
