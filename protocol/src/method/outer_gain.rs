//! An outer step that grows with the number of peers.
//!
//! ```text
//! mean <- mean sqrt(mean |u_i| / |mean|)
//! ```
//!
//! The updates u_i of N peers are mostly noise, so their mean is about sqrt(N) times shorter than each of them, and further peers
//! would only make the step more exact. The gain of about N^(1/4) turns half of that into a longer step. It is measured, and
//! not derived from N: when the outer parameters overshoot, all updates point back, and the gain falls towards 1. The step is
//! never longer than the mean length of the clipped updates.

use super::aggregate::SHORTEST;
use super::norm::norm;

/// Lengthens the `mean` of updates whose norms have the mean `length`. During a warm-up, only this `share` of the gain applies.
pub(crate) fn lengthen(mean: &mut [f32], length: f32, share: Option<f32>) {
    let own = norm(mean);
    if own > SHORTEST && own < length {
        let gain = (length / own).sqrt();
        let gain = share.map_or(gain, |share| 1.0 + share * (gain - 1.0));
        mean.iter_mut().for_each(|value| *value *= gain);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lengthened<const N: usize>(mut mean: [f32; N], length: f32) -> [f32; N] {
        lengthen(&mut mean, length, None);
        mean
    }

    #[test]
    fn halfway_through_a_warm_up_the_gain_is_halfway_from_one() {
        let mut mean = [1.0 / 16.0; 16];
        lengthen(&mut mean, 1.0, Some(0.5));
        assert_eq!(mean, [1.5 / 16.0; 16]);
    }

    #[test]
    fn sixteen_orthogonal_updates_double_the_step_and_equal_ones_leave_it() {
        assert_eq!(lengthened([1.0 / 16.0; 16], 1.0), [1.0 / 8.0; 16]);
        assert_eq!(lengthened([3.0, -4.0], 5.0), [3.0, -4.0]);
        assert_eq!(lengthened([0.0; 4], 1.0), [0.0; 4], "updates that cancel have no direction");
    }
}
