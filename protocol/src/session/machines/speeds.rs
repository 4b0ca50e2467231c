//! How fast the members that are present train, and how long a timed round is for them. This is local policy: peers need not agree
//! on it exactly.

use crate::agreed::charter::Charter;
use crate::agreed::link_budget::MAX_MISSED;
use crate::agreed::membership::{ControlPage, Member};
use crate::basics::identity::PeerKey;
use crate::basics::time::Span;

/// A member that does most of the work alone gains nothing from shorter rounds, and would pay for each.
const LONE_ROUND: Span = Span::seconds(2);
/// Beside more members than this, a newcomer's idle time matters less than the traffic of shorter rounds.
const FEW_MEMBERS: u32 = 4;
/// A lone member's step holds up a newcomer, which may be much faster, no longer than a step of this length would.
const STEP_BESIDE_NEWCOMER: Span = Span::millis(500);
/// A member is fast if it has this share of the fastest one's speed, so that the noise of measurements changes nothing.
const FAST: f32 = 0.8;
/// Speeds are counted per this time.
const UNIT: Span = Span::seconds(1000);

/// The speeds of the members that are present, which are all zero until one is known.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(in crate::session) struct Speeds {
    /// The batches that all of them train per [`UNIT`].
    pub total: u64,
    /// The batches of the typical member, which is the median by work of the fast ones.
    typical: u64,
    /// See [`Speeds::effective_members`].
    effective: f32,
    /// The time of the typical member's step.
    pub step: Span,
    /// Whether any member is not fast.
    are_unequal: bool,
    /// Whether an invited member's speed is still unknown.
    has_newcomer: bool,
}

impl Speeds {
    /// Reads the certified speeds. A peer that trains passes its `own` speed, which it knows sooner.
    pub(in crate::session) fn new(
        charter: &Charter,
        control: &ControlPage,
        own: Option<(PeerKey, u32)>,
    ) -> Speeds {
        let is_recent = |member: &&Member| member.missed[0] <= MAX_MISSED;
        let pace = control.members.iter().filter(is_recent).map(|member| member.speed).max().unwrap_or(0);
        // A round may be as short as the fastest member's step, so a slow one misses some while it takes its own.
        let spanned = |member: &Member| (pace / member.speed.max(1)).saturating_sub(1);
        let speed = |member: &Member| match own {
            // In the first round nothing is certified, and the own speed is the best guess for all.
            Some((me, speed)) if member.key == me || control.closed[0] == 0 => speed,
            _ if u32::from(member.missed[0]).saturating_sub(spanned(member)) > MAX_MISSED.into() => 0,
            _ => member.speed,
        };
        let members = control
            .members
            .iter()
            .map(|member| (speed(member).into(), control.group_size(&member.key).into()));
        let mut members: Vec<(u64, u64)> = members.filter(|(steps, _)| *steps > 0).collect();
        members.sort_unstable();
        if !charter.features.full_weights && !members.is_empty() {
            // In an open session, a false speed must not set the others' rounds and learning rates.
            let cap = 2 * members[(members.len() - 1) / 2].0;
            members.iter_mut().for_each(|(steps, _)| *steps = cap.min(*steps));
        }
        let work = |members: &[(u64, u64)]| members.iter().map(|(steps, ranks)| steps * ranks).sum::<u64>();
        let least = FAST * members.last().map_or(0, |(steps, _)| *steps) as f32;
        let fast = &members[members.partition_point(|(steps, _)| (*steps as f32) < least)..];
        let (total, half, mut sum) = (work(&members), work(fast) / 2, 0);
        let typical = fast.iter().find(|(steps, ranks)| {
            sum += steps * ranks;
            sum > half
        });
        let squares: f64 =
            members.iter().map(|(steps, ranks)| (steps * ranks) as f64).map(|work| work * work).sum();
        let sharing = (members.len() as f64 / f64::from(charter.manifest.max_contributors)).max(1.0);
        typical.map_or(Speeds::default(), |(steps, ranks)| Speeds {
            total: (total as f64 / sharing) as u64,
            typical: steps * ranks,
            effective: (total as f64 * total as f64 / squares) as f32,
            step: Span(UNIT.0 / steps),
            are_unequal: fast.len() < members.len(),
            has_newcomer: has_newcomer(charter, control),
        })
    }

    /// The number of typical members that would do the same work; at least 1.
    pub(in crate::session) fn members(&self) -> u32 {
        ((self.total + self.typical / 2) / self.typical.max(1)).max(1) as u32
    }

