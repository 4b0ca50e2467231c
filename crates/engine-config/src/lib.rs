//! Converts model shapes between the protocol and the training engine.
//!
//! A manifest describes its model with fixed-width integers that every peer encodes alike. The engine uses `usize`. Neither
//! crate depends on the other, so [`shape_of`] and [`model_of`] convert between the two descriptions.
//!
//! # Example
//!
//! ```
//! use driftless_protocol::model::Model;
//! use driftless_engine_config::{model_of, shape_of};
//!
//! let model = Model::named("gpt:tiny")?;
//! let shape = shape_of(&model);
//! assert_eq!(shape.parameter_count(), 834_304);
//! assert_eq!(model_of(&shape), Some(model));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod language;
mod training;

use driftless_compute::{CnnShape, GptShape, LlamaShape, LogisticShape, MlpShape, Shape, TrainedShape};
use driftless_protocol::model::{self, Model};

pub use training::{LearningRates, adamw_of, optimizer_of};

/// Converts a manifest's model to everything that an engine trains for it.
#[must_use]
pub fn trained_shape_of(model: &Model) -> TrainedShape {
    let trained = TrainedShape::from(shape_of(model));
    match model {
        Model::TokenRows(rows) => {
            trained.with_token_rows(rows.tokens().map(|range| range.start as usize..range.end as usize))
        }
        Model::Ensemble(shape) => trained.with_members(shape.members.into()),
        _ => trained,
    }
}

/// Converts a manifest's model to the engine's shape. Token rows that are trained beside LoRA adapters are not part
/// of it; [`trained_shape_of`] includes them. An external model has no such shape, and gets an empty one that
/// [`Shape::check`] refuses.
#[must_use]
pub fn shape_of(model: &Model) -> Shape {
    match *model {
        Model::Gpt(shape) => Shape::Gpt(gpt(shape)),
        Model::Llama(shape) => Shape::Llama(LlamaShape {
            layers: usize::from(shape.layers),
            heads: usize::from(shape.heads),
            kv_heads: usize::from(shape.kv_heads),
            width: shape.width as usize,
            hidden: shape.hidden as usize,
            context: shape.context as usize,
            vocabulary: shape.vocabulary as usize,
            theta: shape.theta,
            epsilon: shape.epsilon,
            tied: shape.tied,
        }),
        Model::Language(shape) => Shape::Language(language::shape_of(&shape)),
        Model::TokenRows(shape) => Shape::Language(language::shape_of(&shape.language())),
        Model::Mlp(shape) => Shape::Mlp(MlpShape {
            inputs: shape.inputs as usize,
            hidden: shape.hidden as usize,
            layers: usize::from(shape.layers),
            classes: shape.classes as usize,
        }),
        Model::Cnn(shape) => Shape::Cnn(CnnShape {
            side: shape.side as usize,
            channels: shape.channels as usize,
            filters: shape.filters as usize,
            classes: shape.classes as usize,
        }),
        Model::Dense(shape) => Shape::Mlp(MlpShape {
            inputs: shape.inputs as usize,
            hidden: shape.hidden.max(1) as usize,
            layers: usize::from(shape.layers),
            classes: shape.outputs as usize,
        }),
        Model::Regression(model::RegressionShape { inputs, outputs, .. }) => {
            shape_of(&Model::Dense(model::DenseShape { inputs, hidden: 0, layers: 0, outputs }))
        }
        Model::Ensemble(shape) => shape_of(&Model::Dense(shape.whole())),
        Model::External(_) => Shape::Logistic(LogisticShape { inputs: 0, regularization: 0.0 }),
        Model::Logistic(shape) => Shape::Logistic(LogisticShape {
            inputs: shape.inputs as usize,
            regularization: shape.regularization,
        }),
    }
}

