//! The last step of every new manifest: its extensions follow from its other settings.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Extensions, Manifest};
use driftless_protocol::method::codec::Codec;

use crate::crowd::takes_mean;

/// Removes the extensions that cannot apply with the manifest's rules, method, aggregation and committee, and sets
/// `wide_statistics` and `keeps_steps` where they apply.
pub fn derive_extensions(manifest: &mut Manifest) {
    let (features, mut extensions) = (manifest.features(), manifest.extensions());
    let is_elected = matches!(manifest.committee, Committee::Elected { .. });
    if !features.extensions {
        (extensions.max_site_weight, extensions.epoch_samples) = (None, None);
        extensions.copied_files = None;
    }
    extensions.seats.take_if(|_| !features.extensions || !is_elected);
    extensions.full_work = features.extensions && features.full_work;
    extensions.timed_rounds = features.timed_rounds.filter(|_| extensions.full_work);
    extensions.planned_link = features.planned_link.filter(|_| features.extensions);
    extensions.wide_statistics = extensions.statistics > 0 && manifest.method.codec() == Some(Codec::Masked);
    extensions.flexible_steps = features.extensions && features.flexible_steps;
    extensions.outer_gain &= takes_mean(manifest);
    extensions.forwarding &= manifest.combine.encoding().is_some();
    extensions.fast_voters &= features.extensions && manifest.may_have_fast_voters();
    extensions.fast_rounds.take_if(|_| !extensions.fast_voters);
    manifest.set_extensions(extensions);
    manifest.keep_steps();
}

pub(crate) fn extend(manifest: &mut Manifest, change: impl FnOnce(&mut Extensions)) {
    let mut extensions = manifest.extensions();
    change(&mut extensions);
    manifest.set_extensions(extensions);
}
