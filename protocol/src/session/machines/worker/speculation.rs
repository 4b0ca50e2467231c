//! Measures one-byte samples at parameters that speculatively follow the batch's uncertified lists.

use super::{Engine, EngineFailure, Perturbation, Samples, WorkDone, Worker};
use crate::agreed::state::Array;
use crate::basics::identity::PeerKey;
use crate::method::one_byte::{Opening, StepRule};
use crate::session::machines::batch::Step;

/// Theta for a one-byte method: the outer parameters with the batch's lists applied. The engine has the
/// same values.
pub(super) struct Speculation {
    rule: StepRule,
    theta: Vec<f32>,
    /// The number of steps applied.
    steps: u32,
    /// Members' samples in them.
    done: u64,
}

impl Speculation {
    pub(super) fn new(rule: StepRule) -> Speculation {
        Speculation { rule, theta: Vec::new(), steps: 0, done: 0 }
    }
}

impl<E: Engine> Worker<E> {
    pub(super) fn begin_speculation(&mut self, outer: &[Array]) {
        if self.method.is_lockstep() {
            let theta = outer.first().map(Array::to_vec).unwrap_or_default();
            self.speculation = Speculation { theta, ..Speculation::new(self.speculation.rule) };
        }
    }

    pub(super) fn apply_lists(&mut self, opening: &Opening, lists: &[Step]) -> Result<(), EngineFailure> {
        let Some(method) = self.method.one_byte().filter(|_| !lists.is_empty()) else { return Ok(()) };
        let ahead = &mut self.speculation;
        for list in lists {
            let listed: Vec<(PeerKey, &[u8])> = list.iter().map(|(key, bytes)| (*key, &bytes[..])).collect();
            method.step(ahead.rule, &mut ahead.theta, opening, ahead.steps, ahead.done, &listed);
            ahead.steps += 1;
            ahead.done += listed.len() as u64;
        }
        super::write(&mut self.engine, &self.ranges[0], &ahead.theta)
    }

    /// A member's samples of a step at theta.
    pub(super) fn measure(
        &mut self,
        opening: &Opening,
        step: u32,
        member: PeerKey,
        samples: &Samples,
    ) -> Result<WorkDone, EngineFailure> {
        let method = self.method.one_byte();
        let method =
            method.ok_or_else(|| EngineFailure::Other("this method has no steps to measure".into()))?;
        let loss = |sample: u16, size: f32| {
            let direction = method.direction(opening, step, member, sample);
            let by =
                Perturbation { ranges: &self.ranges[0], theta: &self.speculation.theta, direction, size };
            match self.engine.loss_along(samples, &by) {
                // A perturbation with a non-finite loss costs one sample and does not end training.
                Err(EngineFailure::NotFinite(_)) => Ok(f32::NAN),
                loss => loss,
            }
        };
        let found = method.estimator.measure(method.samples, method.epsilon, loss)?;
        Ok(WorkDone::Measured { step, member, found })
    }
}
