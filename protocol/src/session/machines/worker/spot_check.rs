//! Scores another member's update by its effect on the loss.
//!
//! To first order, the update lowers the loss on a batch by the dot product of its values and the gradient. The score is
//! that product in units of its standard deviation under random signs, so it does not depend on the learning rate.

use super::engine::{Engine, EngineFailure, Samples};
use super::{WorkDone, Worker};
use crate::agreed::state::Array;
use crate::method::aggregate::SHORTEST;
use crate::method::norm::decoded_norm;

impl<E: Engine> Worker<E> {
    /// Scores an update at the fragment's outer parameters. Theta is left as it was.
    pub(super) fn spot_check(
        &mut self,
        fragment: usize,
        outer: &Array,
        update: &[u8],
        samples: &Samples,
    ) -> Result<WorkDone, EngineFailure> {
        let codec = self.codec()?;
        if decoded_norm(codec, update, outer.len())? <= SHORTEST {
            return Ok(WorkDone::SpotChecked(f32::NAN));
        }
        let (theta, mut gradient) = (self.read(fragment)?, vec![0.0; self.lengths().sum()]);
        self.write(fragment, &outer.to_vec())?;
        let computed = self.engine.gradient(samples, &mut gradient);
        self.write(fragment, &theta)?;
        computed?;
        let gradient: Vec<f32> =
            self.ranges[fragment].iter().flat_map(|range| &gradient[range.clone()]).copied().collect();
        let (mut sum, mut squares) = (0.0, f64::MIN_POSITIVE);
        codec.for_each_value(update, gradient.len(), |at, value| {
            let term = f64::from(gradient[at]) * f64::from(value);
            (sum, squares) = (sum + term, squares + term * term);
        });
        Ok(WorkDone::SpotChecked((sum / squares.sqrt()) as f32))
    }
}
