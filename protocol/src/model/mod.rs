//! Model architectures as the protocol sees them: each tensor's name, shape, initialization and
//! fragment.
//!
//! The engine keeps its own copy of the same list; `layout.rs` matches the two by name.

mod decoder;
mod ensemble;
mod external;
pub mod genesis;
mod gpt;
mod language;
pub mod layout;
mod llama;
mod names;
mod regression;
mod small;
mod token_rows;

use bincode::{Decode, Encode};
use serde::Serialize;

pub use decoder::{DecoderShape, Rope, RopeScaling};
pub use ensemble::EnsembleShape;
pub use external::ExternalShape;
pub(crate) use external::MAX_GROUP_SIZE;
pub use gpt::GptShape;
pub use language::{Adapters, Family, LanguageShape};
pub use llama::LlamaShape;
pub use regression::{RegressionLayout, RegressionShape};
pub use small::{CnnShape, DenseShape, LogisticShape, MlpShape};
pub use token_rows::TokenRowsShape;

/// The model that a session trains.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Model {
    /// A GPT-2 style language model.
    Gpt(GptShape),
    /// Dense layers, on rows of features.
    Mlp(MlpShape),
    /// Two convolutions and a dense layer, on square images.
    Cnn(CnnShape),
    /// Logistic regression of two classes.
    Logistic(LogisticShape),
    /// A Llama style language model.
    Llama(LlamaShape),
    /// A linear model or MLP for classification or regression, on a table with a schema.
    Dense(DenseShape),
    /// A pretrained language model.
    Language(LanguageShape),
    /// A pretrained language model with LoRA adapters and some trained token rows.
    TokenRows(TokenRowsShape),
    /// A model that another program trains, such as a PyTorch script.
    External(ExternalShape),
    /// Several MLPs whose outputs are averaged, on a table with a schema.
    Ensemble(EnsembleShape),
    /// A linear, logistic, multinomial or Cox model that is fitted exactly.
    Regression(RegressionShape),
}

/// How a tensor is initialized.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Init {
    /// Normal, times the manifest's scale.
    Normal,
    /// Normal, times the scale, divided by sqrt(2 x layers).
    Residual,
    /// Normal, times sqrt(2 / inputs), whatever the manifest's scale (He et al. 2015).
    He {
        /// The fan-in.
        inputs: u32,
    },
    /// A block-diagonal matrix, whose square blocks are like those of [`Init::He`].
    Blocks {
        /// The rows and columns of a block.
        side: u32,
    },
    /// All zeros.
    Zero,
    /// All ones.
    One,
}

/// To which fragments a tensor belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Placement {
    /// With its block.
    Block(u16),
    /// Its rows are cut into equal ranges, one per fragment.
    Split,
    /// With the last fragment.
    Last,
}

/// One tensor of a model; values are row-major.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tensor {
    /// Hugging Face's name, or PyTorch's.
    pub name: String,
    /// Its dimensions.
    pub shape: Vec<u32>,
    /// How it is initialized.
    pub init: Init,
    /// Which fragments it belongs to.
    pub placement: Placement,
}

impl Tensor {
    /// Its number of values, saturating.
    pub fn len(&self) -> u64 {
        self.shape.iter().fold(1, |product: u64, extent| product.saturating_mul(u64::from(*extent)))
    }

    /// Whether it has no values.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Values of one row: the product of all extents but the first, saturating.
    pub(crate) fn row(&self) -> u64 {
        let extents = self.shape.iter().skip(1);
        extents.fold(1, |product: u64, extent| product.saturating_mul(u64::from(*extent)))
    }
}

