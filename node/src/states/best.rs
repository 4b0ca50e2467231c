//! Decides which of a folder's states is the best, at the moment when the user asks for it.
//!
//! The figures that the node has recorded decide for tables, where they cover all sites, and for scripts, whose models only they can
//! run. Any other model is measured now, and so is a table whose figures are out of date.

use std::collections::BTreeSet;

use driftless_compute::{EngineError, evaluate};
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::state::State;

use crate::error::CommandError;
use crate::inference::evaluator;
use crate::terminal::output::Output;
use driftless_runtime::engine::data::data_in;
use driftless_runtime::offline::Offline;
use driftless_runtime::store::states;
use driftless_runtime::store::validation::{Criterion, LATEST, Metrics, RECORD, Reports, height_of};

/// The tokens on which a state is measured, times its parameters. That takes a few seconds.
const WORK: u64 = 50_000_000_000;
const MIN_TOKENS: u64 = 4096;
const MAX_TOKENS: u64 = 65_536;
const MIN_SAMPLES: u64 = 4;

/// Prints how the states compare. Returns the height of the best, or why that is unknown. A rollback discards work,
/// so it needs more certainty.
pub(super) fn best_height(offline: &Offline, is_rollback: bool, output: Output) -> Result<Height, String> {
    let recorded = states::best(&offline.folder).map(|best| best.height);
    let kept: BTreeSet<Height> = states::older(&offline.folder).into_iter().chain(recorded).collect();
    let is_script = offline.charter.manifest.model.is_external();
    if kept.is_empty() || is_script && recorded.is_none() {
        return Err(
            "this folder has no best state. The owner and the voters keep one once they have measured a loss"
                .into(),
        );
    }
    let recorded = recorded.filter(|_| is_script || offline.charter.features.validation);
    let found = match recorded.map(|best| (best, unmeasured(offline, best, &kept))) {
        Some((_, None)) => compare_recorded(offline, is_rollback, output),
        Some((best, Some(height))) if is_script => Err(format!(
            "only a script can measure this model, and this peer has no figures from around height {height}. The best that \
             it knows of is height {best}"
        )),
        _ => measure_all(offline, &kept, output).map_err(|error| error.to_string()),
    };
    found.map_err(|reason| format!("cannot tell which state is best: {reason}. Give a height instead"))
}

/// The newest of the `kept` states and the head that the recorded figures say nothing about.
fn unmeasured(offline: &Offline, best: Height, kept: &BTreeSet<Height>) -> Option<Height> {
    let mut measured = RECORD.read(&offline.folder).heights;
    if measured.is_empty() {
        // Earlier releases recorded only the latest figures.
        measured.push(
            LATEST.read(&offline.folder).values().map(|metrics| metrics.height).fold(best, Height::max),
        );
    }
    let mut heights = kept.iter().copied().chain([offline.state.control.height]);
    heights.rfind(|height| *height > best.max(measured[0]) && is_far_from(&measured, *height))
}

/// Prints the recorded figures, and returns the best height by them. Its state need not have been kept.
fn compare_recorded(offline: &Offline, is_rollback: bool, output: Output) -> Result<Height, String> {
    let (record, criterion) = (RECORD.read(&offline.folder), Criterion::of(&offline.charter.manifest));
    let mut best =
        std::cmp::max_by_key(states::best_reports(&offline.folder), record.best.clone(), height_of);
    let mut displaced = states::displaced(&offline.folder).unwrap_or_default();
    // It has given way while a site was absent, and nothing has beaten it since.
    if displaced.keys().eq(best.keys())
        && height_of(&displaced) >= record.last_arrival()
        && criterion.is_better(&displaced, &best)
    {
        best = std::mem::take(&mut displaced);
    }
    output.note(match LATEST.read(&offline.folder).is_empty() {
        true => "note: no script has validated this model, so its states are compared by this peer's training loss, on different batches:",
        false => "note: the best and the latest validation that this peer has recorded:",
    });
    let show = |reports: &Reports, label: &str| {
        let (Some(mean), sites) = (Metrics::mean(reports.values()), reports.len()) else { return };
        let basis = if sites > 1 { format!(", at {sites} sites") } else { String::new() };
        output.note(&format!(
            "  height {}: loss {:.4}{}{basis} ({label})",
            mean.height,
            mean.loss,
            mean.scores(sites)
        ));
    };
    show(&displaced, "an earlier best");
    show(&best, "best");
    show(&record.latest, "latest");
    if criterion.is_far_worse(&best, &displaced) {
        let doubt = "the best state is far worse than an earlier one, at the sites that measured both";
        if is_rollback {
            return Err(doubt.into());
        }
        output.note(&format!("warning: {doubt}. --height gives that one"));
    }
    let (height, head) = (height_of(&best).unwrap_or(0), offline.state.control.height);
    if height < head && height_of(&record.latest) == Some(height) {
        if is_rollback && offline.charter.features.validation {
            return measure_all(offline, &[height].into(), output).map_err(|error| error.to_string());
        }
        output.note(&format!("  height {head}: not measured yet, and may be better"));
    }
    Ok(height)
}

