//! Generates the model card (`README.md`) of an exported model.

use std::cmp::Reverse;
use std::path::Path;

use driftless_compute::huggingface::Quantization;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Change;
use driftless_protocol::agreed::manifest::Held;
use driftless_protocol::session::credit::Total;

use super::sites::Sites;
use super::{Options, privacy};
use crate::daemon::summary::{Summary, Validation};
use crate::error::CommandError;
use crate::terminal::files;
use driftless_runtime::engine::{map_base, shape_of};
use driftless_runtime::offline::Offline;
use driftless_runtime::offline::verify;
use driftless_runtime::session::left_out::LeftOut;

/// The file name under which model hubs show the card.
pub(super) const CARD: &str = "README.md";

/// The title, the table of facts and any section on differential privacy. `facts` are the table's rows about the model. An exact
/// fit knows its `rows`.
pub(super) fn opening(offline: &Offline, facts: &str, rows: Option<u64>) -> Result<String, CommandError> {
    let (manifest, control) = (&offline.charter.manifest, &offline.state.control);
    // The chain of a large session is long, and has nothing more to say about a shared dataset.
    let sites = if manifest.data.is_private() { Sites::read(offline)? } else { Sites::present(control) };
    let (data, unit) =
        if manifest.data.schema().is_some() { ("table", "rows") } else { ("dataset", "samples") };
    let (origin, sizes) = match manifest.data.held() {
        Held::ByAll { samples_per_epoch, .. } => {
            let peers = match contributors(offline).len() {
                0 | 1 => "one peer".to_owned(),
                peers => format!("{peers} peers"),
            };
            (format!("by {peers} on a shared {data}"), format!("| Training {unit} | {samples_per_epoch} |\n"))
        }
        Held::ByEach { .. } => {
            let rows =
                rows.map(|rows| rows.to_string()).or(sites.rows()).unwrap_or_else(|| "not disclosed".into());
            let masked = if offline.charter.is_masked() { "yes" } else { "no" };
            let sizes = format!(
                "| Sites | {} |\n| Training {unit} of all sites | {rows} |\n| Secure aggregation | {masked} |\n",
                sites.count()
            );
            (format!("on a private {data} at each site"), sizes)
        }
    };
    let parent = manifest.origin.parent().map_or(String::new(), |parent| {
        format!(
            " It continues session `{}`, whose data and privacy this card does not describe.",
            parent.session
        )
    });
    let unfinished =
        if offline.is_unfinished() { " **Training had not finished at this height.**" } else { "" };
    Ok(format!(
        "# {}\n\nTrained with Driftless {origin}: state `{}` at height {} of session `{}`.{unfinished}{parent}\n{}\n| | |\n|---|---|\n{facts}{sizes}{}",
        plain(&manifest.name),
        offline.state.digest(),
        control.height,
        offline.charter.session,
        left_out(offline).map_or(String::new(), |text| format!("\n**Warning:** {}.\n", plain(&text))),
        privacy::section(offline, &sites),
    ))
}

/// A warning that names the sites which were left out.
fn left_out(offline: &Offline) -> Option<String> {
    let credit = verify::credit(&offline.folder, &offline.charter).unwrap_or_default();
    LeftOut::warning(&LeftOut::all(&offline.charter, &offline.state.control, &credit))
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

/// Writes the model card of a language model.
pub(super) fn write(
    staging: &Path,
    offline: &Offline,
    options: &Options,
    merged_into: Option<&str>,
) -> Result<(), CommandError> {
    let path = options.out.join(CARD);
    let credits = if options.credits { credits(offline) } else { String::new() };
    std::fs::write(staging.join(CARD), card(offline, merged_into)? + &credits).map_err(files::failed(&path))
}

fn card(offline: &Offline, merged_into: Option<&str>) -> Result<String, CommandError> {
    let manifest = &offline.charter.manifest;
    let beginning = match manifest.origin.pages() {
        _ if let Some(bits) = base_bits(offline) => {
            let merged =
                merged_into.map_or(String::new(), |weights| format!("; merged into the {weights} weights"));
            &format!("a pretrained model, quantized to {bits} bits and fine-tuned with LoRA{merged}")
        }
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
    let facts = format!(
        "| Certificate | {certificate} |\n| Initialized from | {beginning} |\n| Parameters | {} |\n| Counted tokens | {} |\n\
         | Peak learning rate | {} |\n| Batch size per peer | {} sequences of {} tokens |\n{loss}",
        manifest.model.parameters(),
        control.counted_tokens,
        learning_rates(offline),
        training.batch,
        manifest.model.context(),
    );
    let opening = opening(offline, &facts, None)?;
    let base = crate::creation::original::name(manifest)
        .map_or(String::new(), |name| format!("base_model: {name}\n"));
    Ok(format!("---\nlibrary_name: transformers\npipeline_tag: text-generation\n{base}---\n{opening}"))
}

/// The value of `--base-bits`, if it was given.
pub(super) fn base_bits(offline: &Offline) -> Option<u8> {
    let shape = shape_of(&offline.charter.manifest.model);
    Some(if map_base(offline.base().as_deref(), &shape).ok()??.quantization()? == Quantization::Int8 {
        8
    } else {
        4
    })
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
pub(super) fn plain(text: &str) -> String {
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
