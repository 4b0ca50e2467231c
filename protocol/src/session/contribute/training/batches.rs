//! The schedule of the one-byte methods, whose slots are batches of steps that all members take
//! together. A peer contributes the log of its listed samples when the batch is over.
//!
//! Theta has no local state: it is the outer parameters with the batch's lists applied. So there is
//! nothing to merge, rebase or save, and each batch begins with theta <- outer.

use super::shared::Shared;
use super::{Next, Schedule, Training};
use crate::agreed::block::{Slot, Work as ClaimedWork};
use crate::agreed::membership::positions;
use crate::agreed::state::State;
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::session::event::Waiting;
use crate::session::machines::batch::Batch;
use crate::session::machines::worker::{Samples, Work};

#[derive(Debug)]
pub(super) struct Batches {
    max_steps: u32,
    current: Option<Box<Batch>>,
    /// The number of its lists that have been applied to theta.
    applied: u32,
}

impl Batches {
    pub(super) fn new(max_steps: u32) -> Batches {
        Batches { max_steps, current: None, applied: 0 }
    }

    pub(super) fn next(&mut self, shared: &mut Shared, state: &State) -> Next {
        if let Some(work) = self.settle(shared, state) {
            return Next::Work(work);
        }
        let Some(batch) = &mut self.current else { return Next::Wait(Waiting::Turn) };
        // A pause may outlast the slot, so the listed samples are signed first.
        if shared.finish_at.is_some() || shared.is_paused() && !batch.log().is_empty() {
            batch.end();
        }
        if let Some(why) = shared.stopped {
            return Next::Wait(why);
        }
        if !shared.is_paused()
            && let Some(work) = next_audit(shared, batch, state)
        {
            return Next::Work(work);
        }
        if !shared.streams[0].in_flight.is_empty() {
            return Next::Wait(Waiting::Certificate);
        }
        if !shared.certified.is_member || !shared.drawn.contains(&batch.slot.ordinal) {
            return Next::Wait(Waiting::Turn);
        }
        if batch.is_over() && !batch.log().is_empty() {
            return Next::Contribute(batch.slot);
        }
        if shared.is_paused() {
            return Next::Wait(Waiting::Paused);
        }
        let Some(step) = batch.due() else { return Next::Wait(Waiting::Certificate) };
        let Some(samples) = own_samples(shared, step) else {
            // Its leases are used up.
            batch.end();
            return Next::Wait(Waiting::Turn);
        };
        let lists = batch.behind(step, self.applied);
        self.applied += lists.len() as u32;
        Next::Work(Work::Measure { opening: batch.opening, step, member: shared.me, lists, samples })
    }

    /// The reset of theta to the outer parameters, if one is due.
    pub(super) fn settle(&mut self, shared: &mut Shared, state: &State) -> Option<Work> {
        let reset = shared.settle(state)?;
        self.applied = 0;
        self.current.iter_mut().for_each(|batch| batch.was_reset());
        Some(reset)
    }

    /// Adopts the state after a block, which has `closed` these slots.
    pub(super) fn apply(shared: &mut Shared, state: &State, closed: &[(Slot, bool)]) {
        for (slot, _) in closed {
            shared.close(*slot);
        }
        shared.adopt(&state.control);
        shared.streams[0].base = state.outer(0).clone();
    }

    pub(super) fn why_wait(&self, shared: &Shared) -> Option<Waiting> {
        let has_finished =
            shared.finish_at.is_some() && self.current.as_ref().is_none_or(|batch| batch.log().is_empty());
        shared.halted().or((!shared.has_turn() || has_finished).then_some(Waiting::Turn))
    }
}

/// What `session::one_byte` needs to step through a batch.
impl Training {
    /// The current batch.
    pub(crate) fn batch(&self) -> Option<&Batch> {
        if let Schedule::Batches(batches) = &self.schedule { batches.current.as_deref() } else { None }
    }

    /// The current batch.
    pub(crate) fn batch_mut(&mut self) -> Option<&mut Batch> {
        if let Schedule::Batches(batches) = &mut self.schedule {
            batches.current.as_deref_mut()
        } else {
            None
        }
    }

    /// A slot opened.
    pub(crate) fn begin_batch(&mut self, batch: Batch) {
        if let Schedule::Batches(batches) = &mut self.schedule {
            (batches.current, self.shared.reset) = (Some(Box::new(batch)), true);
        }
    }

    /// Records a step that this peer measured.
    pub(crate) fn measured(&mut self) {
        self.shared.step += 1;
    }

    /// Records the duration of a batch of `steps` steps.
    pub(crate) fn batch_took(&mut self, steps: u32, span: Span) {
        self.shared.measure(steps, span);
    }

    /// Whether the batch has ended without this peer, and the others wait for it to sign its earlier steps.
    pub(in crate::session) fn holds_up_batch(&self) -> bool {
        let Some(batch) = self.batch().filter(|batch| batch.is_over() && batch.is_left_out()) else {
            return false;
        };
        self.shared.certified.is_member
            && self.shared.drawn.contains(&batch.slot.ordinal)
            && self.shared.streams[0].in_flight.is_empty()
            && !batch.log().is_empty()
    }

    /// The contribution to the current batch, and the work that it represents. The samples of unlisted
    /// steps are used up too, so that leases do not fragment.
    pub(crate) fn batch_contribution(&self) -> Option<(Slot, Vec<u8>, ClaimedWork)> {
        let Schedule::Batches(Batches { current: Some(batch), max_steps, .. }) = &self.schedule else {
            return None;
        };
        let (shared, log) = (&self.shared, batch.log());
        let used = (u64::from(log.last()?) + 1) * u64::from(shared.charter.manifest.training.batch);
        let steps = log.len() as u32;
        let work = ClaimedWork {
            steps,
            tokens: u64::from(steps) * shared.tokens_per_step(),
            samples: match shared.charter.manifest.data.is_private() {
                true => shared.declared(),
                false => positions(&shared.certified.leases).first(used).joined(),
            },
            speed: shared.speed(),
        };
        Some((batch.slot, log.encode(*max_steps), work))
    }
}

/// The next audit of another member's samples, at the same theta as this peer's own.
fn next_audit(shared: &Shared, batch: &mut Batch, state: &State) -> Option<Work> {
    let opening = batch.opening;
    std::iter::from_fn(|| batch.next_audit()).find_map(|(step, key)| {
        let leased = state.control.member(&key)?.positions();
        let samples = samples_at(&leased, step, shared.charter.manifest.training.batch)?;
        Some(Work::Measure { opening, step, member: key, lists: Vec::new(), samples })
    })
}

/// A step's samples have a fixed position in this peer's leases, whatever was listed before. Private
/// data has its own order, with one batch for each measured step.
fn own_samples(shared: &Shared, step: u32) -> Option<Samples> {
    let batch = shared.charter.manifest.training.batch;
    if shared.charter.manifest.data.is_private() {
        let first = shared.step * u64::from(batch);
        return Some(Samples::Leased((first..first + u64::from(batch)).collect()));
    }
    samples_at(&positions(&shared.certified.leases), step, batch)
}

/// A step's samples among those that are leased, if there are this many.
fn samples_at(leased: &Positions, step: u32, batch: u32) -> Option<Samples> {
    let before = u64::from(step) * u64::from(batch);
    let end = before + u64::from(batch);
    let leased = leased.first(end);
    (leased.len() == end).then(|| Samples::Leased(leased.iter().skip(before as usize).collect()))
}
