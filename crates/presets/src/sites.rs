//! The default for scripts whose sites have their own data: FedAvg's merge, a correction of each site's drift, and rounds as short
//! as the links allow.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, Method};
use driftless_protocol::model::Model;
use driftless_protocol::planner::plan;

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
    let mut peers = requested.peers;
    peers.count = peers.count.or(Some(peers.count().max(draft.required_members().into())));
    let (around, batch) = (peers.circumstances(draft), draft.training.batch);
    let (steps, fragments) = (samples as f64 / f64::from(batch), draft.method.fragments());
    let trained_fragments = fragments - u16::from(draft.statistics_fragment().is_some());
    let exchange = plan(draft, &around).pace.exchange * f64::from(trained_fragments);
    let waiting = (WAITING.0 * steps / around.steps_per_second).max(WAITING.1);
    let affordable = (steps / (waiting / exchange).min(MOST_ROUNDS)).ceil() as u32;
    let least = LEAST_STEPS.max(LEAST_SAMPLES.div_ceil(batch)).max(fragments.into());
    draft.method.set_period(affordable.max(least).min(draft.method.period()));
}
