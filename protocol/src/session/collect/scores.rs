//! Judges the score of a spot check against those of the other members.
//!
//! Honest scores fall and spread as a model comes to fit its data, until they cannot be told from random ones. A low score
//! is therefore a failure only while nearly all recent scores of the others are clearly high. Members are alike if all are
//! honest, so an honest one then fails about one check in `RARE`, at most.

use std::collections::VecDeque;

use crate::agreed::block::Defect;
use crate::basics::identity::PeerKey;

/// The latest scores that are kept.
pub(super) const KEPT: usize = 64;
/// The score that an update needs, in standard deviations of an update with random signs.
const PASSING: f32 = 2.0;
/// Three quarters of the others' scores must reach this, ...
const CLEAR: f32 = 4.0;
/// ... and at most one in this many may be below [`PASSING`].
const RARE: usize = 32;
/// A judgement needs this many scores of others. A voter that has checked from the session's start on, when all honest scores
/// are high, needs one for every so many of its checks.
const ENOUGH: usize = 8;
/// One of this many checks before a failure must have given another member a clear score. All honest scores can fall within a few
/// slots, which voters that only checked the accused would not notice.
pub(super) const FRESH: usize = 2;

/// A voter's latest scores, its own among them. That of an update of zeros is NaN.
#[derive(Debug, Default)]
pub(super) struct Scores {
    latest: VecDeque<(PeerKey, f32)>,
    /// The slots that had closed before its first check.
    missed_slots: Option<u32>,
}

pub(super) fn passes(score: f32) -> bool {
    score >= PASSING
}

/// Whether random values could not have got this score.
pub(super) fn is_clear(score: f32) -> bool {
    score >= CLEAR
}

impl Scores {
    pub(super) fn len(&self) -> usize {
        self.latest.len()
    }

    /// Call it before each check of this slot is judged.
    pub(super) fn begin(&mut self, ordinal: u32) {
        self.missed_slots.get_or_insert(ordinal);
    }

    /// The scores of a banned key say nothing about the checks.
    pub(super) fn forget(&mut self, banned: &[PeerKey]) {
        self.latest.retain(|(key, _)| banned.binary_search(key).is_err());
    }

    fn needed(&self) -> usize {
        (self.len().max(self.missed_slots.unwrap_or(0) as usize) / ENOUGH).min(ENOUGH)
    }

    pub(super) fn add(&mut self, member: PeerKey, score: f32) {
        self.latest.push_back((member, score));
        self.latest.drain(..self.latest.len().saturating_sub(KEPT));
    }

    fn of(&self, member: &PeerKey) -> impl Iterator<Item = f32> {
        self.latest.iter().filter(move |(key, _)| key == member).map(|(_, score)| *score)
    }

    /// Whether a member has one score, and random values could have got that. A second one shows whether it was due to the member or
    /// to chance.
    pub(super) fn is_doubtful(&self, member: &PeerKey) -> bool {
        self.of(member).map(is_clear).eq([false])
    }

    /// The scores to compare a member's with. They leave out the members that are `accused`, or that have been checked twice
    /// and never passed, since liars would otherwise cover for each other.
    fn of_others(&self, me: &PeerKey, member: &PeerKey, accused: &[PeerKey]) -> Vec<f32> {
        let is_suspect =
            |key: &PeerKey| accused.contains(key) || self.of(key).count() > 1 && !self.of(key).any(passes);
        let others = self.latest.iter().filter(|(key, _)| key != member && (key == me || !is_suspect(key)));
        others.map(|(_, score)| *score).collect()
    }

    /// Whether the checks before the last `skipped` ones show that they can still tell.
    fn is_fresh(&self, member: &PeerKey, skipped: usize) -> bool {
        let mut before = self.latest.iter().rev().skip(skipped).take(FRESH);
        before.len() < FRESH || before.any(|(key, score)| key != member && is_clear(*score))
    }

    /// Whether the member that was checked last has a low score, and too few or too old others are known to judge it.
    pub(super) fn lacks_others(&self, me: &PeerKey, accused: &[PeerKey]) -> bool {
        let is_unjudged = |(member, score): &(PeerKey, f32)| {
            let is_stale = !score.is_nan() && !self.is_fresh(member, 1);
            member != me
                && !passes(*score)
                && (is_stale || self.of_others(me, member, accused).len() < self.needed())
        };
        self.latest.back().is_some_and(is_unjudged)
    }

