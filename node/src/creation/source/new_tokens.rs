//! Chooses the tokens whose embedding and head rows are trained beside LoRA adapters.

use std::ops::Range;
use std::path::Path;

use driftless_compute::Tokenizer;
use driftless_compute::huggingface::{Companions, MappedModel};
use driftless_protocol::model::{Model, TokenRowsShape};

use crate::error::CommandError;
use crate::inference::generation::end_token;
use crate::terminal::output::Output;

/// The tokens that a frozen model has not learned.
#[derive(Debug, Default)]
pub(super) struct NewTokens {
    /// Those that were added to the tokenizer.
    added: Vec<u32>,
    /// Those and the chat template's untrained special tokens.
    with_template: Vec<u32>,
}

impl NewTokens {
    /// The tokens of the range `added`, and those that [`MappedModel::untrained_tokens`] finds.
    pub(super) fn of(
        model: &MappedModel,
        added: Range<usize>,
        tokenizer: &Path,
        companions: Option<&Path>,
    ) -> Result<NewTokens, CommandError> {
        let companions = companions.map(Companions::load).transpose()?.unwrap_or_default();
        let find = |end_token| {
            let mut tokens = model.untrained_tokens(tokenizer, &companions, end_token)?;
            tokens.extend(added.start as u32..added.end as u32);
            Ok::<_, CommandError>(tokens)
        };
        Ok(NewTokens {
            added: find(None)?,
            with_template: find(end_token(&companions, &Tokenizer::load(tokenizer)?))?,
        })
    }

    /// Adds tokens that are trained with any dataset.
    pub(super) fn and(mut self, tokens: impl Iterator<Item = u32>) -> NewTokens {
        for token in tokens {
            self.added.push(token);
            self.with_template.push(token);
        }
        self
    }

    /// Adds the tokens that the dataset needs to what `model` trains.
    pub(super) fn train(&self, model: Model, has_conversations: bool, output: Output) -> Model {
        let tokens = if has_conversations { &self.with_template } else { &self.added };
        let Some(language) = model.language().filter(|_| !tokens.is_empty()) else { return model };
        let shape = TokenRowsShape::new(language, tokens);
        let describe = |range: Range<u32>| match range.len() {
            1 => range.start.to_string(),
            _ => format!("{} to {}", range.start, range.end - 1),
        };
        output.note(&format!(
            "note: the model has not learned some special or added tokens, so their embedding and head rows are \
             trained beside the adapters (token IDs {})",
            shape.tokens().map(describe).collect::<Vec<_>>().join(", ")
        ));
        Model::TokenRows(shape)
    }
}
