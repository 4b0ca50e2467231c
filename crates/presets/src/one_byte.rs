//! The defaults of SPSA and FZOO.
//!
//! Nearly all of a zeroth-order step is noise, so every parameter takes a random walk. A pretrained model gets the learning rate
//! with which that walk stays harmless over the whole schedule.

use driftless_protocol::agreed::manifest::{DeadlineBounds, Manifest};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::one_byte::Estimator;
use driftless_protocol::method::{Method, OneByte};

use crate::settings::{Requested, Start};

/// The default rate grows as a language model shrinks, but beyond this the smallest ones diverge.
pub(crate) const MAX_RATE: f32 = 0.03;
/// A batch ends before the longest deadline, and a language model's step may take minutes on a CPU.
const DEADLINE: Span = Span::seconds(3600);
/// From this many parameters on, steps take seconds, ...
const LARGE_MODEL: u64 = 10_000_000;
/// ... so batches have only this many. Joiners wait for the next batch.
const LARGE_BATCH_STEPS: u32 = 16;

/// The size of distilgpt2, for which the values below were chosen.
const REFERENCE_PARAMETERS: f64 = 82e6;
/// The standard deviation of a weight's walk, ...
const WALK: f64 = 1.5e-3;
/// ... and of an adapter's, at `REFERENCE_RANK`.
const ADAPTERS_WALK: f64 = 0.025;
const REFERENCE_RANK: f64 = 16.0;
/// A typical norm of the adapters' gradient. SPSA's steps grow with it, and FZOO's do not.
const ADAPTERS_GRADIENT: f64 = 3.0;
/// That norm for all weights of a small model. The preset's rate allows for a large one's.
const SMALL_GRADIENT: f64 = 7.0;

/// Completes the draft of a session with one of these methods.
pub(crate) fn complete(draft: &mut Manifest, requested: &Requested) {
    let Some(mut method) = draft.method.one_byte().filter(|_| !requested.has_older_rules).cloned() else {
        return;
    };
    draft.flexible_steps = true;
    if draft.deadline == DeadlineBounds::default() {
        draft.deadline.maximum = DEADLINE;
    }
    let is_large = draft.model.language().is_some_and(|model| model.family.parameters() >= LARGE_MODEL);
    if is_large && requested.has_open_period() {
        method.batch_steps = LARGE_BATCH_STEPS;
    }
    if requested.start == Start::Pretrained
        && requested.open.method
        && requested.overrides.learning_rate.is_none()
    {
        method.rate = fine_tuning_rate(draft, &method).unwrap_or(method.rate);
    }
    draft.method = Method::OneByte(method);
}

/// The rate for a pretrained model, if it is a language model.
fn fine_tuning_rate(draft: &Manifest, method: &OneByte) -> Option<f32> {
    let model = draft.model.language()?;
    // The loss that noise in the weights adds grows with their number. An adapter's noise is a product of two walks.
    let ratio = REFERENCE_PARAMETERS / model.family.parameters() as f64;
    // The cube root fits a model of 48,000 parameters. No larger one than the reference was measured.
    let tolerance = ratio.sqrt().min(ratio.cbrt());
    let walk = model.adapters.map_or(WALK * tolerance, |adapters| {
        ADAPTERS_WALK * (tolerance * (REFERENCE_RANK / f64::from(adapters.rank)).sqrt()).sqrt()
    });
    let step_tokens = f64::from(draft.training.batch) * f64::from(draft.model.context());
    // The linear decay leaves a third of the variance.
    let first_step = walk * (3.0 * step_tokens / draft.training.budget_tokens as f64).sqrt();
    let rate = match method.estimator {
        Estimator::Fzoo => first_step * f64::from(method.samples).sqrt(),
        Estimator::Spsa if model.adapters.is_some() => first_step / ADAPTERS_GRADIENT,
        Estimator::Spsa => (first_step / SMALL_GRADIENT).min(method.rate.into()),
    };
    Some((rate as f32).min(MAX_RATE))
}
