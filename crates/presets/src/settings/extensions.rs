//! The last step of every new manifest: its extensions follow from its other settings.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::codec::Codec;

use crate::planning::takes_mean;

/// Removes the extensions that cannot apply with the manifest's rules, method, aggregation and committee, and sets
/// `wide_statistics` and `keeps_steps` where they apply.
pub fn derive_extensions(manifest: &mut Manifest) {
    let features = manifest.features();
    let is_elected = matches!(manifest.committee, Committee::Elected { .. });
    if !features.extensions {
        (manifest.max_site_weight, manifest.epoch_samples) = (None, None);
        manifest.copied_files = None;
    }
    manifest.seats.take_if(|_| !features.extensions || !is_elected);
    manifest.full_work = features.extensions && features.full_work;
    manifest.timed_rounds = features.timed_rounds.filter(|_| manifest.full_work);
    manifest.planned_link = features.planned_link.filter(|_| features.extensions);
    manifest.wide_statistics = manifest.statistics > 0 && manifest.method.codec() == Some(Codec::Masked);
    manifest.flexible_steps = features.extensions && features.flexible_steps;
    manifest.keeps_minimum &= features.extensions && manifest.data.is_private();
    manifest.whole_rosters &= features.extensions && manifest.method.codec() == Some(Codec::Masked);
    manifest.outer_gain &= takes_mean(manifest);
    manifest.forwarding &= manifest.combine.encoding().is_some();
    manifest.fast_voters &= features.extensions && manifest.may_have_fast_voters();
    manifest.fast_rounds.take_if(|_| !manifest.fast_voters);
    manifest.keep_steps();
}