/// Measures the `kept` states and the head on the same validation samples, and returns the height with the lowest loss.
fn measure_all(offline: &Offline, kept: &BTreeSet<Height>, output: Output) -> Result<Height, CommandError> {
    let (manifest, head) = (&offline.charter.manifest, offline.state.control.height);
    let data = data_in(&offline.folder, &offline.charter, &offline.texts()?, offline.tokenizer().as_deref())?;
    crate::inference::require_validation_set(&data, "choose a state by its height")?;
    // The parameters of adapters do not include their base model.
    let tokens = if offline.base().is_some() { 0 } else { WORK / manifest.model.parameters().max(1) };
    let samples = tokens.clamp(MIN_TOKENS, MAX_TOKENS) / offline.charter.tokens_per_sample();
    let samples = samples.max(MIN_SAMPLES).min(data.validation_samples());
    let whose = if manifest.data.is_private() { " of this site alone" } else { "" };
    output.note(&format!(
        "note: comparing the kept states and the latest on {samples} validation samples{whose}:"
    ));
    let loss_of = |state: &State| -> Result<f64, CommandError> {
        let engine = evaluator(offline, state, None, manifest.training.batch as usize)?;
        match evaluate(&mut engine.into(), &data, Some(samples)) {
            Err(EngineError::NonFinite(_)) => Ok(f64::INFINITY),
            found => Ok(found?.loss),
        }
    };
    let mut losses = Vec::new();
    for &height in kept.range(..head) {
        // A running node may have deleted it meanwhile.
        match states::read(&offline.folder, &offline.charter, height) {
            Ok(Some(kept)) => losses.push((height, loss_of(&kept.state)?)),
            Ok(None) => {}
            Err(error) => output.note(&format!("warning: the state of height {height} is left out: {error}")),
        }
    }
    losses.push((head, loss_of(&offline.state)?));
    let lowest = losses.iter().min_by(|one, other| one.1.total_cmp(&other.1));
    let best = lowest.map_or(head, |(height, _)| *height);
    for (height, loss) in losses {
        output.note(&format!(
            "  height {height}: loss {loss:.4}{}",
            if height == best { " (best)" } else { "" }
        ));
    }
    Ok(best)
}

/// Whether a height is much further from all the ascending `measured` ones than those usually are from each other.
fn is_far_from(measured: &[Height], height: Height) -> bool {
    let before = std::iter::once(&0).chain(measured);
    let mut gaps: Vec<u64> = before.zip(measured).map(|(one, next)| one.abs_diff(*next)).collect();
    gaps.sort_unstable();
    let usual = gaps[(gaps.len() - 1) / 2];
    measured.iter().all(|at| at.abs_diff(height) > usual.saturating_mul(3).max(height / 5).max(16))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_out_of_date_after_three_missed_validations() {
        assert_eq!([290, 310].map(|height| is_far_from(&[50, 100, 150], height)), [false, true]);
        // This peer has paused early, and has resumed at the end.
        assert_eq!([10, 50, 105].map(|height| is_far_from(&[1, 100], height)), [false, true, false]);
    }
}
