//! Tells a damaged update from a sound one by the norms of recent rounds. Clipping cannot, if its author is alone in its round.

use std::collections::VecDeque;

use crate::agreed::state::Array;
use crate::method::norm::norm;

/// An update is compared with this many earlier ones, at least and at most.
const ROUNDS: (usize, usize) = (4, 16);
/// It may be this many times as long as the longest of them, and longer in proportion if it has more work.
const FACTOR: f32 = 32.0;
/// An update below this share of the parameters' own norm is never refused.
const HARMLESS: f32 = 0.25;
/// Each refusal in a row doubles the bound, this often at most. So a lasting rise, as of the learning rate, costs a few rounds.
const MAX_DOUBLINGS: u32 = 10;

/// The recent updates of one fragment.
#[derive(Debug, Default)]
pub(in crate::session) struct RecentNorms {
    /// The norm and the work of each, oldest first.
    accepted: VecDeque<(f32, u64)>,
    doublings: u32,
}

impl RecentNorms {
    /// Judges and records an update of the parameters `outer`, given its norm and its steps or tokens.
    pub(in crate::session) fn accepts(&mut self, length: f32, work: u64, outer: &Array) -> bool {
        let scaled = |(norm, earlier): &(f32, u64)| norm * (work as f32 / *earlier as f32).max(1.0);
        let bound =
            FACTOR * (1 << self.doublings) as f32 * self.accepted.iter().map(scaled).fold(0.0, f32::max);
        let parameters = || norm(&outer.pages().iter().map(|page| norm(page.values())).collect::<Vec<_>>());
        if self.accepted.len() >= ROUNDS.0 && length > bound && length > HARMLESS * parameters() {
            self.doublings = (self.doublings + 1).min(MAX_DOUBLINGS);
            return false;
        }
        self.doublings = 0;
        self.accepted.extend(length.is_normal().then_some((length, work.max(1))));
        self.accepted.drain(..self.accepted.len().saturating_sub(ROUNDS.1));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often an update is refused after four of norm 1 and 10 steps, up to 100 times.
    fn refusals(length: f32, steps: u64, parameters: f32) -> usize {
        let (mut recent, outer) = (RecentNorms::default(), Array::new(&[parameters]));
        assert!((0..4).all(|_| recent.accepts(1.0, 10, &outer)));
        (0..100).take_while(|_| !recent.accepts(length, steps, &outer)).count()
    }

    #[test]
    fn a_flipped_exponent_never_passes_and_a_lasting_rise_soon_does() {
        assert_eq!(
            [4e7, f32::INFINITY, 100.0, 32.0].map(|length| refusals(length, 10, 50.0)),
            [100, 100, 2, 0]
        );
    }

    #[test]
    fn more_work_or_far_larger_parameters_allow_a_longer_update() {
        assert_eq!((refusals(100.0, 40, 50.0), refusals(100.0, 10, 400.0)), (0, 0));
    }
}
