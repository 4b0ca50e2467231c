//! The schedule by time: every member contributes at about the same moment, with the steps that it has managed.
//!
//! Blocks are the common clock. A slot's *turn* begins with the block that closes the one before it. Members then train for the
//! rest of the round's least length, so if exchanges take longer than that, they follow each other without a gap. A member that
//! cannot be ready in time tells the voters that it skips the slot, and its work goes into the next one.
//!
//! The clock only moves the steps at which updates are due. When the owner sets a period, it stops, and the schedule by steps remains.

use super::Next;
use super::shared::Shared;
use super::steps::{Ahead, Steps, open_slot};
use crate::agreed::block::Slot;
use crate::agreed::membership::ControlPage;
use crate::agreed::state::State;
use crate::basics::time::{Span, Time};

/// A member may always be this late. It covers one command of the engine.
const MIN_GRACE: Span = Span::millis(200);

/// After an update that came too late, a member contributes early in this many rounds. Voters wait for it again after three.
const EARLY_ROUNDS: u32 = 4;

#[derive(Debug)]
pub(super) struct Timed {
    /// Sends and merges the updates, at the steps that the clock makes due.
    pub steps: Steps,
    overlapping_slots: usize,
    /// The least length of a round. It is `None` once the owner has set a period, and while a lone member must be repeatable.
    pub round: Option<Span>,
    /// By stream, the open slot's turn, once it has begun.
    turns: Vec<Option<Turn>>,
    /// In the last turn, the time from when contributions were due until their block.
    exchange: Span,
    /// Whether this peer starts no step, because that would make it skip two slots in a row.
    holds: bool,
    /// The length of the last turn.
    last_turn: Span,
    /// This peer contributes early to the slots before this ordinal.
    early_until: u32,
    /// When a decision changes without any input.
    pub timeout: Option<Time>,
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

impl Timed {
    pub(super) fn new(steps: Steps, overlapping_slots: usize) -> Timed {
        Timed {
            steps,
            overlapping_slots,
            round: None,
            turns: Vec::new(),
            exchange: Span::ZERO,
            holds: false,
            last_turn: Span::ZERO,
            early_until: 0,
            timeout: None,
        }
    }

    pub(super) fn next(&self, shared: &mut Shared, state: &State) -> Next {
        let ahead = match self.round {
            _ if self.holds => Ahead::NoStep,
            Some(_) => Ahead::Unlimited,
            None => Ahead::UpToOverrun,
        };
        self.steps.next(shared, state, ahead)
    }

    /// Adopts the state after a block, which has `closed` these slots with or without this peer.
    pub(super) fn apply(&mut self, shared: &mut Shared, state: &State, closed: &[(Slot, bool)]) {
        // A peer that was left out without skipping would be late again and again: slots do not wait for a straggler, and the others
        // may have shorter rounds while they do not know its speed.
        for (slot, _) in closed.iter().filter(|(_, counted)| !counted) {
            let turn = self.turns.get(usize::from(slot.stream)).copied().flatten();
            let was_late = shared.drawn.contains(&slot.ordinal) && turn.is_some_and(|turn| !turn.is_skipped);
            if was_late && shared.charter.link_budget.is_some() {
                self.early_until = slot.ordinal.saturating_add(1 + EARLY_ROUNDS);
            }
        }
        self.steps.apply(shared, state, closed);
        self.set_round(shared, &state.control);
    }

    pub(super) fn set_round(&mut self, shared: &Shared, control: &ControlPage) {
        self.round = shared.speeds.round(&shared.charter, control);
    }

