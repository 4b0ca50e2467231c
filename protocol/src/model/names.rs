//! Parses short model names, and the model's form in a manifest.

use serde::de::value::MapAccessDeserializer;
use serde::{Deserialize, Deserializer};

use super::{
    CnnShape, DenseShape, GptShape, LanguageShape, LlamaShape, LogisticShape, MlpShape, Model, ModelError,
};

impl Model {
    /// The model with this short name.
    ///
    /// `gpt:tiny`, `gpt:small` and `llama:tiny` read bytes. `gpt:gpt2` has GPT-2's vocabulary, and
    /// `llama:135m` and `llama:360m` have SmolLM2's. `gpt:2-2-32-16` is a byte-level model with the
    /// given layers, heads, width and context length.
    ///
    /// For tables, there are `mlp:64-32-10` (inputs, hidden units, classes; several hidden layers must
    /// have the same size), `cnn:8x1-16-10` (side x channels, filters, classes), `logistic:14` or
    /// `logistic:14-0.001` (with the factor of a non-convex regularizer), and `linear:14-3`. For
    /// regression, use `mlp:14-32-1` or `linear:14-1`.
    pub fn named(name: &str) -> Result<Model, ModelError> {
        let unknown = || ModelError::Unknown(name.chars().take(64).collect());
        let (layers, heads, width, context, vocabulary) = match name {
            "gpt:tiny" => (4, 4, 128, 64, 256),
            "gpt:small" => (6, 6, 384, 256, 256),
            "gpt:gpt2" => (12, 12, 768, 1024, 50_257),
            _ => {
                if let Some(shape) = LlamaShape::named(name) {
                    return Ok(Model::Llama(shape));
                }
                let (family, numbers) = name.split_once(':').ok_or_else(unknown)?;
                let numbers: Vec<&str> = numbers.split('-').collect();
                return of_numbers(family, &numbers).ok_or_else(unknown);
            }
        };
        Ok(Model::Gpt(GptShape { layers, heads, width, context, vocabulary }))
    }
}

fn of_numbers(family: &str, numbers: &[&str]) -> Option<Model> {
    match (family, numbers) {
        ("gpt", [layers, heads, width, context]) => Some(Model::Gpt(GptShape {
            layers: layers.parse().ok()?,
            heads: heads.parse().ok()?,
            width: width.parse().ok()?,
            context: context.parse().ok()?,
            vocabulary: 256,
        })),
        ("llama", [layers, heads, width, context]) => {
            let (heads, width) = (heads.parse().ok()?, width.parse::<u32>().ok()?);
            Some(Model::Llama(LlamaShape {
                layers: layers.parse().ok()?,
                heads,
                kv_heads: heads,
                width,
                hidden: width.checked_mul(11)? / 4,
                context: context.parse().ok()?,
                ..LlamaShape::named("llama:tiny")?
            }))
        }
        ("linear", [inputs, outputs]) => {
            let (inputs, outputs) = (inputs.parse().ok()?, outputs.parse().ok()?);
            Some(Model::Dense(DenseShape { inputs, hidden: 0, layers: 0, outputs }))
        }
        ("mlp", [inputs, hidden @ .., classes]) => {
            let first = hidden.first()?;
            let alike = hidden.iter().all(|units| units == first);
            if *classes == "1" {
                return Some(Model::Dense(DenseShape {
                    inputs: inputs.parse().ok()?,
                    hidden: first.parse().ok().filter(|_| alike)?,
                    layers: u16::try_from(hidden.len()).ok()?,
                    outputs: 1,
                }));
            }
            Some(Model::Mlp(MlpShape {
                inputs: inputs.parse().ok()?,
                hidden: first.parse().ok().filter(|_| alike)?,
                layers: u16::try_from(hidden.len()).ok()?,
                classes: classes.parse().ok()?,
            }))
        }
        ("cnn", [image, filters, classes]) => {
            let (side, channels) = image.split_once('x')?;
            Some(Model::Cnn(CnnShape {
                side: side.parse().ok()?,
                channels: channels.parse().ok()?,
                filters: filters.parse().ok()?,
                classes: classes.parse().ok()?,
            }))
        }
        ("logistic", [inputs, rest @ ..]) => {
            let regularization = match rest {
                [] => 0.0,
                [factor] => factor.parse().ok()?,
                _ => return None,
            };
            Some(Model::Logistic(LogisticShape { inputs: inputs.parse().ok()?, regularization }))
        }
        _ => None,
    }
}

impl<'de> Deserialize<'de> for Model {
    /// A short name, or a table `gpt = { layers = ... }`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Model, D::Error> {
        struct NameOrShape;
        impl<'de> serde::de::Visitor<'de> for NameOrShape {
            type Value = Model;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a model's name such as \"gpt:tiny\", or its shape")
            }
            fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<Model, E> {
                Model::named(name).map_err(E::custom)
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(self, map: A) -> Result<Model, A::Error> {
                #[derive(Deserialize)]
                #[serde(rename_all = "kebab-case")]
                enum Shape {
                    Gpt(GptShape),
                    Mlp(MlpShape),
                    Cnn(CnnShape),
                    Logistic(LogisticShape),
                    Llama(LlamaShape),
                    Dense(DenseShape),
                    Language(LanguageShape),
                    TokenRows(super::TokenRowsShape),
                    External(super::ExternalShape),
                    Ensemble(super::EnsembleShape),
                    Regression(super::RegressionShape),
                }
                Ok(match Shape::deserialize(MapAccessDeserializer::new(map))? {
                    Shape::Gpt(shape) => Model::Gpt(shape),
                    Shape::Mlp(shape) => Model::Mlp(shape),
                    Shape::Cnn(shape) => Model::Cnn(shape),
                    Shape::Logistic(shape) => Model::Logistic(shape),
                    Shape::Llama(shape) => Model::Llama(shape),
                    Shape::Dense(shape) => Model::Dense(shape),
                    Shape::Language(shape) => Model::Language(shape),
                    Shape::TokenRows(shape) => Model::TokenRows(shape),
                    Shape::External(shape) => Model::External(shape),
                    Shape::Ensemble(shape) => Model::Ensemble(shape),
                    Shape::Regression(shape) => Model::Regression(shape),
                })
            }
        }
        deserializer.deserialize_any(NameOrShape)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_of_tables_are_named_by_their_numbers() {
        let named = |name: &str| Model::named(name).unwrap();
        assert_eq!(named("gpt:4-4-128-64"), named("gpt:tiny"),);
        assert_eq!(
            named("mlp:64-32-10"),
            Model::Mlp(MlpShape { inputs: 64, hidden: 32, layers: 1, classes: 10 })
        );
        assert_eq!(
            named("mlp:64-32-32-10"),
            Model::Mlp(MlpShape { inputs: 64, hidden: 32, layers: 2, classes: 10 })
        );
        assert_eq!(
            named("cnn:28x1-8-10"),
            Model::Cnn(CnnShape { side: 28, channels: 1, filters: 8, classes: 10 })
        );
        assert_eq!(named("logistic:14"), Model::Logistic(LogisticShape { inputs: 14, regularization: 0.0 }));
        assert_eq!(
            named("logistic:14-0.001"),
            Model::Logistic(LogisticShape { inputs: 14, regularization: 1e-3 })
        );
        for wrong in
            ["mlp:64-10", "mlp:64-32-16-10", "mlp", "cnn:28-8-10", "logistic:", "logistic:a", "svm:3"]
        {
            assert!(matches!(Model::named(wrong), Err(ModelError::Unknown(_))), "{wrong}");
        }
    }
}
