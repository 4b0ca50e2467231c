//! LoRA together with the embedding and head rows of tokens that the frozen model has not learned.

use std::ops::Range;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Family, Init, LanguageShape, ModelError, Placement, Tensor, within};

/// The most ranges of tokens.
const RANGES: usize = 4;

/// A language model with LoRA adapters, and the tokens whose rows are trained beside them. The trained values are added
/// to the frozen rows, so they start at zero.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRowsShape {
    language: LanguageShape,
    /// Ascending ranges, each as its first token and its length. Unused ones have length 0.
    tokens: [[u32; 2]; RANGES],
}

impl TokenRowsShape {
    /// Trains the rows of `tokens`. If those form more than four ranges, the smallest gaps between them are trained too.
    pub fn new(language: LanguageShape, tokens: &[u32]) -> TokenRowsShape {
        let mut sorted = tokens.to_vec();
        sorted.sort_unstable();
        let runs = sorted.chunk_by(|a, b| b - a <= 1);
        let mut ranges: Vec<[u32; 2]> = runs.map(|run| [run[0], run[run.len() - 1]]).collect();
        while ranges.len() > RANGES {
            let nearest = (1..ranges.len()).min_by_key(|at| ranges[*at][0] - ranges[at - 1][1]).unwrap_or(1);
            ranges[nearest - 1][1] = ranges.remove(nearest)[1];
        }
        let mut tokens = [[0; 2]; RANGES];
        for (into, [first, last]) in tokens.iter_mut().zip(ranges) {
            *into = [first, (last - first).saturating_add(1)];
        }
        TokenRowsShape { language, tokens }
    }

    /// The model and its adapters.
    pub fn language(&self) -> LanguageShape {
        self.language
    }

    /// The trained tokens.
    pub fn tokens(&self) -> impl Iterator<Item = Range<u32>> + use<> {
        let used = self.tokens.into_iter().filter(|[_, len]| *len > 0);
        used.map(|[first, len]| first..first.saturating_add(len))
    }

    fn rows(&self) -> u32 {
        self.tokens.iter().fold(0, |rows: u32, [_, len]| rows.saturating_add(*len))
    }

    pub(super) fn check(&self) -> Result<(), ModelError> {
        self.language.check()?;
        let rank = self.language.adapters.map_or(0, |adapters| adapters.rank);
        let (vocabulary, mut end) = (u64::from(self.language.family.vocabulary()), 0);
        within(&[
            ("adapters.rank", rank.into(), 1, 1024),
            ("the number of tokens", self.rows().into(), 1, vocabulary),
        ])?;
        for range in self.tokens() {
            let ids = [range.start, range.end - 1];
            within(&ids.map(|id| ("a trained token", u64::from(id), end, vocabulary - 1)))?;
            end = range.end.into();
        }
        Ok(())
    }

    /// The adapters, then the rows of the embedding, then those of the head unless it is tied.
    pub(super) fn tensors(&self) -> Vec<Tensor> {
        let (width, is_tied) = match self.language.family {
            Family::Gpt(shape) => (shape.width, true),
            Family::Decoder(shape) => (shape.width, shape.tied),
        };
        let rows = |name: &str| Tensor {
            name: name.into(),
            shape: vec![self.rows(), width],
            init: Init::Zero,
            placement: Placement::Split,
        };
        let mut tensors = self.language.tensors();
        tensors.push(rows("token_rows.embedding"));
        tensors.extend((!is_tied).then(|| rows("token_rows.head")));
        tensors
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::committee::Committee;
    use crate::agreed::manifest::{Data, Manifest};
    use crate::basics::wire::encode;
    use crate::model::{Adapters, Model};

    fn adapted() -> LanguageShape {
        let language = Model::named("gpt:tiny").unwrap().language().unwrap();
        LanguageShape { adapters: Some(Adapters { rank: 8, alpha: 16 }), ..language }
    }

    #[test]
    fn scattered_tokens_are_covered_by_four_ranges() {
        let shape = TokenRowsShape::new(adapted(), &[200, 1, 2, 2, 50, 53, 100]);
        assert_eq!(shape.tokens().collect::<Vec<_>>(), [1..3, 50..54, 100..101, 200..201]);
        let model = Model::TokenRows(shape);
        assert_eq!(model.check(), Ok(()));
        assert_eq!(model.parameters(), Model::Language(adapted()).parameters() + 8 * 128);
        assert_eq!(
            encode(&model),
            [7, 0, 4, 4, 128, 64, 251, 0, 1, 64, 1, 8, 16, 1, 2, 50, 4, 100, 1, 200, 1]
        );
    }

    #[test]
    fn a_manifest_with_token_rows_needs_rules_6_and_survives_its_text_form() {
        let model = Model::TokenRows(TokenRowsShape::new(adapted(), &[1, 2]));
        let (committee, data) =
            (Committee::Elected { creator: Default::default() }, Data::Private { max_tokens_per_slot: 1 });
        let manifest = Manifest { model, ..Manifest::preset("gpt:tiny").unwrap().manifest(committee, data) };
        assert_eq!(manifest.needed_rules(), 6);
        assert_eq!(toml::from_str::<Manifest>(&toml::to_string(&manifest).unwrap()).unwrap().model, model);
    }

    #[test]
    fn rows_need_adapters_and_ascending_tokens_of_the_vocabulary() {
        let valid = TokenRowsShape::new(adapted(), &[255]);
        assert_eq!(valid.check(), Ok(()));
        assert!(
            TokenRowsShape { language: LanguageShape { adapters: None, ..adapted() }, ..valid }
                .check()
                .is_err()
        );
        for (first, second) in
            [([0, 0], [0, 0]), ([255, 2], [0, 0]), ([5, 2], [6, 1]), ([u32::MAX, 1], [0, 0])]
        {
            let shape = TokenRowsShape { tokens: [first, second, [0; 2], [0; 2]], ..valid };
            assert!(shape.check().is_err(), "{first:?} {second:?}");
        }
    }
}