    /// Sets the steps at which contributions are due, from the time. Returns the slots that this peer now skips.
    pub(super) fn keep_time(
        &mut self,
        shared: &mut Shared,
        now: Time,
        state: &State,
        engine: Activity,
    ) -> Vec<Slot> {
        (self.holds, self.timeout) = (false, None);
        let Some(round) = self.round.filter(|_| shared.why_wait().is_none() && shared.finish_at.is_none())
        else {
            self.turns.clear();
            return Vec::new();
        };
        let (closed, overlapping) = (&state.control.closed, self.overlapping_slots);
        self.end_turns(shared, now, round, closed);
        let timing = self.timing(shared, round);
        let mut order: Vec<usize> = (0..closed.len()).collect();
        order.sort_by_key(|index| closed[*index]);
        // Streams that overlap would drift apart without a limit.
        let latest = closed[order[0]].saturating_add(1);
        let (mut due, mut skipped) = (now, Vec::new());
        for (place, index) in order.into_iter().enumerate() {
            let turn = Turn { ordinal: closed[index], began: now, is_skipped: false };
            due = match place < overlapping && closed[index] <= latest {
                true => self.turns[index].get_or_insert(turn).began + timing.wait,
                false => due.max(now) + Span(timing.turn.0 / overlapping as u64),
            };
            let slot = open_slot(shared, index, state);
            skipped.extend(slot.filter(|_| self.skips(shared, now, index, due, timing, engine)));
            let is_early = closed[index] < self.early_until;
            let lead = if is_early { timing.wait.0 - timing.wait.min(self.last_turn).0 / 2 } else { 0 };
            let steps = slot.and_then(|_| self.steps_until(shared, now, index, due, timing));
            let steps = steps.map(|steps| steps.saturating_sub(lead.div_ceil(timing.step.0.max(1))));
            shared.streams[index].due = shared.step + steps.unwrap_or(shared.period().into());
        }
        skipped
    }

    /// Measures the exchanges of the slots that have closed.
    fn end_turns(&mut self, shared: &Shared, now: Time, round: Span, closed: &[u32]) {
        let wait = self.timing(shared, round).wait;
        self.turns.resize(closed.len(), None);
        for (turn, next) in self.turns.iter_mut().zip(closed) {
            if let Some(ended) = turn.take_if(|turn| turn.ordinal != *next) {
                self.exchange = now.since(ended.began + wait);
                self.last_turn = now.since(ended.began);
            }
        }
    }

    fn timing(&self, shared: &Shared, round: Span) -> Timing {
        let (overlapping, exchange) = (self.overlapping_slots as u64, self.exchange);
        // A member that was early measures a longer exchange. If it deducted all of that, it would stay early.
        let wait = Span(round.times(overlapping).0 / shared.streams.len() as u64) - Span(exchange.0 / 8 * 7);
        let turn = wait + exchange;
        let grace = MIN_GRACE.max(Span(turn.0 / 4)).max(Span(shared.speeds.awaited_step().times(3).0 / 2));
        Timing { wait, turn, grace, step: Span(shared.step_time) }
    }

    /// Decides, once, to skip a slot that this peer would hold up.
    fn skips(
        &mut self,
        shared: &Shared,
        now: Time,
        index: usize,
        due: Time,
        timing: Timing,
        engine: Activity,
    ) -> bool {
        let has_others = shared.contributors > 1 && shared.speeds.total > 0;
        let Some(turn) = self.turns[index].as_mut().filter(|turn| has_others && !turn.is_skipped) else {
            return false;
        };
        let ready = match engine {
            Activity::Busy(since) => now.max(since + timing.step),
            Activity::Idle if shared.streams[index].steps == 0 => now + timing.step,
            Activity::Idle | Activity::Exchanging => return false,
        };
        turn.is_skipped = ready >= due + timing.grace;
        if turn.is_skipped {
            return true;
        }
        self.wake_at(due + timing.grace);
        false
    }

    /// The steps before the contribution to a stream's open slot, or `None` if that is not foreseeable yet.
    fn steps_until(
        &mut self,
        shared: &Shared,
        now: Time,
        index: usize,
        due: Time,
        Timing { turn, grace, step, .. }: Timing,
    ) -> Option<u64> {
        match self.turns[index] {
            // A late update would be in vain, unless the slot is still open because all others have skipped it too.
            Some(own) if own.is_skipped && step > grace && now < due + turn.times(2) => {
                self.holds |= shared.streams[index].steps > 0 && now + step >= due + turn + grace;
                self.wake_at(due + turn.times(2));
                None
            }
            _ if now + step >= due + grace => Some(0),
            Some(_) => (due.since(now).0 + step.0 / 2).checked_div(step.0),
            None => None,
        }
    }

    fn wake_at(&mut self, at: Time) {
        self.timeout = Some(self.timeout.map_or(at, |other| other.min(at)));
    }
}
