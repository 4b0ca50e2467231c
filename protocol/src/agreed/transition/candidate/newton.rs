//! The outer step of an exact fit.

use super::{CandidateJob, masked_sum};
use crate::agreed::plan::Aggregation;
use crate::method::codec::Codec;
use crate::method::{Contribution, MethodError, Newton};

impl CandidateJob {
    /// Adds up the sites' updates, and takes a step of Newton's method.
    pub(super) fn newton_step(
        &self,
        aggregation: &Aggregation,
        contributions: &[Contribution],
        arrays: &mut [Vec<f32>],
    ) -> Result<(), (usize, MethodError)> {
        let shape =
            self.charter.manifest.model.regression().expect("a valid manifest has a regression model");
        let mut total = vec![0.0; arrays[0].len()];
        if self.charter.is_masked() {
            total = masked_sum(aggregation, contributions, &self.charter, 1)?;
        } else {
            for (index, contribution) in contributions.iter().enumerate() {
                Codec::F32
                    .decode_add(&contribution.bytes, 1.0, &mut total)
                    .map_err(|error| (index, error.into()))?;
            }
        }
        Newton::step(
            shape,
            arrays,
            &total,
            &Vec::from_iter(aggregation.parts.iter().map(|part| part.member)),
        );
        Ok(())
    }
}
