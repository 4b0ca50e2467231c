//! How much of a language model's dataset is its validation set.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::ManifestError;
use super::check::need;

/// The size of the validation set that is taken from a dataset without one of its own.
#[derive(Clone, Copy, PartialEq, Debug, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HeldOut {
    /// This share of the conversations and completions, from all over the dataset, and of the documents' text, from its end.
    Share(f32),
    /// This many records from all over the dataset, which may be none.
    Records(u32),
}

impl HeldOut {
    /// The default for conversations and completions.
    pub const TENTH: HeldOut = HeldOut::Share(0.1);

    pub(super) fn check(self) -> Result<(), ManifestError> {
        let HeldOut::Share(share) = self else { return Ok(()) };
        need(share > 0.0 && share < 1.0, "extensions.validation.share", share, "above 0 and below 1")
    }
}