    /// What is wrong with a member's update of this score, if anything.
    pub(super) fn judge(
        &self,
        me: &PeerKey,
        (member, score): (PeerKey, f32),
        accused: &[PeerKey],
    ) -> Option<Defect> {
        let others = self.of_others(me, &member, accused);
        let count = |is: fn(f32) -> bool| others.iter().filter(|score| is(**score)).count();
        let are_clear =
            count(|score| !passes(score)) * RARE <= others.len() && 4 * count(is_clear) >= 3 * others.len();
        match score {
            _ if passes(score) || others.len() < self.needed() => None,
            _ if score.is_nan() => (count(f32::is_nan) == 0).then_some(Defect::Zeros),
            _ if !self.is_fresh(&member, 0) => None,
            _ if score <= -PASSING => are_clear.then_some(Defect::RaisesLoss),
            _ => are_clear.then_some(Defect::NoEffect),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATE: u32 = 1000;

    /// The verdict of voter 0 on member 9, after these scores of other members.
    fn verdict(earlier: &[(u8, f32)], score: f32, slots: u32) -> Option<Defect> {
        let mut scores = Scores::default();
        scores.begin(slots);
        earlier.iter().for_each(|(member, score)| scores.add(PeerKey([*member; 32]), *score));
        scores.judge(&PeerKey([0; 32]), (PeerKey([9; 32]), score), &[])
    }

    fn high(count: u8) -> Vec<(u8, f32)> {
        (0..count).map(|check| (1 + check % 4, 8.0)).collect()
    }

    #[test]
    fn a_low_score_fails_only_beside_enough_high_ones() {
        let verdicts = [2.0, 1.9, -2.0, f32::NAN].map(|score| verdict(&high(8), score, LATE));
        assert_eq!(verdicts, [None, Some(Defect::NoEffect), Some(Defect::RaisesLoss), Some(Defect::Zeros)]);
        assert_eq!(verdict(&high(7), -9.0, LATE), None, "a voter that has just restarted knows too few");
        assert_eq!(verdict(&[], -9.0, 7), Some(Defect::RaisesLoss), "a session has just begun");
        assert_eq!(verdict(&[(1, 3.0); 8], -9.0, LATE), None, "the others pass only narrowly");
    }

    #[test]
    fn a_third_low_score_in_a_row_fails_only_after_somebody_else_has_passed() {
        let after = |more: &[(u8, f32)]| verdict(&[&high(8), more].concat(), -9.0, LATE).is_some();
        assert!(after(&[(9, -9.0)]) && !after(&[(9, -9.0); 2]) && after(&[(9, -9.0), (9, -9.0), (0, 8.0)]));
    }

    #[test]
    fn one_low_score_of_a_member_that_also_passes_needs_31_high_ones() {
        let with_low = |count| [vec![(1, -3.0)], high(count)].concat();
        assert_eq!(verdict(&with_low(30), -9.0, LATE), None);
        assert_eq!(verdict(&with_low(31), -9.0, LATE), Some(Defect::RaisesLoss));
    }

    /// Random signs pass one check in 44.
    #[test]
    fn a_narrow_first_pass_is_checked_once_more() {
        let is_doubtful = |own: &[f32]| {
            let (mut scores, member) = (Scores::default(), PeerKey([9; 32]));
            own.iter().for_each(|score| scores.add(member, *score));
            scores.is_doubtful(&member)
        };
        assert!(is_doubtful(&[0.5]) && is_doubtful(&[2.3]) && is_doubtful(&[f32::NAN]));
        assert!(!is_doubtful(&[]) && !is_doubtful(&[4.0]) && !is_doubtful(&[2.3, 2.3]));
    }

    #[test]
    fn members_that_never_pass_cover_for_nobody_once_they_were_checked_twice() {
        let with_liars =
            |checks: u8| [(0..checks).map(|check| (20 + check / 2, 0.0)).collect(), high(8)].concat();
        assert_eq!(verdict(&with_liars(10), 0.0, LATE), Some(Defect::NoEffect));
        assert_eq!(verdict(&with_liars(11), 0.0, LATE), None);
    }
}
