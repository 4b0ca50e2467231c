//! A model together with how it is trained: the token rows beside LoRA's adapters, or the members of an ensemble.

use super::error::check_bounds;
use super::{DecoderShape, Family, Shape, ShapeError, Tensor};
use std::ops::Range;

/// Everything that an engine trains: a model's shape and, with LoRA, the embedding and head rows of some tokens.
///
/// The parameters of those rows follow the adapters. They are added to the frozen rows, so they start at zero.
#[derive(Clone, Debug, PartialEq)]
pub struct TrainedShape {
    shape: Shape,
    tokens: Vec<Range<usize>>,
    members: usize,
}

/// Where the parameters of N trained tokens lie.
#[derive(Clone, Debug)]
pub(crate) struct TokenLayout {
    /// The tokens, in ascending ranges.
    pub tokens: Vec<Range<usize>>,
    /// (N, C)
    pub embedding: Range<usize>,
    /// (N, C); the same as `embedding` if the head is tied.
    pub head: Range<usize>,
}

impl TokenLayout {
    /// The tokens, in the order of their rows.
    pub(crate) fn ids(&self) -> impl Iterator<Item = usize> {
        self.tokens.iter().cloned().flatten()
    }

    /// The row of a token, if it is trained.
    pub(crate) fn row_of(&self, token: usize) -> Option<usize> {
        let index = self.tokens.iter().position(|range| range.contains(&token))?;
        let before: usize = self.tokens[..index].iter().map(Range::len).sum();
        Some(before + token - self.tokens[index].start)
    }
}

impl<T: Into<Shape>> From<T> for TrainedShape {
    fn from(shape: T) -> TrainedShape {
        TrainedShape { shape: shape.into(), tokens: Vec::new(), members: 1 }
    }
}

impl TrainedShape {
    /// Also trains the rows of these tokens, whose ranges must ascend. Without LoRA all rows are trained anyway, so
    /// nothing changes.
    #[must_use]
    pub fn with_token_rows(mut self, tokens: impl IntoIterator<Item = Range<usize>>) -> TrainedShape {
        if self.shape.language().is_some_and(|language| language.adapters.is_some()) {
            self.tokens = tokens.into_iter().filter(|range| !range.is_empty()).collect();
        }
        self
    }

    /// Trains an MLP as an ensemble: each of the `members` has an equal share of every hidden layer, and a loss of its own. The MLP's
    /// output is the mean of theirs.
    #[must_use]
    pub fn with_members(self, members: usize) -> TrainedShape {
        TrainedShape { members, ..self }
    }

    /// The number of MLPs that are trained side by side.
    #[must_use]
    pub fn members(&self) -> usize {
        self.members
    }

    /// The model's shape.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Checks the shape, and that the trained tokens ascend and are in the vocabulary.
    ///
    /// # Errors
    /// [`ShapeError`] names the first number that is wrong.
    pub(crate) fn check(&self) -> Result<(), ShapeError> {
        self.shape.check()?;
        let (vocabulary, mut end) = (self.shape.text().map_or(0, |text| text.vocabulary), 0);
        for range in &self.tokens {
            check_bounds(&[range.start, range.end - 1].map(|id| ("trained token", id, end, vocabulary - 1)))?;
            end = range.end;
        }
        Ok(())
    }

    /// The trained tensors, in buffer order.
    #[must_use]
    pub fn tensors(&self) -> Vec<Tensor> {
        let mut tensors = self.shape.tensors();
        if let Some(layout) = self.token_layout() {
            let rows = layout.ids().count();
            let tensor = |name: &str, range: &Range<usize>| Tensor {
                name: name.into(),
                shape: vec![rows, range.len() / rows],
                offset: range.start,
            };
            tensors.push(tensor("token_rows.embedding", &layout.embedding));
            tensors
                .extend((layout.head != layout.embedding).then(|| tensor("token_rows.head", &layout.head)));
        }
        tensors
    }

    /// The number of trained parameters.
    #[must_use]
    pub fn parameter_count(&self) -> usize {
        self.token_layout().map_or_else(|| self.shape.parameter_count(), |layout| layout.head.end)
    }

    /// Where the token rows lie, if any are trained.
    pub(crate) fn token_layout(&self) -> Option<TokenLayout> {
        let language = self.shape.language().filter(|_| !self.tokens.is_empty())?;
        let start = language.parameter_count();
        let len = self.tokens.iter().map(Range::len).sum::<usize>() * language.family.width();
        let is_untied = matches!(language.family, Family::Decoder(DecoderShape { tied: false, .. }));
        let head = if is_untied { start + len } else { start };
        Some(TokenLayout {
            tokens: self.tokens.clone(),
            embedding: start..start + len,
            head: head..head + len,
        })
    }
}