    /// The number of equal members whose learning rates suit a member that trains this many batches per [`UNIT`].
    ///
    /// The best rate falls with the root of a member's steps, so the peers are counted in members of its own speed. That makes up for
    /// a slow member's short updates, which the mean also gives little weight. Since that lengthens the mean, all rates are multiplied
    /// by the mean speed at which a token is trained, as a share of the typical one.
    pub(in crate::session) fn members_for(&self, own: u64) -> f32 {
        if !self.are_unequal || own == 0 {
            return self.members() as f32;
        }
        let share = (self.total as f32 / self.typical as f32 / self.effective).min(1.0);
        // It is rounded, so that it seldom changes.
        (8.0 * share * share * self.total as f32 / own as f32).round().max(4.0) / 8.0
    }

    /// The effective sample size of the speeds: the square of their sum, divided by the sum of their squares. The weighted mean of the
    /// updates stands for that many times fewer steps than all members took. It is rounded up, so that it seldom changes, but
    /// finely enough that a member with a hundredth of the work raises it.
    pub(in crate::session) fn effective_members(&self) -> f32 {
        ((256.0 * self.effective).ceil() / 256.0).max(1.0)
    }

    /// The length of a step that a round waits for.
    pub(in crate::session) fn awaited_step(&self) -> Span {
        if self.has_newcomer && self.members() == 1 { self.step.min(STEP_BESIDE_NEWCOMER) } else { self.step }
    }

    /// The least length of the next round, if it is set by time.
    pub(in crate::session) fn round(&self, charter: &Charter, control: &ControlPage) -> Option<Span> {
        // The result of a lone member with a seed must not depend on timing.
        let mut rounds = charter
            .timed_rounds(control)
            .filter(|_| !charter.manifest.repeatable || control.members.len() > 1)?;
        if self.members() <= FEW_MEMBERS && has_newcomer(charter, control) {
            // It idles until it is selected, and has few samples until it is counted. It may be much faster than all others.
            rounds.steps = 1;
        } else if self.members() == 1 {
            rounds.time = rounds.time.max(LONE_ROUND);
        }
        let batch = f64::from(charter.manifest.training.batch) * charter.tokens_per_sample() as f64;
        let time = |tokens: u64| Span((tokens as f64 / batch / self.total as f64 * UNIT.0 as f64) as u64);
        let (session, left) = match charter.stop_at(control) {
            Some(end) => (time(end), time(end.saturating_sub(control.counted_tokens))),
            None => (Span(u64::MAX), Span(u64::MAX)),
        };
        let wanted =
            rounds.length(self.awaited_step(), session).min(Span(charter.manifest.deadline.maximum.0 / 2));
        let carried = charter.link_budget.map_or(Span::ZERO, |budget| budget.open_round(control, session));
        Some(wanted.max(carried).min(left))
    }

    /// The time within which every member contributes to a timed round of this length or skips it, once a speed is known.
    pub(in crate::session) fn slot_time(&self, round: Span) -> Option<Span> {
        (self.total > 0).then(|| round + self.step.times(2))
    }
}

/// Whether an invited member has just joined, so that its speed is unknown.
fn has_newcomer(charter: &Charter, control: &ControlPage) -> bool {
    let is_new = |member: &Member| member.joined > 0 && member.speed == 0 && member.missed[0] <= MAX_MISSED;
    charter.features.full_weights && control.members.iter().any(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn speeds(all: &[u64]) -> Speeds {
        let (total, squares) = (all.iter().sum::<u64>(), all.iter().map(|speed| speed * speed).sum::<u64>());
        let (typical, effective) = (all[0], (total * total) as f32 / squares as f32);
        Speeds {
            total,
            typical,
            effective,
            are_unequal: all.iter().any(|speed| *speed < typical),
            ..Speeds::default()
        }
    }

    /// With speeds of 1, 0.5 and 0.5, a token is trained at a mean speed of 0.75, and the peers count as 2 or 4 members.
    #[test]
    fn a_member_counts_the_peers_in_members_of_its_own_speed() {
        assert_eq!([100, 50].map(|own| speeds(&[100, 50, 50]).members_for(own)), [1.125, 2.25]);
        assert_eq!(speeds(&[100; 3]).members_for(100), 3.0);
    }

    #[test]
    fn members_that_do_next_to_nothing_leave_the_fast_one_its_rates() {
        assert_eq!(speeds(&[10_000, 1, 1, 1, 1, 1, 1, 1]).members_for(10_000), 1.0);
    }
}
