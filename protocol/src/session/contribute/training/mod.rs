//! A peer's local training, which decides what its engine does next. Its state is never replicated and never trusted.
//!
//! A session runs one of five schedules. Each is a type in its own file, and its `next` says when an update is sent:
//!
//! | Schedule | Methods | An update is sent |
//! |---|---|---|
//! | `steps` | Streaming DiLoCo, SparseLoCo, TernLoCo, EF21 | every H steps, one fragment after the other |
//! | `timed` | Streaming DiLoCo, TernLoCo | at the end of a round's time, with the steps that fitted into it |
//! | `co2` | CO2 | every H steps, while the previous round is still being decided |
//! | `batches` | SPSA, FZOO | at the end of a batch of steps that all members take together |
//! | `assignments` | FedCompass | after the steps that the coordinator has assigned |
//!
//! This file passes events on to the schedule. All five work on the leases, pauses and counters in `shared`.

mod accounting;
mod assignments;
mod batches;
mod co2;
mod commands;
mod phase;
mod saved;
mod shared;
mod steps;
#[cfg(test)]
mod tests;
mod timed;

pub use saved::SavedTraining;
pub(super) use timed::Activity;

use std::sync::Arc;

use super::worker::Work;
use crate::agreed::block::{Closing, Slot, Work as ClaimedWork};
use crate::agreed::charter::Charter;
use crate::agreed::membership::ControlPage;
use crate::agreed::schedule::ScheduleSettings;
use crate::agreed::state::State;
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::event::Waiting;
use assignments::Assignments;
use batches::Batches;
use co2::Co2;
use saved::InTheta;
use shared::Shared;
use steps::{Ahead, Steps};
use timed::Timed;

/// The local side of the method.
#[derive(Debug)]
pub struct Training {
    shared: Shared,
    schedule: Schedule,
}

#[derive(Debug)]
enum Schedule {
    Steps(Steps),
    Timed(Timed),
    Co2(Co2),
    Batches(Batches),
    Assignments(Assignments),
}

/// What the engine should do next.
#[derive(Debug)]
pub enum Next {
    /// Run this command.
    Work(Work),
    /// The batch of steps is over: nothing has to be computed for the contribution to its slot.
    Contribute(Slot),
    /// Nothing, because of this.
    Wait(Waiting),
}

impl Training {
    /// A peer whose theta is not set yet: its first command is a reset to the outer parameters.
    pub fn new(charter: Arc<Charter>, me: PeerKey, state: &State) -> Training {
        let schedule = match charter.schedule {
            ScheduleSettings::Steps(settings) => Schedule::Steps(Steps::new(settings)),
            ScheduleSettings::Timed { steps, overlapping_slots } => {
                Schedule::Timed(Timed::new(Steps::new(steps), overlapping_slots))
            }
            ScheduleSettings::Co2 { open_slots } => Schedule::Co2(Co2::new(open_slots)),
            ScheduleSettings::Batches { max_steps } => Schedule::Batches(Batches::new(max_steps)),
            ScheduleSettings::Assignments => Schedule::Assignments(Assignments::default()),
        };
        let mut training = Training { shared: Shared::new(charter, me), schedule };
        training.align(state);
        training.shared.adrift = false;
        training
    }

    /// What the engine should do now; nothing else is in progress.
    pub fn next(&mut self, state: &State) -> Next {
        let shared = &mut self.shared;
        match &mut self.schedule {
            Schedule::Steps(steps) => steps.next(shared, state, Ahead::UpToOverrun),
            Schedule::Timed(timed) => timed.next(shared, state),
            Schedule::Co2(co2) => co2.next(shared, state),
            Schedule::Batches(batches) => batches.next(shared, state),
            Schedule::Assignments(assignments) => assignments.next(shared, state),
        }
    }

    /// The pending changes that theta needs before a final checkpoint, even if they are not due yet.
    pub(crate) fn settle(&mut self, state: &State) -> Option<Work> {
        match &mut self.schedule {
            Schedule::Co2(co2) => co2.settle(&mut self.shared, state),
            Schedule::Batches(batches) => batches.settle(&mut self.shared, state),
            _ => self.shared.settle(state),
        }
    }

