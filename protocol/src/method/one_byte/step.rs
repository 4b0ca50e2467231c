//! Applies the samples listed for a step to the parameters.

use super::direction::{Direction, Opening};
use super::{Estimator, Log, OneByte, byte};
use crate::basics::identity::PeerKey;
use crate::method::aggregate::median;

/// The parameters are updated in blocks of this size, so that each stays in the L1 cache for all samples
/// of a step.
const BLOCK: usize = 4096;
/// Derivatives are clipped to this multiple of their step's median.
const CLIP: f32 = 3.0;
/// With `flexible_steps`, the learning rate does not fall below this share, so that steps after the schedule have an effect.
const MIN_RATE_SHARE: f64 = 0.05;

/// What differs between sessions in a step. The default is for those without the extension `flexible_steps`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StepRule {
    /// FZOO's steps grow with the root of their members, as SPSA's do, and the learning rate has a floor.
    pub is_flexible: bool,
    /// A single member's samples may make a step.
    pub trusts_members: bool,
}

impl StepRule {
    /// The fewest of the `selected` members with which a step has an effect.
    pub(crate) fn quorum(self, selected: usize) -> usize {
        if self.trusts_members { 1 } else { selected.div_ceil(2).max(1) }
    }
}

impl OneByte {
    /// Moves the parameters by a whole batch of steps: the logs of its contributors, in the order of their keys.
    pub(crate) fn replay(
        &self,
        rule: StepRule,
        theta: &mut [f32],
        opening: &Opening,
        logs: &[(PeerKey, Log)],
    ) {
        let mut done = 0;
        for step in 0..self.batch_steps {
            let listed = logs.iter().filter_map(|(key, log)| Some((*key, log.at(step)?)));
            let listed: Vec<_> = listed.collect();
            self.step(rule, theta, opening, step, done, &listed);
            done += listed.len() as u64;
        }
    }

    /// Applies one step. `listed` has the members, in the order of their keys, with the bytes of their
    /// samples; `done` is the number of such entries in the batch's earlier steps. A step with fewer
    /// than half of the selected members is skipped: the sequencer could otherwise list only itself, and
    /// the other members' values are what clips its own.
    pub(crate) fn step(
        &self,
        rule: StepRule,
        theta: &mut [f32],
        opening: &Opening,
        step: u32,
        done: u64,
        listed: &[(PeerKey, &[u8])],
    ) {
        if listed.len() < rule.quorum(opening.drawn) {
            return;
        }
        let derivatives: Vec<f32> = clipped(listed.iter().flat_map(|(_, bytes)| bytes.iter()));
        let samples =
            listed.iter().flat_map(|(key, bytes)| (0..bytes.len()).map(move |at| (*key, at as u16)));
        let directions = samples.map(|(key, sample)| self.direction(opening, step, key, sample));
        let mut terms: Vec<(f32, Direction)> = derivatives.into_iter().zip(directions).collect();
        let (count, rate) = (terms.len() as f32, self.rate_at(rule, opening, done));
        let share = match self.estimator {
            Estimator::Spsa => rate / count.sqrt(),
            Estimator::Fzoo if rule.is_flexible => rate / (count * f32::from(self.samples)).sqrt(),
            Estimator::Fzoo => rate / count,
        };
        terms.retain(|(derivative, _)| *derivative != 0.0);
        let mut sum = [0.0; BLOCK];
        for block in theta.chunks_mut(BLOCK) {
            let sum = &mut sum[..block.len()];
            sum.fill(0.0);
            terms.iter_mut().for_each(|(derivative, direction)| direction.add(*derivative, sum));
            block.iter_mut().zip(sum).for_each(|(theta, sum)| *theta -= share * *sum);
        }
    }

    /// The learning rate, which decays linearly.
    fn rate_at(&self, rule: StepRule, opening: &Opening, done: u64) -> f32 {
        let tokens = opening.counted.saturating_add(done.saturating_mul(opening.tokens));
        let left = opening.budget.saturating_sub(tokens) as f64 / opening.budget.max(1) as f64;
        self.rate * left.max(if rule.is_flexible { MIN_RATE_SHARE } else { 0.0 }) as f32
    }
}

/// Decodes the bytes and clips them to [`CLIP`] times the median of the non-zero magnitudes.
fn clipped<'a>(bytes: impl Iterator<Item = &'a u8>) -> Vec<f32> {
    let mut derivatives: Vec<f32> = bytes.map(|byte| byte::decode(*byte)).collect();
    let sizes = derivatives.iter().map(|derivative| derivative.abs()).filter(|size| *size > 0.0);
    if let Some(median) = median(sizes.collect()) {
        let most = CLIP * median;
        derivatives.iter_mut().for_each(|derivative| *derivative = derivative.clamp(-most, most));
    }
    derivatives
}
