//! The default for scripts whose sites have their own data: FedAvg's merge, a correction of each site's drift, and rounds as short
//! as the links allow.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, Method};
use driftless_protocol::model::Model;
use driftless_protocol::planner::{Circumstances, Limits, Misfit, misfits, plan};

use crate::settings::Requested;

/// The correction takes two more copies of the trained values on a script's device, and doubles the node's. Larger models go without.
pub const MOST_CORRECTED: u64 = 1 << 26;
/// The updates of a model with at most this many trained values wait for round trips, not for bandwidth, and are sent exactly.
const MOST_EXACT: u64 = 1 << 12;
/// Rounds of fewer steps gain nothing, ...
const LEAST_STEPS: u32 = 5;
/// ... and the gradient of fewer samples would reveal more about each.
const LEAST_SAMPLES: u32 = 256;
/// Rounds are not shortened beyond this number, since each takes round trips and disk writes however fast the script is.
const MOST_ROUNDS: f64 = 500.0;
/// Exchanges may add this share to the time of the steps, or this many seconds if that is more.
const WAITING: (f64, f64) = (0.5, 300.0);
/// Masks are the default if that leaves time for this many rounds, which is what a short session has anyway.
const ROUNDS_FOR_MASKS: f64 = 20.0;
/// The learning rate grows to at most this multiple of the script's, over this share of the session.
const MAX_RETUNING: f32 = 2.0;
const WARMUP: f32 = 0.1;
/// In rounds of this many steps, a higher rate lets sites drift further than the correction can follow (`python/benchmarks/skew`).
const LONG_ROUND: f32 = 25.0;

/// Gives the `outline` of a script's session this default, as far as the request leaves that open. With `corrects_drift`, its model
/// grows by [`Manifest::added_values`], so this precedes the genesis state.
pub fn set_method(outline: &mut Manifest, requested: &Requested, corrects_drift: bool) {
    if !applies(outline, requested) {
        return;
    }
    let trained = outline.model.parameters() - outline.statistics;
    let fragments = 1 + u16::from(outline.statistics_fragment().is_some());
    let Method::StreamingDiLoCo(method) = &mut outline.method else { return };
    (method.tau, method.alpha) = (0, 0.0);
    if trained <= MOST_EXACT && requested.overrides.codec.is_none() {
        method.codec = Codec::F32;
    }
    if corrects_drift && !requested.adds_noise && trained <= MOST_CORRECTED && outline.may_correct_drift() {
        outline.method.set_fragments(fragments);
        (outline.drift_correction, outline.bounded_gradients) = (Some(trained), true);
        let added = outline.added_values().len() as u64;
        if let Model::External(shape) = &mut outline.model {
            shape.parameters += added;
        }
    }
}

fn applies(draft: &Manifest, requested: &Requested) -> bool {
    let takes_mean = matches!(&draft.method, Method::StreamingDiLoCo(one) if (one.eta, one.mu) == (1.0, 0.0));
    // Secure aggregation names FedAvg.
    let is_open = requested.overrides.method.is_none() || draft.method.codec() == Some(Codec::Masked);
    let is_of_sites = draft.model.is_external() && draft.data.site_settings().is_some();
    is_of_sites
        && is_open
        && takes_mean
        && draft.combine == Combine::Mean
        && !requested.has_older_rules
        && !requested.has_pacing
}

/// Shortens the period as far as the links allow. Under a privacy budget it stays, since every update costs some of that.
pub(crate) fn shorten_rounds(draft: &mut Manifest, requested: &Requested) {
    let is_open = applies(draft, requested) && requested.has_open_period() && !requested.adds_noise;
    let Some(samples) = requested.overrides.budget_tokens.or(draft.stop_at).filter(|_| is_open) else {
        return;
    };
    let (steps, batch) = (samples as f64 / f64::from(draft.training.batch), draft.training.batch);
    let affordable = (steps / affordable_rounds(draft, requested, steps).min(MOST_ROUNDS)).ceil() as u32;
    let least = LEAST_STEPS.max(LEAST_SAMPLES.div_ceil(batch)).max(draft.method.fragments().into());
    draft.method.set_period(affordable.max(least).min(draft.method.period()));
}

/// Raises the learning rate with the root of the number of sites, as far as the period allows. Their mean has the noise of one batch of
/// all their samples, and they take fewer steps than one script would on those (Malladi et al. 2022).
pub(crate) fn scale_rates(draft: &mut Manifest, requested: &Requested) {
    let most = (LONG_ROUND / draft.method.period() as f32).sqrt().min(MAX_RETUNING);
    if applies(draft, requested) && draft.drift_correction.is_some() && most > 1.0 {
        (draft.tuned_for, draft.crowd_warmup, draft.max_retuning) = (Some(1), Some(WARMUP), Some(most));
    }
}

/// Whether the links allow enough rounds for a `masked` session, whose updates are many times as long as compressed ones.
#[must_use]
pub fn allows_masks(masked: &Manifest, requested: &Requested) -> bool {
    let steps = masked.training.budget_tokens as f64 / f64::from(masked.training.batch);
    affordable_rounds(masked, requested, steps) >= ROUNDS_FOR_MASKS
}

/// The rounds whose exchanges a session of this many `steps` can wait for.
fn affordable_rounds(draft: &Manifest, requested: &Requested, steps: f64) -> f64 {
    let around = expected_sites(draft, requested);
    let trained_fragments = draft.method.fragments() - u16::from(draft.statistics_fragment().is_some());
    let exchange = plan(draft, &around).pace.exchange * f64::from(trained_fragments);
    (WAITING.0 * steps / around.steps_per_second).max(WAITING.1) / exchange
}

fn expected_sites(draft: &Manifest, requested: &Requested) -> Circumstances {
    let mut peers = requested.peers;
    peers.count = peers.count.or(Some(peers.count().max(draft.required_members().into())));
    peers.circumstances(draft)
}

/// Gives the rounds of a large model the time that they take. The minimum bandwidth rises first, to at most a quarter of the expected
/// one, since a longer deadline also means a longer wait for a site that hangs.
pub(crate) fn fit_deadline(draft: &mut Manifest, requested: &Requested) {
    if !draft.model.is_external() || draft.data.site_settings().is_none() {
        return;
    }
    let around = expected_sites(draft, requested);
    for misfit in misfits(draft, &around, Limits { memory: None, disk: None }, &plan(draft, &around)) {
        if let Misfit::Slot { bytes, longest, .. } = misfit {
            let lines = [around.lines.contributor, around.lines.voter];
            let rates =
                lines.into_iter().flat_map(|line| [line.up, line.down]).filter_map(|rate| rate.limit());
            let needed = rates.map(|rate| rate / 4).fold(bytes.div_ceil(longest.max(1)), u64::min);
            draft.slowest_link = draft.slowest_link.max(needed);
            let seconds = bytes.div_ceil(draft.slowest_link);
            draft.deadline.maximum = draft.deadline.maximum.max(Span::millis(1000 * seconds));
        }
    }
}
