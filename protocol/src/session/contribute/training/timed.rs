//! Rounds that are set by time: every member contributes at about the same moment, with the steps that it has managed.
//!
//! Blocks are the common clock. A slot's *turn* begins with the block that closes the one before it. Members then train for the
//! rest of the round's least length, so if exchanges take longer than that, they follow each other without a gap. A member that
//! cannot be ready in time tells the voters that it skips the slot, and its work goes into the next one.

use super::Training;
use crate::agreed::block::Slot;
use crate::agreed::state::State;
use crate::basics::time::{Span, Time};

/// A member may always be this late. It covers one command of the engine.
const MIN_GRACE: Span = Span::millis(200);

/// After an update that came too late, a member contributes early in this many rounds. Voters wait for it again after three.
const EARLY_ROUNDS: u32 = 4;

/// This peer's view of the running rounds.
#[derive(Debug, Default)]
pub(super) struct RoundClock {
    /// By stream, the open slot's turn, once it has begun.
    turns: Vec<Option<Turn>>,
    /// In the last turn, the time from when contributions were due until their block.
    exchange: Span,
    /// Whether this peer starts no step, because that would make it skip two slots in a row.
    pub holds: bool,
    /// The length of the last turn.
    last_turn: Span,
    /// This peer contributes early to the slots before this ordinal.
    early_until: u32,
    /// When a decision changes without any input.
    timeout: Option<Time>,
}

#[derive(Debug, Clone, Copy)]
struct Turn {
    ordinal: u32,
    began: Time,
    is_skipped: bool,
}

/// What the engine is doing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::session) enum Activity {
    Idle,
    /// It encodes or merges, so a contribution is near.
    Exchanging,
    /// It has been training, validating or saving since this time.
    Busy(Time),
}

/// The durations that all decisions at one moment use.
#[derive(Clone, Copy)]
struct Timing {
    /// From the beginning of a turn until contributions are due.
    wait: Span,
    /// The expected length of a turn.
    turn: Span,
    /// How much later a member may still contribute.
    grace: Span,
    /// One step of this peer.
    step: Span,
}

impl Training {
    /// Sets the steps at which contributions are due, from the time. Returns the slots that this peer now skips.
    pub(in crate::session) fn keep_time(&mut self, now: Time, state: &State, engine: Activity) -> Vec<Slot> {
        (self.clock.holds, self.clock.timeout) = (false, None);
        let Some(round) = self.round.filter(|_| self.why_wait().is_none() && self.finish_at.is_none()) else {
            self.clock.turns.clear();
            return Vec::new();
        };
        let (closed, overlapping) = (&state.control.closed, self.charter.manifest.overlapping_slots());
        self.end_turns(now, round, closed);
        let timing = self.timing(round);
        let mut order: Vec<usize> = (0..closed.len()).collect();
        order.sort_by_key(|index| closed[*index]);
        // Streams that overlap would drift apart without a limit.
        let latest = closed[order[0]].saturating_add(1);
        let (mut due, mut skipped) = (now, Vec::new());
        for (place, index) in order.into_iter().enumerate() {
            let turn = Turn { ordinal: closed[index], began: now, is_skipped: false };
            due = match place < overlapping && closed[index] <= latest {
                true => self.clock.turns[index].get_or_insert(turn).began + timing.wait,
                false => due.max(now) + Span(timing.turn.0 / overlapping as u64),
            };
            let slot = self.open_slot(index, state);
            skipped.extend(slot.filter(|_| self.skips(now, index, due, timing, engine)));
            let is_early = closed[index] < self.clock.early_until;
            let lead = if is_early { timing.wait.0 - timing.wait.min(self.clock.last_turn).0 / 2 } else { 0 };
            let steps = slot.and_then(|_| self.steps_until(now, index, due, timing));
            let steps = steps.map(|steps| steps.saturating_sub(lead.div_ceil(timing.step.0.max(1))));
            self.streams[index].due = self.step + steps.unwrap_or(self.period().into());
        }
        skipped
    }

    /// Records that a slot closed without this peer. Unless it skipped the slot, it would be late again and again: slots do not wait
    /// for a straggler, and the others may have shorter rounds while they do not know its speed.
    pub(super) fn was_left_out(&mut self, slot: Slot) {
        let turn = self.clock.turns.get(usize::from(slot.stream)).copied().flatten();
        let was_late = self.drawn.contains(&slot.ordinal) && turn.is_some_and(|turn| !turn.is_skipped);
        if was_late && self.charter.link_budget.is_some() {
            self.clock.early_until = slot.ordinal.saturating_add(1 + EARLY_ROUNDS);
        }
    }

    /// When [`keep_time`](Self::keep_time) must be called again.
    pub(in crate::session) fn timeout(&self) -> Option<Time> {
        self.clock.timeout
    }

    /// Measures the exchanges of the slots that have closed.
    fn end_turns(&mut self, now: Time, round: Span, closed: &[u32]) {
        let wait = self.timing(round).wait;
        self.clock.turns.resize(closed.len(), None);
        for (turn, next) in self.clock.turns.iter_mut().zip(closed) {
            if let Some(ended) = turn.take_if(|turn| turn.ordinal != *next) {
                self.clock.exchange = now.since(ended.began + wait);
                self.clock.last_turn = now.since(ended.began);
            }
        }
    }

    fn timing(&self, round: Span) -> Timing {
        let (overlapping, exchange) = (self.charter.manifest.overlapping_slots() as u64, self.clock.exchange);
        // A member that was early measures a longer exchange. If it deducted all of that, it would stay early.
        let wait = Span(round.times(overlapping).0 / self.streams.len() as u64) - Span(exchange.0 / 8 * 7);
        let turn = wait + exchange;
        let grace = MIN_GRACE.max(Span(turn.0 / 4)).max(Span(self.speeds.awaited_step().times(3).0 / 2));
        Timing { wait, turn, grace, step: Span(self.step_time) }
    }

    /// Decides, once, to skip a slot that this peer would hold up.
    fn skips(&mut self, now: Time, index: usize, due: Time, timing: Timing, engine: Activity) -> bool {
        let has_others = self.contributors > 1 && self.speeds.total > 0;
        let Some(turn) = self.clock.turns[index].as_mut().filter(|turn| has_others && !turn.is_skipped)
        else {
            return false;
        };
        let ready = match engine {
            Activity::Busy(since) => now.max(since + timing.step),
            Activity::Idle if self.streams[index].steps == 0 => now + timing.step,
            Activity::Idle | Activity::Exchanging => return false,
        };
        turn.is_skipped = ready >= due + timing.grace;
        if turn.is_skipped {
            return true;
        }
        self.clock.wake_at(due + timing.grace);
        false
    }

    /// The steps before the contribution to a stream's open slot, or `None` if that is not foreseeable yet.
    fn steps_until(
        &mut self,
        now: Time,
        index: usize,
        due: Time,
        Timing { turn, grace, step, .. }: Timing,
    ) -> Option<u64> {
        match self.clock.turns[index] {
            // A late update would be in vain, unless the slot is still open because all others have skipped it too.
            Some(own) if own.is_skipped && step > grace && now < due + turn.times(2) => {
                self.clock.holds |= self.streams[index].steps > 0 && now + step >= due + turn + grace;
                self.clock.wake_at(due + turn.times(2));
                None
            }
            _ if now + step >= due + grace => Some(0),
            Some(_) => (due.since(now).0 + step.0 / 2).checked_div(step.0),
            None => None,
        }
    }
}

impl RoundClock {
    fn wake_at(&mut self, at: Time) {
        self.timeout = Some(self.timeout.map_or(at, |other| other.min(at)));
    }
}