    /// Adopts the state after a block. Each of its `closings` comes with whether it counts this peer.
    pub fn apply<'a>(&mut self, state: &State, closings: impl Iterator<Item = (&'a Closing, bool)>) {
        let closed: Vec<_> = closings.map(|(closing, counted)| (closing.slot, counted)).collect();
        let shared = &mut self.shared;
        match &mut self.schedule {
            Schedule::Steps(steps) => steps.apply(shared, state, &closed),
            Schedule::Timed(timed) => timed.apply(shared, state, &closed),
            Schedule::Co2(co2) => co2.apply(shared, state, &closed),
            Schedule::Batches(_) => Batches::apply(shared, state, &closed),
            Schedule::Assignments(_) => Assignments::apply(shared, state),
        }
    }

    /// Adopts `state` without history: at the start, after a snapshot, after joining. What was in flight may
    /// have been counted on the way, so the residual is unknown.
    pub(crate) fn align(&mut self, state: &State) {
        self.shared.adopt(&state.control);
        self.compare_speeds(&state.control);
        self.shared.forget = true;
        self.start_over(state);
    }

    /// Drops all uncounted work, and begins again from the outer parameters.
    pub(crate) fn start_over(&mut self, state: &State) {
        self.shared.start_over(state);
        if let Schedule::Co2(co2) = &mut self.schedule {
            co2.drop_work();
        }
    }

    /// Updates what follows from the members' speeds, after a new measurement of this peer's own.
    pub(in crate::session) fn compare_speeds(&mut self, control: &ControlPage) {
        self.shared.compare_speeds(control);
        if let Schedule::Timed(timed) = &mut self.schedule {
            timed.set_round(&self.shared, control);
        }
    }

    /// Records the members selected for each open slot, stream 0 first.
    pub fn set_draws(&mut self, draws: &[(u32, Vec<PeerKey>)]) {
        let shared = &mut self.shared;
        shared.contributors = draws.first().map_or(1, |(_, drawn)| drawn.len().max(1) as u32);
        let mine = draws.iter().filter(|(_, drawn)| drawn.binary_search(&shared.me).is_ok());
        let rested = shared.drawn.is_empty();
        shared.drawn = mine.map(|(ordinal, _)| *ordinal).collect();
        if rested && let Schedule::Steps(steps) | Schedule::Timed(Timed { steps, .. }) = &self.schedule {
            steps.begin_turn(shared);
        }
    }

    /// The contribution to `slot` is on its way.
    pub fn announced(&mut self, slot: Slot, work: ClaimedWork) {
        self.shared.announced(slot, work);
        if let Schedule::Co2(co2) = &mut self.schedule {
            co2.announced();
        }
    }

    /// Takes over a contribution that was signed before a restart and not decided yet.
    pub(crate) fn restore_announced(&mut self, slot: Slot, work: ClaimedWork) {
        self.shared.restore_announced(slot, work);
        if let Schedule::Co2(co2) = &mut self.schedule {
            // The checkpoint may hold the same work.
            self.shared.drop_work();
            co2.drop_work();
        }
    }

    /// The state to save; theta must be settled.
    pub(crate) fn save(&self) -> SavedTraining {
        self.shared.save(if let Schedule::Co2(co2) = &self.schedule { co2.in_theta() } else { InTheta::All })
    }

    /// Resumes from a checkpoint in `state`, with theta and the optimizer restored by the engine.
    ///
    /// If a contribution of this peer was counted since (or may have been), or the lease behind the
    /// uncounted work moved on, theta <- outer and only the optimizer state is kept. Otherwise theta is
    /// rebased: the next contribution carries the uncounted work, once.
    pub(crate) fn restore(&mut self, saved: SavedTraining, state: &State, counted_since: bool) {
        self.shared.step = saved.step;
        self.start_over(state);
        self.shared.forget = counted_since;
        if counted_since || !self.shared.can_resume(&saved, state) {
            return;
        }
        match &mut self.schedule {
            Schedule::Co2(co2) => co2.resume(&mut self.shared, saved),
            // Theta never holds local work.
            Schedule::Batches(_) => {}
            Schedule::Steps(steps) if steps.settings.stays_at_outer => {}
            _ => self.shared.resume_and_rebase(saved, state),
        }
    }

    /// Advances the clock of timed rounds. Returns the slots that this peer now skips.
    pub(in crate::session) fn keep_time(&mut self, now: Time, state: &State, engine: Activity) -> Vec<Slot> {
        let Schedule::Timed(timed) = &mut self.schedule else { return Vec::new() };
        timed.keep_time(&mut self.shared, now, state, engine)
    }

    /// When [`keep_time`](Self::keep_time) must be called again.
    pub(in crate::session) fn timeout(&self) -> Option<Time> {
        if let Schedule::Timed(timed) = &self.schedule { timed.timeout } else { None }
    }

    /// How long this peer works on a slot, once it knows.
    pub(crate) fn slot_time(&self) -> Option<Span> {
        let shared = &self.shared;
        match self.schedule {
            Schedule::Timed(Timed { round: Some(round), .. }) => shared.speeds.slot_time(round),
            _ => (shared.step_time > 0).then(|| Span(shared.step_time).times(shared.period().into())),
        }
    }

    /// Why this peer takes no steps, whatever the state of its slots.
    pub(in crate::session) fn why_wait(&self) -> Option<Waiting> {
        match &self.schedule {
            Schedule::Batches(batches) => batches.why_wait(&self.shared),
            _ => self.shared.why_wait(),
        }
    }

    /// Completes the slot of stream 0 that this peer has begun, if any, and starts no other.
    pub(crate) fn finish(&mut self) {
        let shared = &mut self.shared;
        let has_begun = shared.streams[0].steps > 0;
        if has_begun && let Schedule::Timed(Timed { round: Some(_), .. }) = self.schedule {
            shared.streams.iter_mut().for_each(|stream| stream.due = shared.step);
        }
        shared.finish_at = Some(if has_begun { shared.streams[0].due } else { shared.step });
    }

    /// Whether `finish` is complete: nothing more is trained and nothing waits for a block.
    pub(crate) fn is_finished(&self) -> bool {
        let has_delivered = match self.schedule {
            Schedule::Assignments(_) => Assignments::has_delivered(&self.shared),
            _ => self.why_wait().is_some() && !self.is_in_flight(),
        };
        self.shared.finish_at.is_some() && has_delivered
    }
}