/// A model that no session can train.
#[derive(Clone, PartialEq, Debug, thiserror::Error)]
pub enum ModelError {
    /// A number outside its bounds.
    #[error("{field} is {found}, but it must be {low} to {high}")]
    Bound {
        /// Which number.
        field: &'static str,
        /// Its value.
        found: u64,
        /// The least it may be.
        low: u64,
        /// The most it may be.
        high: u64,
    },
    /// The heads do not divide the width.
    #[error("width {width} is not a multiple of heads {heads}")]
    Heads {
        /// The width.
        width: u32,
        /// The heads.
        heads: u16,
    },
    /// The width divided by the heads is not even, as RoPE requires.
    #[error("width {width} divided by heads {heads} must be an even head dimension for RoPE")]
    RotaryHeads {
        /// The width.
        width: u32,
        /// The heads.
        heads: u16,
    },
    /// The number of query heads is not a multiple of the key-value heads.
    #[error("{heads} attention heads are not a multiple of {kv_heads} key-value heads")]
    SharedHeads {
        /// Query heads.
        heads: u16,
        /// Key-value heads.
        kv_heads: u16,
    },
    /// Heads of an odd width.
    #[error("the head dimension is {0}, but RoPE needs an even one")]
    OddHeads(u32),
    /// A number that must be finite and above zero.
    #[error("{field} is {found}, but it must be above 0")]
    NotAboveZero {
        /// Which number.
        field: &'static str,
        /// Its value.
        found: f32,
    },
    /// A number that must be finite and not below zero.
    #[error("{field} is {found}, but it must be 0 or more")]
    Negative {
        /// Which number.
        field: &'static str,
        /// Its value.
        found: f32,
    },
    /// An unknown model name.
    #[error(
        "unknown model {0:?}: for text, use gpt:tiny, gpt:small, gpt:gpt2, llama:tiny, llama:135m, \
         llama:360m or the byte-level gpt:LAYERS-HEADS-WIDTH-CONTEXT, also with llama; for tables, use \
         mlp:INPUTS-HIDDEN-CLASSES, linear:INPUTS-CLASSES (1 class for regression), \
         cnn:SIDExCHANNELS-FILTERS-CLASSES or logistic:INPUTS"
    )]
    Unknown(String),
}

