//! The settings of a new session that follow from its other settings.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, DeadlineBounds, Manifest, STRICT_RULES, TABLE_RULES};
use driftless_protocol::method::{Clip, Combine, EncodedMean, Method, MethodName};
use driftless_protocol::model::Model;

use crate::presets::Overrides;
use crate::tuning;

/// The method that was requested, or else the default for this model and these overrides.
pub fn method_for(model: &Model, requested: &Overrides, is_pretrained: bool, is_private: bool) -> MethodName {
    match requested.method {
        Some(name) => name,
        None if is_pretrained => tuning::METHOD,
        // Sites may add differential privacy noise, which does not work with error feedback.
        None if is_private || requested.codec.is_some() || requested.combine.is_some() => MethodName::DEFAULT,
        None if requested.has_outer_step() => MethodName::DEFAULT,
        None => MethodName::best_for(model),
    }
}

/// Tokens that a contribution from private data may claim; its step count already bounds them.
pub const MOST_TOKENS: u64 = 1 << 40;

/// The slot deadlines. FedAvg waits for all connected sites, however slow.
pub fn deadline_for(method: Option<MethodName>, usual: DeadlineBounds) -> DeadlineBounds {
    match method {
        Some(MethodName::FedAvg) => DeadlineBounds { minimum: usual.maximum, ..usual },
        _ => usual,
    }
}

/// The manifest's rules version. Sessions meant only for members need the rules that close them to
/// non-members, and open sessions those that screen contributions.
pub fn rules_for(manifest: &Manifest) -> u32 {
    match manifest.data.is_private() || manifest.is_for_members() {
        // The rules of a table also decide how it is split, so only the code that has split it raises them.
        _ if manifest.averages_unknown_members() && manifest.data.schema().is_none() => STRICT_RULES,
        true => manifest.needed_rules().max(TABLE_RULES),
        false => manifest.needed_rules(),
    }
}

/// Clips updates unless the members are named and therefore trusted, so that one update cannot ruin the
/// model. One-byte methods clip by themselves, and the norm of a masked update is unknown.
pub fn clip_for(committee: &Committee, admission: Admission, method: &Method) -> Option<Clip> {
    let untrusted = !matches!(committee, Committee::Named { .. }) || admission == Admission::Open;
    (untrusted && method.allows_clipping()).then_some(Clip { factor: 2.0 })
}

/// The manifest's aggregation, with fewer pieces if its results are small. Each piece costs messages and a disk write.
pub fn combine_for(manifest: &Manifest) -> Combine {
    const SMALLEST_PIECE: u64 = 32 << 10;
    let Combine::EncodedMean(encoding) = manifest.combine else { return manifest.combine };
    let values = manifest.model.parameters() / u64::from(manifest.method.fragments().max(1));
    let pieces =
        (encoding.codec.encoded_len(values as usize) / SMALLEST_PIECE).min(encoding.pieces.into()).max(1);
    Combine::EncodedMean(EncodedMean { pieces: pieces as u8, ..encoding })
}
