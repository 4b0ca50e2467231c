//! Chooses the records of a dataset that are held out, the same ones on every peer.

use driftless_protocol::agreed::manifest::HeldOut;

use crate::datasets::{Example, Split};

/// A validation set of this many conversations, or of this many bytes of text, measures the loss to about 2% or better.
const ENOUGH_PROMPTS: f64 = 1000.0;
const ENOUGH_BYTES: f64 = 4e6;

/// What a dataset has to choose from.
#[derive(Clone, Copy, Default)]
pub(super) struct Amount {
    /// Conversations and completions.
    prompts: u64,
    documents: u64,
    document_bytes: u64,
}

impl Amount {
    pub(super) fn add(&mut self, example: Example<'_>) {
        let Example::Document { text, begins, .. } = example else { return self.prompts += 1 };
        self.documents += u64::from(begins);
        self.document_bytes += text.len() as u64;
    }

    /// The share that is enough for validation, if that is less than a tenth.
    pub(super) fn enough(self) -> Option<HeldOut> {
        let share = (ENOUGH_PROMPTS / self.prompts as f64).min(ENOUGH_BYTES / self.document_bytes as f64);
        (share < 0.1).then_some(HeldOut::Share(share as f32))
    }
}

/// Assigns each example of a dataset to a split, in the order of its files.
pub(super) struct Chooser {
    /// The numbers of the records that are still to be held out, in descending order.
    chosen: Vec<u64>,
    next: u64,
    /// With a share, how many more bytes of documents are trained on. Otherwise documents count as records.
    training_bytes: Option<u64>,
    /// That of the last record, which the further parts of a long document get too.
    split: Split,
}

impl Chooser {
    pub(super) fn new(size: HeldOut, all: Amount) -> Result<Chooser, String> {
        let part = |share: f32, of: u64| (f64::from(share) * of as f64).round() as u64;
        let (records, count, training_bytes) = match size {
            HeldOut::Share(share) => {
                let count = part(share, all.prompts).max(1).min(all.prompts.saturating_sub(1));
                (all.prompts, count, Some(all.document_bytes - part(share, all.document_bytes)))
            }
            HeldOut::Records(count) => (all.prompts + all.documents, count.into(), None),
        };
        if count > 0 && count >= records {
            return Err(format!(
                "{count} records are to be held out, but the dataset has only {records}, and a text file counts as one; the \
                 session needs a smaller --validation, such as 5%"
            ));
        }
        // One record of each of `count` equal stretches. A fixed place would always hit the same topic of a file that cycles.
        let start = |stretch: u64| (u128::from(stretch) * u128::from(records) / u128::from(count)) as u64;
        let choose = |stretch: u64| {
            let hash = blake3::hash(&stretch.to_le_bytes());
            start(stretch)
                + u64::from_le_bytes(hash.as_bytes().as_chunks().0[0]) % (start(stretch + 1) - start(stretch))
        };
        Ok(Chooser {
            chosen: (0..count).rev().map(choose).collect(),
            next: 0,
            training_bytes,
            split: Split::Training,
        })
    }

    /// The next example with its split, and the rest of a document in which the validation set begins.
    pub(super) fn assign<'a>(&mut self, example: Example<'a>) -> ((Example<'a>, Split), Option<Example<'a>>) {
        if let (Example::Document { text, begins, ends }, Some(left)) = (example, &mut self.training_bytes) {
            let cut = text.floor_char_boundary(usize::try_from(*left).unwrap_or(usize::MAX));
            *left = left.saturating_sub(text.len() as u64);
            let cut = text[..cut].rfind('\n').filter(|_| cut < text.len()).map_or(cut, |line| line + 1);
            return match text.split_at(cut) {
                (_, "") => ((example, Split::Training), None),
                ("", _) => ((example, Split::Validation), None),
                (first, rest) => (
                    (Example::Document { text: first, begins, ends: false }, Split::Training),
                    Some(Example::Document { text: rest, begins: false, ends }),
                ),
            };
        }
        if !matches!(example, Example::Document { begins: false, .. }) {
            let is_chosen = self.chosen.pop_if(|record| *record == self.next).is_some();
            (self.split, self.next) =
                (if is_chosen { Split::Validation } else { Split::Training }, self.next + 1);
        }
        ((example, self.split), None)
    }
}
