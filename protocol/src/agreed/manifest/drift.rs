//! Where the sites' mean gradient lies among an external model's values, with the extension `drift_correction`.
//!
//! The trained values come first, then zeros up to a whole block of the codec, then one gradient for each trained value, and last
//! the running statistics. A block has one scale, so it must not hold both weights and gradients.

use std::ops::Range;

use super::check::need;
use super::{Manifest, ManifestError};
use crate::method::codec::{BLOCK, Codec};
use crate::method::{Combine, Method};

impl Manifest {
    /// The places of the gradients, if the session has them.
    pub fn gradients(&self) -> Option<Range<usize>> {
        let trained = self.drift_correction?.min(self.model.parameters()) as usize;
        let start = trained.next_multiple_of(BLOCK);
        Some(start..start + trained)
    }

    /// The places of the padding, the gradients and any values about those, which are no part of the model. It is empty without them.
    pub fn added_values(&self) -> Range<usize> {
        // Voters cannot measure masked gradients, so each site adds its gradient's length, and whether it has bounded that.
        let lengths = if self.bounded_gradients && self.is_masked() { 2 } else { 0 };
        self.gradients().map_or(0..0, |gradients| gradients.len()..gradients.end + lengths)
    }

    /// The number of values before any gradients and statistics.
    pub(crate) fn weights(&self) -> u64 {
        let trained = self.model.parameters().saturating_sub(self.statistics);
        self.gradients().map_or(trained, |gradients| gradients.start as u64)
    }

    /// The number of the model's own values.
    pub fn own_parameters(&self) -> u64 {
        self.model.parameters().saturating_sub(self.added_values().len() as u64)
    }

    /// Whether this is a private script session in which every site starts each round from the plain mean.
    fn has_fedavgs_merge(&self) -> bool {
        let Method::StreamingDiLoCo(method) = &self.method else { return false };
        self.model.is_external()
            && self.data.site_settings().is_some()
            && self.combine == Combine::Mean
            && (method.tau, method.alpha, method.eta, method.mu, method.feedback) == (0, 0.0, 1.0, 0.0, None)
    }

    /// Whether the method and the codec suit the extension `drift_correction`.
    pub fn may_correct_drift(&self) -> bool {
        let codec = self.method.codec();
        self.has_fedavgs_merge()
            && matches!(codec, Some(Codec::F32 | Codec::E3M0 | Codec::Uniform { .. } | Codec::Masked))
    }

    pub(super) fn check_drift_correction(&self) -> Result<(), ManifestError> {
        let Some(gradients) = self.gradients() else {
            let allowed = "omitted without extensions.drift_correction";
            return need(!self.bounded_gradients, "extensions.bounded_gradients", "set", allowed);
        };
        let name = "extensions.drift_correction";
        let is_whole = self.method.fragments() == 1 + u16::from(self.statistics_fragment().is_some());
        let is_plain = !self.outer_gain && !self.full_work;
        let allowed =
            "omitted, unless a private script has FedAvg's merge, one trained fragment and a dense codec";
        need(self.may_correct_drift() && is_whole && is_plain, name, "set", allowed)?;
        let values = (self.added_values().end as u64).saturating_add(self.statistics);
        let fits = !gradients.is_empty() && values == self.model.parameters();
        need(fits, name, gradients.len(), "the number of the model's trained values")
    }
}
