//! The enum of all model shapes that the engines support.

use super::{
    CnnShape, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, LogisticShape, MlpShape, ShapeError,
    Tensor,
};

/// The shape of a model that an engine can train.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Shape {
    /// A GPT-2 style language model.
    Gpt(GptShape),
    /// A Llama language model.
    Llama(LlamaShape),
    /// Dense layers over rows of a table.
    Mlp(MlpShape),
    /// Two convolutions and a dense layer over square images.
    Cnn(CnnShape),
    /// Logistic regression over rows of a table with two labels.
    Logistic(LogisticShape),
    /// A language model with further settings, a shorter sequence length, or LoRA adapters.
    Language(LanguageShape),
}

/// The dimensions that a language model requires of its dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextShape {
    /// Positions that the model sees at once (T).
    pub context: usize,
    /// Tokens are below this number (V).
    pub vocabulary: usize,
}

/// The dimensions that a tabular model requires of its dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowShape {
    /// Features of a row.
    pub inputs: usize,
    /// The number of classes. If it is 1, labels are regression targets, as the bits of an f32.
    pub classes: usize,
}

impl RowShape {
    /// Whether the task is regression.
    #[must_use]
    pub fn is_of_values(&self) -> bool {
        self.classes == 1
    }
}

/// The most parameters of a tabular model: 2^33, 32 GiB of f32.
pub(super) const MAX_PARAMETERS: usize = 1 << 33;
/// The most parameters of a language model, which may be a frozen base of 4 bits: 137 billion.
pub(super) const MAX_LANGUAGE_PARAMETERS: usize = 1 << 37;

impl Shape {
    /// Checks every dimension against its maximum.
    ///
    /// # Errors
    /// [`ShapeError`] names the first dimension that is wrong.
    pub fn check(&self) -> Result<(), ShapeError> {
        match self {
            Shape::Gpt(shape) => shape.check(),
            Shape::Llama(shape) => shape.check(),
            Shape::Mlp(shape) => shape.check(),
            Shape::Cnn(shape) => shape.check(),
            Shape::Logistic(shape) => shape.check(),
            Shape::Language(shape) => shape.check(),
        }
    }

    /// The tensor table in buffer order.
    #[must_use]
    pub fn tensors(&self) -> Vec<Tensor> {
        match self {
            Shape::Gpt(shape) => shape.tensors(),
            Shape::Llama(shape) => shape.tensors(),
            Shape::Mlp(shape) => shape.tensors(),
            Shape::Cnn(shape) => shape.tensors(),
            Shape::Logistic(shape) => shape.tensors(),
            Shape::Language(shape) => shape.tensors(),
        }
    }

    /// All parameters.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        match self {
            Shape::Gpt(shape) => shape.parameter_count(),
            Shape::Llama(shape) => shape.parameter_count(),
            Shape::Mlp(shape) => shape.parameter_count(),
            Shape::Cnn(shape) => shape.parameter_count(),
            Shape::Logistic(shape) => shape.parameter_count(),
            Shape::Language(shape) => shape.parameter_count(),
        }
    }

    /// The dimensions that a language model requires of its dataset, or `None` for a tabular model.
    #[must_use]
    pub fn text(&self) -> Option<TextShape> {
        let shape = self.language()?;
        Some(TextShape { context: shape.window, vocabulary: shape.family.vocabulary() })
    }

    /// The number of parameters of the frozen base model, or 0 without LoRA.
    #[must_use]
    pub fn base_count(&self) -> usize {
        let adapted = self.language().filter(|language| language.adapters.is_some());
        adapted.map_or(0, |language| language.family.parameter_count())
    }

    /// The general description of a language model, or `None` for a tabular model.
    #[must_use]
    pub fn language(&self) -> Option<LanguageShape> {
        match *self {
            Shape::Gpt(shape) => Some(LanguageShape::whole(Family::Gpt(shape))),
            Shape::Llama(shape) => Some(LanguageShape::whole(Family::Decoder(shape.into()))),
            Shape::Language(shape) => Some(shape),
            Shape::Mlp(_) | Shape::Cnn(_) | Shape::Logistic(_) => None,
        }
    }

    /// Predictions of one sample: as many as a text has positions, one for a row.
    pub(crate) fn predictions(&self) -> usize {
        self.text().map_or(1, |text| text.context)
    }

    /// The dimensions that a tabular model requires of its dataset, or `None` for a language model.
    #[must_use]
    pub fn rows(&self) -> Option<RowShape> {
        match *self {
            Shape::Gpt(_) | Shape::Llama(_) | Shape::Language(_) => None,
            Shape::Mlp(MlpShape { inputs, classes, .. }) => Some(RowShape { inputs, classes }),
            Shape::Cnn(shape) => Some(RowShape { inputs: shape.inputs(), classes: shape.classes }),
            Shape::Logistic(LogisticShape { inputs, .. }) => Some(RowShape { inputs, classes: 2 }),
        }
    }

    /// The model's name in messages.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Shape::Gpt(_) | Shape::Language(LanguageShape { family: Family::Gpt(_), .. }) => "gpt",
            Shape::Llama(_) | Shape::Language(_) => "llama",
            Shape::Mlp(_) => "mlp",
            Shape::Cnn(_) => "cnn",
            Shape::Logistic(_) => "logistic regression",
        }
    }
}

impl From<GptShape> for Shape {
    fn from(shape: GptShape) -> Shape {
        Shape::Gpt(shape)
    }
}

impl From<LlamaShape> for Shape {
    fn from(shape: LlamaShape) -> Shape {
        Shape::Llama(shape)
    }
}

impl From<LanguageShape> for Shape {
    /// Uses the simpler `Gpt` or `Llama` variant if one is equivalent.
    fn from(shape: LanguageShape) -> Shape {
        let plain = match shape.family {
            Family::Gpt(shape) => Some(Shape::Gpt(shape)),
            Family::Decoder(shape) => shape.llama().map(Shape::Llama),
        };
        let is_whole = shape.adapters.is_none() && shape.window == shape.family.positions();
        plain.filter(|_| is_whole).unwrap_or(Shape::Language(shape))
    }
}

impl From<DecoderShape> for Shape {
    fn from(shape: DecoderShape) -> Shape {
        LanguageShape::whole(Family::Decoder(shape)).into()
    }
}

impl From<MlpShape> for Shape {
    fn from(shape: MlpShape) -> Shape {
        Shape::Mlp(shape)
    }
}

impl From<CnnShape> for Shape {
    fn from(shape: CnnShape) -> Shape {
        Shape::Cnn(shape)
    }
}

impl From<LogisticShape> for Shape {
    fn from(shape: LogisticShape) -> Shape {
        Shape::Logistic(shape)
    }
}
