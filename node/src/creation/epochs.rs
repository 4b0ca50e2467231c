//! Decides whether the epochs of a new private session follow the rows of all its sites.

use driftless_protocol::agreed::manifest::Manifest;

use super::request::Request;
use crate::terminal::output::Output;

/// Makes the manifest's end, which is for epochs of `samples`, follow the sites' rows. Prints a note if it cannot.
pub(super) fn pool(manifest: &mut Manifest, samples: u64, request: &Request, output: Output) {
    if !manifest.data.is_private() {
        return;
    }
    let pooled = Manifest { pooled_epochs: true, epoch_samples: Some(samples.max(1)), ..manifest.clone() };
    // A budget is chosen for a known length.
    if pooled.features().pooled_epochs.is_some() && request.privacy.is_none() {
        *manifest = pooled;
    } else {
        output.note(
            "note: the length of an epoch follows from this site's dataset alone, as it does with equal weights, a privacy \
             budget, open admission, spsa and fzoo",
        );
    }
}

pub(super) fn text(epochs: u32) -> String {
    if epochs == 1 { "1 epoch".into() } else { format!("{epochs} epochs") }
}
