//! Turns generated tokens into text as they come.

use driftless_compute::Tokenizer;

fn text_of(tokenizer: Option<&Tokenizer>, tokens: &[u32]) -> String {
    match tokenizer {
        // A token above 255 is not a byte.
        None => {
            let bytes: Vec<u8> = tokens.iter().map(|token| u8::try_from(*token).unwrap_or(b'?')).collect();
            String::from_utf8_lossy(&bytes).into_owned()
        }
        Some(tokenizer) => tokenizer.decode(tokens).unwrap_or_default(),
    }
}

/// Incremental detokenizer that emits only whole characters.
pub(super) struct Pieces<'a> {
    tokenizer: Option<&'a Tokenizer>,
    tokens: Vec<u32>,
    emitted: usize,
    /// Tokens that wait for the rest of a character.
    waiting: usize,
}

impl<'a> Pieces<'a> {
    /// Starts from the prompt's tokens, because some tokenizers strip the space before a text's first word.
    pub(super) fn after(tokenizer: Option<&'a Tokenizer>, prompt: &[u32]) -> Pieces<'a> {
        let tokens = if tokenizer.is_some() { prompt.to_vec() } else { Vec::new() };
        Pieces { emitted: text_of(tokenizer, &tokens).len(), tokenizer, tokens, waiting: 0 }
    }

    pub(super) fn rest(mut self, tokens: &[u32]) -> String {
        self.tokens.extend(tokens);
        text_of(self.tokenizer, &self.tokens).get(self.emitted..).unwrap_or_default().to_owned()
    }

    pub(super) fn push(&mut self, token: u32) -> Option<String> {
        self.tokens.push(token);
        let text = text_of(self.tokenizer, &self.tokens);
        // Wait a few tokens in case the UTF-8 sequence is incomplete.
        self.waiting += 1;
        if text.ends_with('\u{fffd}') && self.waiting < 4 {
            return None;
        }
        self.waiting = 0;
        let piece = text.get(self.emitted..).map(str::to_owned);
        match self.tokenizer {
            // Bytes decode independently of what came before.
            None => self.tokens.clear(),
            // A tokenizer's output depends on earlier tokens, so keep them.
            Some(_) => self.emitted = text.len(),
        }
        piece
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// In SentencePiece a space belongs to the following word, and the leading space of a text is stripped.
    #[test]
    fn what_follows_a_prompt_begins_with_its_space() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("tokenizer.json");
        let space =
            json!({ "type": "Metaspace", "replacement": "▁", "prepend_scheme": "always", "split": true });
        let tokenizer = json!({
            "version": "1.0", "truncation": null, "padding": null, "added_tokens": [], "normalizer": null,
            "pre_tokenizer": space, "post_processor": null, "decoder": space,
            "model": { "type": "WordLevel", "vocab": { "▁To": 0, "▁be": 1, ",": 2 }, "unk_token": "," },
        });
        std::fs::write(&path, tokenizer.to_string()).unwrap();
        let tokenizer = Tokenizer::load(&path).unwrap();
        let prompt = tokenizer.encode("To").unwrap();
        assert_eq!(prompt, [0]);
        let mut pieces = Pieces::after(Some(&tokenizer), &prompt);
        assert_eq!([1, 2].map(|token| pieces.push(token).unwrap()), [" be", ","]);
        assert_eq!(Pieces::after(Some(&tokenizer), &prompt).rest(&[1, 2]), " be,");
        // Bytes come as whole characters.
        let mut pieces = Pieces::after(None, &[0x63]);
        assert_eq!([0xc3, 0xa9].map(|byte| pieces.push(byte)), [None, Some("é".to_owned())]);
    }
}
