//! The format and the size of a session's masked updates.

use super::Manifest;
use crate::method::masking::FixedPoint;

impl Manifest {
    /// The format of updates under secure aggregation, which has one fragment.
    pub(crate) fn fixed_point(&self) -> FixedPoint {
        let (all, sites) = (self.model.parameters() as usize, self.max_masked_sites());
        if !self.wide_statistics && self.drift_correction.is_none() {
            return FixedPoint { weights: all, gradients: 0, statistics: 0, sites };
        }
        let (weights, statistics) = (self.weights() as usize, self.statistics as usize);
        FixedPoint {
            weights,
            gradients: all.saturating_sub(weights).saturating_sub(statistics),
            statistics,
            sites,
        }
    }

    /// The bytes that masked gradients and statistics add to an update, beyond the codec's length.
    pub fn wide_bytes(&self) -> u64 {
        if self.is_masked() { self.fixed_point().wide_bytes() } else { 0 }
    }
}
