//! Generates the model card (`README.md`) of an exported model.

use std::cmp::Reverse;
use std::path::Path;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use driftless_protocol::session::credit::Total;

use crate::daemon::summary::{Summary, Validation};
use crate::error::CommandError;
use crate::files;
use crate::offline::Offline;
use crate::privacy::Ledger;
use crate::session::left_out::LeftOut;
use crate::terminal::report::noise_parts;
use crate::verify;

/// The file name under which model hubs show the card.
pub(super) const CARD: &str = "README.md";
/// A model card without this line was written by hand and is not overwritten.
const MARK: &str = "<!-- `driftless export` writes this file anew as long as this line is in it. -->";

/// The title and first paragraph; `data` describes the dataset.
pub(super) fn opening(offline: &Offline, data: &str) -> String {
    let control = &offline.state.control;
    format!(
        "# {}\n\nTrained with Driftless by {} on {data}: {} \
         tokens, state `{}` at height {} of session `{}`.\n{}{}",
        plain(&offline.charter.manifest.name),
        match contributors(offline).len().max(1) {
            1 => "one peer".to_owned(),
            peers => format!("{peers} peers"),
        },
        control.counted_tokens,
        offline.state.digest(),
        control.height,
        offline.charter.session,
        noise(offline),
        left_out(offline).map_or(String::new(), |text| format!("\n**Warning:** {}.\n", plain(&text))),
    )
}

/// A warning that names the sites which were left out.
fn left_out(offline: &Offline) -> Option<String> {
    let credit = verify::credit(&offline.folder, &offline.charter).unwrap_or_default();
    LeftOut::warning(&LeftOut::all(&offline.charter, &offline.state.control, &credit))
}

/// A paragraph on the differential privacy that members have declared, and that this site has used.
fn noise(offline: &Offline) -> String {
    let control = &offline.state.control;
    let declared =
        control.members.iter().filter_map(|member| control.declaration(&member.key)?.noise).map(noise_parts);
    let declared: Vec<String> = declared.map(|(unit, epsilon)| format!("{epsilon} per {unit}")).collect();
    let who = match declared.len() {
        0 if matches!(Ledger::open(&offline.folder), Ok(None)) => return String::new(),
        0 => "the exporting site".into(),
        sites => format!(
            "{sites} of its {} present members (epsilon {})",
            control.members.len(),
            declared.join(", ")
        ),
    };
    format!(
        "\nIt was trained with noise for differential privacy by {who}. That weakens its predictions and can shift them, so check \
         them on your own data. A site that added no noise has no such protection.\n"
    )
}

/// Everybody with counted tokens, also in a parent session, those with the most tokens first.
fn contributors(offline: &Offline) -> Vec<(PeerKey, Total)> {
    // The state was loaded from the same chain, so that can be read.
    let credit = verify::credit(&offline.folder, &offline.charter).unwrap_or_default();
    let mut totals: Vec<_> = credit.totals.into_iter().filter(|(_, total)| total.tokens > 0).collect();
    totals.sort_by_key(|(_, total)| Reverse(total.tokens));
    totals
}

/// The section of `--credits`.
pub(super) fn credits(offline: &Offline) -> String {
    let row = |(key, total): &(PeerKey, Total)| {
        format!("| {} | `{key}` | {} |\n", plain(total.name().unwrap_or_default()), total.tokens)
    };
    let rows: String = contributors(offline).iter().map(row).collect();
    format!("\n## Contributors\n\n| Name | Key | Tokens |\n|---|---|---|\n{rows}")
}

/// Writes the model card of a language model, unless a hand-written one exists.
pub(super) fn write(
    out: &Path,
    staging: &Path,
    offline: &Offline,
    has_credits: bool,
) -> Result<(), CommandError> {
    let path = out.join(CARD);
    if path.exists() && !std::fs::read_to_string(&path).is_ok_and(|text| text.contains(MARK)) {
        return Ok(());
    }
    let credits = if has_credits { credits(offline) } else { String::new() };
    std::fs::write(staging.join(CARD), card(offline)? + &credits).map_err(files::failed(&path))
}

fn card(offline: &Offline) -> Result<String, CommandError> {
    let manifest = &offline.charter.manifest;
    let data = match manifest.data.is_private() {
        true => "a private dataset at each site",
        false => "a shared dataset",
    };
    let beginning = match manifest.origin.pages() {
        _ if manifest.origin.base().is_some() => "a pretrained model, fine-tuned with LoRA",
        [] => "random parameters",
        _ if manifest.origin.parent().is_some() => "the state of another session",
        _ => "a pretrained model",
    };
    let certificate = match offline.certified()? {
        None => "none, since no block has been certified yet".to_owned(),
        Some(certified) => {
            let (signed, block) = (certified.certificate.precommits.len(), certified.block.hash());
            format!("block `{block}`, signed by {signed} of {} voters", offline.state.control.seats.len())
        }
    };
    // A loss on a site's own data does not leave it.
    let (control, measured) = (
        &offline.state.control,
        Summary::read(&offline.folder).result.filter(|_| !manifest.data.is_private()),
    );
    let measured =
        measured.filter(|result| result.height <= control.height && !result.is_undone_by(control.changes()));
    let loss = measured.map_or(String::new(), |Validation { height, loss, .. }| {
        format!("| Validation loss | {loss:.4} nats per token, at height {height} |\n")
    });
    let training = &manifest.training;
    Ok(format!(
        "---\nlibrary_name: transformers\npipeline_tag: text-generation\n---\n{MARK}\n{}\n| | \
         |\n|---|---|\n| Certificate | {certificate} |\n| Initialized from | {beginning} |\n| Parameters | \
         {} |\n| Peak learning rate | {} |\n| Batch size per peer | {} sequences of {} tokens |\n{loss}",
        opening(offline, data),
        manifest.model.parameters(),
        learning_rates(offline),
        training.batch,
        manifest.model.context(),
    ))
}

/// The manifest's peak learning rate, and the owner's changes of it.
fn learning_rates(offline: &Offline) -> String {
    let first = offline.charter.manifest.training.learning_rate;
    let later = offline.state.control.changes().iter().filter_map(|(height, change)| match change {
        Change::LearningRate(rate) => {
            Some(format!("; {} after height {height}", first * (*rate as f32 / Change::WHOLE_RATE as f32)))
        }
        _ => None,
    });
    std::iter::once(first.to_string()).chain(later).collect()
}

/// Escapes text for Markdown.
fn plain(text: &str) -> String {
    let escaped = |sign: char| sign.is_ascii_punctuation().then_some('\\').into_iter().chain([sign]);
    text.chars().flat_map(escaped).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_is_no_markup() {
        assert_eq!(super::plain("<b>our* ward</b>"), r"\<b\>our\* ward\<\/b\>");
    }
}
