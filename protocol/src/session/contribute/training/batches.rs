//! The local schedule for one-byte methods, whose slots are batches of steps that all members take
//! together.
//!
//! Theta has no local state: it is the outer parameters with the batch's lists applied. So there is
//! nothing to merge, rebase or save, and each batch begins with theta <- outer.

use super::{Next, Training};
use crate::agreed::block::{Closing, Slot, Work as ClaimedWork};
use crate::agreed::membership::positions;
use crate::agreed::state::State;
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::session::event::Waiting;
use crate::session::machines::batch::Batch;
use crate::session::machines::worker::{Samples, Work};

impl Training {
    pub(super) fn has_batches(&self) -> bool {
        self.charter.manifest.method.is_lockstep()
    }

    /// The current batch.
    pub fn batch_mut(&mut self) -> Option<&mut Batch> {
        self.batch.as_mut()
    }

    /// The current batch.
    pub fn batch(&self) -> Option<&Batch> {
        self.batch.as_ref()
    }

    /// A slot opened.
    pub fn begin_batch(&mut self, batch: Batch) {
        self.batch = Some(batch);
        self.reset = true;
    }

    /// Records a step that this peer measured.
    pub fn measured(&mut self) {
        self.step += 1;
    }

    /// Records the duration of a batch of `steps` steps.
    pub fn batch_took(&mut self, steps: u32, span: Span) {
        self.measure(steps, span);
    }

    /// Adopts the state after a block.
    pub(super) fn apply_to_batch<'a>(
        &mut self,
        state: &State,
        closings: impl Iterator<Item = (&'a Closing, bool)>,
    ) {
        for (closing, _) in closings {
            self.streams[0].in_flight.retain(|flight| flight.ordinal > closing.slot.ordinal);
        }
        self.adopt(&state.control);
        self.streams[0].base = state.outer(0).clone();
    }

    pub(super) fn next_in_batch(&mut self, state: &State) -> Next {
        let Some(batch) = &mut self.batch else { return Next::Wait(Waiting::Turn) };
        // A pause may outlast the slot, so the listed samples are signed first.
        if self.finish_at.is_some() || self.paused && !batch.log().is_empty() {
            batch.end();
        }
        if let Some(why) = self.stopped {
            return Next::Wait(why);
        }
        if let Some(work) = self.next_audit(state) {
            return Next::Work(work);
        }
        let Some(batch) = &mut self.batch else { return Next::Wait(Waiting::Turn) };
        if !self.streams[0].in_flight.is_empty() {
            return Next::Wait(Waiting::Certificate);
        }
        if !self.member || !self.drawn.contains(&batch.slot.ordinal) {
            return Next::Wait(Waiting::Turn);
        }
        if batch.is_over() && !batch.log().is_empty() {
            return Next::Contribute(batch.slot);
        }
        if self.paused {
            return Next::Wait(Waiting::Paused);
        }
        match batch.due() {
            Some(step) => self.measure_step(step),
            None => Next::Wait(Waiting::Certificate),
        }
    }

    /// Whether the batch has ended without this peer, and the others wait for it to sign its earlier steps.
    pub(in crate::session) fn holds_up_batch(&self) -> bool {
        let is_due = |batch: &Batch| {
            batch.is_over() && batch.is_left_out() && self.drawn.contains(&batch.slot.ordinal)
        };
        self.batch.as_ref().is_some_and(is_due)
            && self.member
            && self.streams[0].in_flight.is_empty()
            && !self.has_no_samples()
    }

    /// Whether nothing of a batch is left to be contributed before leaving.
    pub(super) fn has_no_samples(&self) -> bool {
        self.batch.as_ref().is_none_or(|batch| batch.log().is_empty())
    }

    /// The next audit of another member's samples, at the same theta as this peer's own.
    fn next_audit(&mut self, state: &State) -> Option<Work> {
        let batch = self.batch.as_mut().filter(|_| !self.paused)?;
        let opening = batch.opening;
        std::iter::from_fn(|| batch.next_audit()).find_map(|(step, key)| {
            let leased = state.control.member(&key)?.positions();
            let samples = samples_at(&leased, step, self.charter.manifest.training.batch)?;
            Some(Work::Measure { opening, step, member: key, lists: Vec::new(), samples })
        })
    }

    fn measure_step(&mut self, step: u32) -> Next {
        let samples = self.samples_of(step);
        let Some(batch) = &mut self.batch else { return Next::Wait(Waiting::Turn) };
        let Some(samples) = samples else {
            // Its leases are used up.
            batch.end();
            return Next::Wait(Waiting::Turn);
        };
        let lists = batch.behind(step, self.given);
        self.given += lists.len() as u32;
        Next::Work(Work::Measure { opening: batch.opening, step, member: self.me, lists, samples })
    }

    /// A step's samples have a fixed position in this peer's leases, whatever was listed before. Private
    /// data has its own order, with one batch for each measured step.
    fn samples_of(&self, step: u32) -> Option<Samples> {
        let batch = u64::from(self.charter.manifest.training.batch);
        if self.charter.manifest.data.is_private() {
            return Some(Samples::Leased((self.step * batch..(self.step + 1) * batch).collect()));
        }
        samples_at(&positions(&self.leases), step, self.charter.manifest.training.batch)
    }

    /// The contribution to the current batch, and the work that it represents. The samples of unlisted
    /// steps are used up too, so that leases do not fragment.
    pub fn batch_contribution(&self) -> Option<(Slot, Vec<u8>, ClaimedWork)> {
        let batch = self.batch.as_ref()?;
        let log = batch.log();
        let last = log.last()?;
        let used = (u64::from(last) + 1) * u64::from(self.charter.manifest.training.batch);
        let steps = log.len() as u32;
        let work = ClaimedWork {
            steps,
            tokens: u64::from(steps) * self.tokens_per_step(),
            samples: match self.charter.manifest.data.is_private() {
                true => self.declared(),
                false => positions(&self.leases).first(used).joined(),
            },
            speed: self.speed(),
        };
        Some((batch.slot, log.encode(self.charter.manifest.method.period()), work))
    }
}

/// A step's samples among those that are leased, if there are this many.
fn samples_at(leased: &Positions, step: u32, batch: u32) -> Option<Samples> {
    let before = u64::from(step) * u64::from(batch);
    let end = before + u64::from(batch);
    let leased = leased.first(end);
    (leased.len() == end).then(|| Samples::Leased(leased.iter().skip(before as usize).collect()))
}
