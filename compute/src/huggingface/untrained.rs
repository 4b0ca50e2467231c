//! Finds the special tokens that a pretrained model has not learned. LoRA alone cannot teach them, because it leaves the
//! embedding and the head frozen.

use super::error::{HuggingFaceError, read_bytes};
use super::{Companions, MappedModel};
use crate::data::MAX_TOKENIZER_BYTES;
use serde::Deserialize;
use std::ops::Range;
use std::path::Path;

/// Two rows count as equal if their distance is at most this fraction of a typical row's norm.
const NEAR: f64 = 0.02;

/// The part of `tokenizer.json` that lists the tokens outside of its learned vocabulary.
#[derive(Deserialize)]
struct AddedTokens {
    #[serde(default)]
    added_tokens: Vec<AddedToken>,
}

#[derive(Deserialize)]
struct AddedToken {
    id: u32,
    content: String,
}

/// An embedding or a head.
struct Table<'a> {
    model: &'a MappedModel,
    start: usize,
    mean: Vec<f32>,
    /// The squared distance up to which two rows count as equal.
    near: f64,
}

impl<'a> Table<'a> {
    fn new(model: &'a MappedModel, range: Range<usize>, width: usize) -> Table<'a> {
        let (mut sums, mut squares, rows) = (vec![0.0; width], 0.0, (range.len() / width) as f64);
        let mut row = vec![0.0; width];
        for start in range.clone().step_by(width) {
            model.read(start, &mut row);
            for (sum, value) in sums.iter_mut().zip(&row) {
                *sum += f64::from(*value);
                squares += f64::from(*value) * f64::from(*value);
            }
        }
        let mean = sums.iter().map(|sum| (sum / rows) as f32).collect();
        Table { model, start: range.start, mean, near: NEAR * NEAR * squares / rows }
    }

    fn row(&self, token: u32) -> Vec<f32> {
        let mut row = vec![0.0; self.mean.len()];
        self.model.read(self.start + token as usize * row.len(), &mut row);
        row
    }

    fn equals(&self, token: u32, other: &[f32]) -> bool {
        let squares =
            self.row(token).into_iter().zip(other).map(|(a, b)| f64::from(a - b) * f64::from(a - b));
        squares.sum::<f64>() <= self.near
    }

    fn is_zero(&self, token: u32) -> bool {
        self.equals(token, &vec![0.0; self.mean.len()])
    }
}

impl MappedModel {
    /// The tokens that were added to `tokenizer` and whose rows are still the mean of the others, which is how
    /// `transformers` initializes them.
    ///
    /// With the `end_token` of a chat template, the result also has the template's special tokens that are untrained.
    /// Those with rows of zeros are. All of them are if the model has never ended an answer: the end token is not one of
    /// its EOS tokens, or has the same row as another special token.
    ///
    /// # Errors
    /// Fails if the tokenizer's file cannot be read.
    pub fn untrained_tokens(
        &self,
        tokenizer: &Path,
        companions: &Companions,
        end_token: Option<u32>,
    ) -> Result<Vec<u32>, HuggingFaceError> {
        let Some(family) = self.shape().language().map(|language| language.family) else {
            return Ok(Vec::new());
        };
        let parsed = serde_json::from_slice(&read_bytes(tokenizer, MAX_TOKENIZER_BYTES)?);
        let AddedTokens { mut added_tokens } = parsed.map_err(|error| HuggingFaceError::Config {
            path: tokenizer.into(),
            reason: error.to_string(),
        })?;
        added_tokens.retain(|token| (token.id as usize) < family.vocabulary());
        let tables = family.token_tables().map(|range| Table::new(self, range, family.width()));
        let has_twin = |end: u32| {
            let others = || added_tokens.iter().filter(|other| other.id != end);
            added_tokens.iter().any(|token| token.id == end)
                && tables.iter().any(|table| others().any(|other| table.equals(end, &table.row(other.id))))
        };
        let ends = companions.eos_token_ids();
        let is_base =
            end_token.is_some_and(|end| (!ends.is_empty() && !ends.contains(&end)) || has_twin(end));
        let template = companions.chat_template().filter(|_| end_token.is_some()).unwrap_or_default();
        let is_untrained = |token: &&AddedToken| {
            let is_used = end_token == Some(token.id) || template.contains(&token.content);
            let is_blank = |table: &Table<'_>| table.is_zero(token.id);
            // The mean of a table may be near zero, so an unused row of zeros must not count as that.
            let is_fresh = |table: &Table<'_>| {
                table.equals(token.id, &table.mean)
                    && !table.row(token.id).iter().all(|value| value.abs() < 1e-12)
            };
            (is_used && (is_base || tables.iter().any(is_blank))) || tables.iter().any(is_fresh)
        };
        Ok(added_tokens.iter().filter(is_untrained).map(|token| token.id).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::huggingface::{Imported, save_weights};
    use crate::{GptShape, rng};
    use serde_json::json;

    /// Tokens 60 to 63 are special, and the template uses the first two.
    #[test]
    fn untrained_tokens_are_found_by_their_rows_and_the_models_eos() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: String| std::fs::write(folder.path().join(name), text).unwrap();
        let names = ["<start>", "<end>", "<eos>", "<spare>"];
        let added: Vec<_> =
            names.iter().zip(60..).map(|(content, id)| json!({ "id": id, "content": content })).collect();
        write("tokenizer.json", json!({ "added_tokens": added }).to_string());
        write("chat_template.jinja", "<start>{{ messages }}<end>".into());
        let shape = GptShape { layers: 1, heads: 1, width: 16, context: 4, vocabulary: 64 };
        let trained =
            Imported { shape: shape.into(), parameters: rng::initialise(shape, 1), tokenizer: None };
        let found = |model: &Imported, eos: u32, end_token| {
            write("config.json", json!({ "eos_token_id": eos }).to_string());
            let companions = Companions::of_folder(folder.path()).unwrap();
            let path = folder.path().join("model.safetensors");
            save_weights(&path, &model.shape, &model.parameters).unwrap();
            let model = MappedModel::of_file(&path, &model.shape).unwrap();
            model.untrained_tokens(&folder.path().join("tokenizer.json"), &companions, end_token).unwrap()
        };
        assert!(found(&trained, 61, Some(61)).is_empty(), "an instruction-tuned model");
        assert_eq!(found(&trained, 62, Some(61)), [60, 61], "a base model");
        assert!(found(&trained, 62, None).is_empty(), "a base model on plain text");

        let mut twins = trained.clone();
        twins.parameters.copy_within(63 * 16..64 * 16, 61 * 16);
        assert_eq!(found(&twins, 61, Some(61)), [60, 61]);
        let mut blank = trained.clone();
        for token in [60, 63] {
            blank.parameters[token * 16..][..16].fill(0.0);
        }
        assert_eq!(found(&blank, 61, Some(61)), [60]);
        let smaller = GptShape { vocabulary: 63, ..shape };
        let resized =
            Imported { shape: smaller.into(), parameters: rng::initialise(smaller, 1), tokenizer: None };
        assert_eq!(found(&resized.with_tokens(64), 61, None), [63]);
    }
}