/// Converts the engine's shape of a language model to a manifest's model. Returns `None` for other models. Sizes that
/// do not fit saturate, so that the manifest's validation rejects them.
#[must_use]
pub fn model_of(shape: &Shape) -> Option<Model> {
    match *shape {
        Shape::Gpt(shape) => Some(Model::Gpt(language::gpt_of(&shape))),
        Shape::Llama(shape) => Some(Model::Llama(model::LlamaShape {
            layers: short(shape.layers),
            heads: short(shape.heads),
            kv_heads: short(shape.kv_heads),
            width: long(shape.width),
            hidden: long(shape.hidden),
            context: long(shape.context),
            vocabulary: long(shape.vocabulary),
            theta: shape.theta,
            epsilon: shape.epsilon,
            tied: shape.tied,
        })),
        Shape::Language(shape) => Some(Model::Language(language::model_of(&shape))),
        Shape::Mlp(_) | Shape::Cnn(_) | Shape::Logistic(_) => None,
    }
}

fn gpt(shape: model::GptShape) -> GptShape {
    GptShape {
        layers: usize::from(shape.layers),
        heads: usize::from(shape.heads),
        width: shape.width as usize,
        context: shape.context as usize,
        vocabulary: shape.vocabulary as usize,
    }
}

fn short(number: usize) -> u16 {
    u16::try_from(number).unwrap_or(u16::MAX)
}

fn long(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_protocol::model::{Adapters, DecoderShape, LanguageShape, Rope, RopeScaling};

    /// The protocol cuts a model into fragments by tensor name and length, so the engine must have the same tensors.
    #[test]
    fn models_come_back_and_have_the_same_tensors_on_both_sides() {
        let named = |name: &str| Model::named(name).unwrap();
        let whole = |name: &str| named(name).language().unwrap();
        let adapters = Some(Adapters { rank: 4, alpha: 8 });
        let llama3 = RopeScaling::Llama3 { factor: 8.0, low: 1.0, high: 4.0, original: 8192 };
        let model::Family::Decoder(llama) = whole("llama:tiny").family else { panic!("a Llama") };
        let decoder = DecoderShape {
            head_width: 48,
            biases: true,
            head_norms: true,
            sliding: Some(32),
            rope: Rope { theta: 500_000, skipped: 4, scaling: Some(llama3) },
            ..llama
        };
        let decoder = LanguageShape { family: model::Family::Decoder(decoder), ..whole("llama:tiny") };
        let models = [
            named("gpt:tiny"),
            named("llama:tiny"),
            Model::Language(LanguageShape { window: 9, ..whole("gpt:tiny") }),
            Model::Language(LanguageShape { adapters, ..whole("gpt:tiny") }),
            Model::Language(LanguageShape { window: 32, ..decoder }),
            Model::Language(LanguageShape { window: 32, adapters, ..decoder }),
        ];
        for model in models {
            let shape = shape_of(&model);
            assert_eq!(shape.check(), Ok(()));
            assert_eq!(model_of(&shape), Some(model));
            let (own, other) = (model.tensors(), shape.tensors());
            let own = own.iter().map(|tensor| (tensor.name.as_str(), tensor.len() as usize));
            assert!(own.eq(other.iter().map(|tensor| (tensor.name.as_str(), tensor.len()))), "{model:?}");
        }
        for language in [whole("gpt:tiny"), LanguageShape { window: 32, ..decoder }] {
            let rows = model::TokenRowsShape::new(LanguageShape { adapters, ..language }, &[3, 4, 255]);
            let (own, other) =
                (Model::TokenRows(rows).tensors(), trained_shape_of(&Model::TokenRows(rows)).tensors());
            let own = own.iter().map(|tensor| (tensor.name.as_str(), tensor.len() as usize));
            assert!(own.eq(other.iter().map(|tensor| (tensor.name.as_str(), tensor.len()))), "{rows:?}");
        }
        assert_eq!(model_of(&shape_of(&named("mlp:4-3-2"))), None);
    }
}
