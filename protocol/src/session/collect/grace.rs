//! The grace window of decoupled pacing: how long a slot waits for stragglers once enough contributions
//! have arrived.
//!
//! Source: Douillard et al. 2026, "Decoupled DiLoCo", arXiv 2604.21428: a minimum quorum and an adaptive
//! grace window. The window's length is ours: 1.5 times the recent delay from the quorum to the median
//! selected member, clamped to between an eighth and a half of a slot's time. Equally fast peers
//! announce almost together, so without the floor half of them would narrowly miss every slot, and the
//! two halves would close slots alternately.

use std::collections::VecDeque;

use crate::basics::time::{Span, Time};

/// Slots that are remembered.
const KEPT: usize = 16;

/// The grace windows of one stream's slots.
#[derive(Clone, Debug)]
pub struct Grace {
    /// The quorum, as a percentage of the selected members.
    quorum_percent: u8,
    spreads: VecDeque<Span>,
}

impl Grace {
    /// The window begins once this percentage of the selected members has contributed.
    pub fn new(quorum_percent: u8) -> Grace {
        Grace { quorum_percent, spreads: VecDeque::new() }
    }

    /// When a slot's window ends, if it has begun. `arrivals` are the ascending arrival times of its
    /// contributions. Without a `slot_time`, there is no upper bound to apply.
    pub fn end(&self, arrivals: &[Time], drawn: usize, slot_time: Option<Span>) -> Option<Time> {
        let enough = arrivals.get(self.quorum(drawn) - 1)?;
        let slot_time = slot_time.unwrap_or(Span::ZERO);
        let (shortest, longest) = (Span(slot_time.0 / 8), Span(slot_time.0 / 2));
        let wanted = |spread: Span| (spread + Span(spread.0 / 2)).clamp(shortest, longest);
        let window = self.spread().map_or(longest, wanted);
        Some(*enough + window)
    }

    /// Records a closed slot. If the median member did not contribute, nothing is learned.
    pub(crate) fn observe(&mut self, arrivals: &[Time], drawn: usize) {
        let (enough, middle) = (arrivals.get(self.quorum(drawn) - 1), arrivals.get(drawn / 2));
        let Some((enough, middle)) = enough.zip(middle) else { return };
        if self.spreads.len() == KEPT {
            self.spreads.pop_front();
        }
        self.spreads.push_back(middle.since(*enough));
    }

    fn quorum(&self, drawn: usize) -> usize {
        (drawn * usize::from(self.quorum_percent)).div_ceil(100).max(1)
    }

    /// The median of what was observed.
    fn spread(&self) -> Option<Span> {
        let mut spreads: Vec<Span> = self.spreads.iter().copied().collect();
        spreads.sort_unstable();
        spreads.get(spreads.len().checked_sub(1)? / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: &[u64]) -> Vec<Time> {
        seconds.iter().map(|seconds| Time(0) + Span::seconds(*seconds)).collect()
    }

    #[test]
    fn a_window_begins_with_the_quorum_and_is_half_a_slot_until_something_is_known() {
        let mut grace = Grace::new(50);
        let slot = Some(Span::seconds(20));
        assert_eq!(grace.end(&at(&[5, 6, 7]), 8, slot), None);
        assert_eq!(grace.end(&at(&[5, 6, 7, 8]), 8, slot), Some(at(&[18])[0]));
        assert_eq!(grace.end(&at(&[5, 6, 7, 8]), 8, None), Some(at(&[8])[0]));
        // The fifth of eight is the middle one: two seconds after the fourth.
        grace.observe(&at(&[5, 6, 7, 8, 10, 30]), 8);
        grace.observe(&at(&[5, 6, 7, 8]), 8);
        assert_eq!(grace.end(&at(&[5, 6, 7, 8]), 8, slot), Some(at(&[11])[0]));
        (0..16).for_each(|_| grace.observe(&at(&[1, 1, 1, 1, 1]), 8));
        let end = grace.end(&at(&[5, 6, 7, 8]), 8, Some(Span::seconds(24)));
        assert_eq!(end, Some(at(&[11])[0]), "at least an eighth");
        (0..16).for_each(|_| grace.observe(&at(&[1, 1, 1, 1, 90]), 8));
        assert_eq!(grace.end(&at(&[5, 6, 7, 8]), 8, slot), Some(at(&[18])[0]), "at most half a slot");
        assert_eq!(Grace::new(1).end(&at(&[5]), 3, None), Some(at(&[5])[0]), "one at least");
        assert_eq!(Grace::new(50).end(&at(&[5]), 3, None), None, "half of three is two");
    }
}