/// Refuses the first number outside its bounds.
fn within(bounds: &[(&'static str, u64, u64, u64)]) -> Result<(), ModelError> {
    match bounds.iter().find(|(_, found, low, high)| !(low..=high).contains(&found)) {
        Some(&(field, found, low, high)) => Err(ModelError::Bound { field, found, low, high }),
        None => Ok(()),
    }
}

impl Model {
    /// The most parameters a model may have.
    pub const MAX_PARAMETERS: u64 = 1 << 40;
    /// The language models that [`Model::named`] knows.
    pub const NAMES: [&str; 6] =
        ["gpt:tiny", "gpt:small", "gpt:gpt2", "llama:tiny", "llama:135m", "llama:360m"];

    /// Refuses shapes that no session can train. Everything else here may be called on any shape,
    /// but only a checked one is known to be of a size that fits.
    pub fn check(&self) -> Result<(), ModelError> {
        match self {
            Model::Gpt(shape) => shape.check()?,
            Model::Mlp(shape) => shape.check()?,
            Model::Cnn(shape) => shape.check()?,
            Model::Logistic(shape) => shape.check()?,
            Model::Llama(shape) => shape.check()?,
            Model::Dense(shape) => shape.check()?,
            Model::Ensemble(shape) => shape.check()?,
            Model::Regression(shape) => shape.check()?,
            Model::Language(shape) => shape.check()?,
            Model::TokenRows(shape) => shape.check()?,
            Model::External(shape) => shape.check()?,
        }
        within(&[("parameters", self.parameters(), 1, Model::MAX_PARAMETERS)])
    }

    /// All tensors, in the order of Hugging Face or PyTorch.
    pub fn tensors(&self) -> Vec<Tensor> {
        match self {
            Model::Gpt(shape) => shape.tensors(),
            Model::Mlp(shape) => shape.tensors(),
            Model::Cnn(shape) => shape.tensors(),
            Model::Logistic(shape) => shape.tensors(),
            Model::Llama(shape) => DecoderShape::from(*shape).tensors(),
            Model::Dense(shape) => shape.tensors(),
            Model::Ensemble(shape) => shape.tensors(),
            Model::Regression(shape) => shape.tensors(),
            Model::Language(shape) => shape.tensors(),
            Model::TokenRows(shape) => shape.tensors(),
            Model::External(shape) => shape.tensors(),
        }
    }

    /// The number of parameters, saturating.
    pub fn parameters(&self) -> u64 {
        match self {
            Model::Gpt(shape) => shape.parameters(),
            Model::Llama(shape) => DecoderShape::from(*shape).parameters(),
            Model::Language(shape) => shape.parameters(),
            Model::External(shape) => shape.parameters,
            Model::Mlp(_)
            | Model::Cnn(_)
            | Model::Logistic(_)
            | Model::Dense(_)
            | Model::Ensemble(_)
            | Model::Regression(_)
            | Model::TokenRows(_) => {
                self.tensors().iter().fold(0, |sum: u64, tensor| sum.saturating_add(tensor.len()))
            }
        }
    }

    /// Transformer blocks, or whatever a method may cut the model by.
    pub fn layers(&self) -> u16 {
        match self {
            Model::Gpt(shape) => shape.layers,
            Model::Llama(shape) => shape.layers,
            Model::Language(shape) => shape.family.layers(),
            Model::TokenRows(shape) => shape.language().family.layers(),
            Model::Mlp(shape) => shape.layers.saturating_add(1),
            Model::Dense(shape) => shape.layers.saturating_add(1),
            Model::Ensemble(shape) => shape.layers.saturating_add(1),
            Model::Cnn(_) => CnnShape::LAYERS,
            Model::Logistic(_) | Model::Regression(_) => 1,
            Model::External(shape) => shape.parameters.min(512) as u16,
        }
    }

    /// The sizes of an exact fit, if this is one.
    pub fn regression(&self) -> Option<RegressionShape> {
        if let Model::Regression(shape) = self { Some(*shape) } else { None }
    }

    /// Whether the other model has the same architecture, regardless of size.
    pub fn is_like(&self, other: &Model) -> bool {
        match (self.language(), other.language()) {
            (Some(own), Some(other)) => {
                std::mem::discriminant(&own.family) == std::mem::discriminant(&other.family)
            }
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }

    /// The full description of a language model, including its default settings.
    pub fn language(&self) -> Option<LanguageShape> {
        let whole = |family, window| Some(LanguageShape { family, window, adapters: None });
        match *self {
            Model::Gpt(shape) => whole(Family::Gpt(shape), shape.context),
            Model::Llama(shape) => whole(Family::Decoder(shape.into()), shape.context),
            Model::Language(shape) => Some(shape),
            Model::TokenRows(shape) => Some(shape.language()),
            Model::Mlp(_)
            | Model::Cnn(_)
            | Model::Logistic(_)
            | Model::Dense(_)
            | Model::Ensemble(_)
            | Model::Regression(_)
            | Model::External(_) => None,
        }
    }

    /// Whether another program has to train it.
    pub fn is_external(&self) -> bool {
        matches!(self, Model::External(_))
    }

    /// Whether it is a language model.
    pub fn is_of_texts(&self) -> bool {
        self.vocabulary().is_some()
    }

    /// The vocabulary size of a language model.
    pub fn vocabulary(&self) -> Option<u32> {
        self.language().map(|shape| shape.family.vocabulary())
    }

    /// Tokens of one training sample: 1 where that is a row of a table.
    pub fn context(&self) -> u32 {
        self.language().map_or(1, |shape| shape.window)
    }

    /// The numbers of inputs and outputs of a tabular model.
    pub fn row(&self) -> Option<(u32, u32)> {
        match self {
            Model::Gpt(_)
            | Model::Llama(_)
            | Model::Language(_)
            | Model::TokenRows(_)
            | Model::External(_) => None,
            Model::Mlp(shape) => Some((shape.inputs, shape.classes)),
            Model::Cnn(CnnShape { side, channels, classes, .. }) => {
                Some((side.saturating_mul(*side).saturating_mul(*channels), *classes))
            }
            Model::Logistic(shape) => Some((shape.inputs, 2)),
            Model::Dense(shape) => Some((shape.inputs, shape.outputs)),
            Model::Ensemble(shape) => Some((shape.inputs, shape.outputs)),
            Model::Regression(shape) => Some((shape.inputs, shape.outputs)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gpt_tiny_has_834304_parameters_and_gpt2_the_published_number() {
        assert_eq!(Model::named("gpt:tiny").unwrap().parameters(), 834_304);
        assert_eq!(Model::named("gpt:gpt2").unwrap().parameters(), 124_439_808);
        for name in Model::NAMES {
            let model = Model::named(name).unwrap();
            model.check().unwrap();
            assert_eq!(model.tensors().iter().map(Tensor::len).sum::<u64>(), model.parameters(), "{name}");
        }
        assert_eq!(Model::named("gpt:huge"), Err(ModelError::Unknown("gpt:huge".into())));
    }

    /// Manifests are stored and signed, so a new variant must go last.
    #[test]
    fn golden_bytes() {
        let bytes = |name| crate::basics::wire::encode(&Model::named(name).unwrap());
        assert_eq!(bytes("gpt:tiny"), [0, 4, 4, 128, 64, 251, 0, 1]);
        assert_eq!(["mlp:4-3-2", "cnn:8x1-2-2", "logistic:3"].map(|name| bytes(name)[0]), [1, 2, 3]);
        let llama = [4, 4, 4, 2, 128, 251, 96, 1, 64, 251, 0, 1, 251, 16, 39, 251, 16, 39, 0];
        assert_eq!(bytes("llama:tiny"), llama);
        assert_eq!([bytes("linear:4-3"), bytes("mlp:4-8-1")], [[5, 4, 0, 0, 3], [5, 4, 8, 1, 1]]);
        let language = Model::named("gpt:tiny").unwrap().language().unwrap();
        let adapters = Some(Adapters { rank: 8, alpha: 16 });
        let adapted =
            crate::basics::wire::encode(&Model::Language(LanguageShape { window: 32, adapters, ..language }));
        assert_eq!(adapted, [6, 0, 4, 4, 128, 64, 251, 0, 1, 32, 1, 8, 16]);
    }

    #[test]
    fn tensors_are_hugging_faces_in_order() {
        let tensors = Model::named("gpt:tiny").unwrap().tensors();
        let names: Vec<&str> = tensors.iter().map(|tensor| tensor.name.as_str()).collect();
        assert_eq!(names.len(), 4 + 12 * 4);
        assert_eq!(names[..3], ["wte.weight", "wpe.weight", "h.0.ln_1.weight"]);
        assert_eq!(names[12..15], ["h.0.mlp.c_proj.weight", "h.0.mlp.c_proj.bias", "h.1.ln_1.weight"]);
        assert_eq!(names[50..], ["ln_f.weight", "ln_f.bias"]);
        let projection = &tensors[12];
        assert_eq!(projection.shape, [512, 128]);
        assert_eq!((projection.init, projection.placement), (Init::Residual, Placement::Block(0)));
    }

    #[test]
    fn hostile_shapes_are_refused_without_overflow() {
        let largest =
            GptShape { layers: u16::MAX, heads: 1, width: u32::MAX, context: u32::MAX, vocabulary: u32::MAX };
        assert!(matches!(Model::Gpt(largest).check(), Err(ModelError::Bound { field: "layers", .. })));
        assert!(Model::Gpt(largest).parameters() > Model::MAX_PARAMETERS);
        let Model::Gpt(tiny) = Model::named("gpt:tiny").unwrap() else { unreachable!() };
        let refused = |shape| Model::Gpt(shape).check().unwrap_err().to_string();
        assert_eq!(refused(GptShape { heads: 0, ..tiny }), "heads is 0, but it must be 1 to 1024");
        assert_eq!(refused(GptShape { heads: 3, ..tiny }), "width 128 is not a multiple of heads 3");
        let wide = GptShape { layers: 512, width: 1 << 16, ..tiny };
        assert!(matches!(Model::Gpt(wide).check(), Err(ModelError::Bound { field: "parameters", .. })));
    }
}
