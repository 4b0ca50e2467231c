//! FedAdam's outer step, with its learning rate schedule.

use super::{CandidateJob, masked_mean};
use crate::agreed::manifest::{Training, Weight};
use crate::agreed::plan::Aggregation;
use crate::method::fed_adam::Step;
use crate::method::{Contribution, FedAdam, MethodError, aggregate};
use crate::model::Model;

impl CandidateJob {
    /// Moves the arrays by the sites' gradients. The learning rate warms up, and falls linearly.
    pub(super) fn adam_step(
        &self,
        method: &FedAdam,
        aggregation: &Aggregation,
        contributions: &[Contribution],
        arrays: &mut [Vec<f32>],
    ) -> Result<(), (usize, MethodError)> {
        let (charter, control) = (&self.charter, &self.state.control);
        let Model::Ensemble(shape) = charter.manifest.model else {
            panic!("a valid manifest has an ensemble")
        };
        let gradient = if charter.is_masked() {
            masked_mean(aggregation, contributions, charter)?
        } else {
            let mut mean = vec![0.0; arrays[0].len()];
            aggregate::aggregate(
                self.threads,
                charter.manifest.aggregation(method.codec),
                contributions,
                &mut mean,
            )?;
            mean
        };
        let Training { learning_rate, warmup, final_share, batch, .. } = charter.manifest.training;
        let share = |tokens: u64| tokens as f32 / charter.schedule_tokens(control) as f32;
        let left = (1.0 - share(control.scheduled_tokens())).max(0.0);
        let warmed = (share(control.scheduled_tokens() + u64::from(batch)) / warmup).min(1.0);
        let rows = match charter.features.site_weight {
            Some(Weight::Rows { .. }) => aggregation.parts.iter().map(|part| part.weight).sum(),
            _ => method.rows,
        };
        let rate = learning_rate * control.rate_factor() * warmed * left.max(final_share);
        method.step(shape, arrays, gradient, Step { number: aggregation.slot.ordinal + 1, rate, left, rows });
        Ok(())
    }
}
