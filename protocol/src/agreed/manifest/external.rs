//! Validates the manifest of an external model, whose trainer takes whole optimizer steps and nothing else.

use super::check::need;
use super::{Admission, Data, Manifest, ManifestError, Optimizer};
use crate::agreed::limits;

impl Manifest {
    pub(super) fn check_external(&self) -> Result<(), ManifestError> {
        let has_no_files = matches!(self.data, Data::Indexed { .. } | Data::Sites(_));
        let allowed = "`indexed` or `sites` for an external model, and neither for any other";
        need(has_no_files == self.model.is_external(), "data", "of another kind", allowed)?;
        if !self.model.is_external() {
            return Ok(());
        }
        let (samples, start_with) = match self.data {
            Data::Indexed { samples_per_epoch, start_with } => (samples_per_epoch, start_with),
            _ => (1, self.data.start_with()),
        };
        need((1..=1 << 48).contains(&samples), "data.indexed.samples_per_epoch", samples, "1 to 2^48")?;
        need((1..=limits::COUNTED).contains(&start_with.into()), "data.start_with", start_with, "1 to 256")?;
        let conflicts = [
            (
                self.method.is_lockstep(),
                "method",
                "spsa or fzoo",
                "another one, because a training script cannot repeat a loss at perturbed parameters",
            ),
            (
                self.method.sends_gradients(),
                "method",
                "ef21",
                "another one, because a training script cannot compute a gradient without an optimizer step",
            ),
            (
                self.training.optimizer != Optimizer::AdamW,
                "training.optimizer",
                "set",
                "omitted, because the training script has its own optimizer; add FedProx's term to its loss",
            ),
            (
                self.combine.follows().is_some_and(|rates| rates.concerns_members()),
                "combine",
                "a fedhyper rule for the sites' learning rates",
                "another one, because the training script sets its own learning rate",
            ),
            (
                self.admission == Admission::Open,
                "admission",
                "open",
                "by invitation, because voters cannot spot-check the updates of an external model",
            ),
        ];
        conflicts
            .into_iter()
            .try_for_each(|(conflicts, field, found, allowed)| need(!conflicts, field, found, allowed))
    }
}
