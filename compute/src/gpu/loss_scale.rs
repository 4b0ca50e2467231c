//! Dynamic loss scaling (Micikevicius et al. 2018, <https://arxiv.org/abs/1710.03740>), which keeps gradients within the range of f16.

/// The gradient of a logit is at most 1 before it is scaled, so this is the largest scale that always fits.
const MAX_SCALE: f32 = 32_768.0;
/// Below this scale, the gradients of most logits would be lost.
const MIN_SCALE: f32 = 1.0;
/// The scale doubles after this many steps without an overflow.
const GROWTH_INTERVAL: usize = 500;

/// The factor of one prediction's loss. It does not depend on the size of a batch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct LossScale {
    pub value: f32,
    steps: usize,
}

impl LossScale {
    pub(super) const INITIAL: LossScale = LossScale { value: MAX_SCALE, steps: 0 };

    /// Counts steps whose gradients were finite.
    pub(super) fn succeed(&mut self, steps: usize) {
        self.steps += steps;
        if self.steps >= GROWTH_INTERVAL {
            *self = LossScale { value: (2.0 * self.value).min(MAX_SCALE), steps: 0 };
        }
    }

    /// Halves the scale after an overflow. Returns `false` if it is already the smallest.
    pub(super) fn back_off(&mut self) -> bool {
        let is_possible = self.value > MIN_SCALE;
        *self = LossScale { value: (self.value / 2.0).max(MIN_SCALE), steps: 0 };
        is_possible
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_halves_at_once_and_doubles_slowly_within_its_range() {
        let mut scale = LossScale::INITIAL;
        scale.succeed(999);
        assert!(scale.value == 32_768.0 && scale.back_off());
        scale.succeed(499);
        assert!(scale.value == 16_384.0 && scale.back_off());
        let values = [499, 1, 499].map(|steps| {
            scale.succeed(steps);
            scale.value
        });
        assert_eq!(values, [8192.0, 16_384.0, 16_384.0]);
        assert_eq!((0..20).filter(|_| scale.back_off()).count(), 14);
    }
}
