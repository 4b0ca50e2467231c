//! The worker, which runs a session's compute commands on any engine.
//!
//! The protocol treats computation as I/O: a session requests [`Work`] with an output and receives
//! [`WorkDone`] as an input. [`Worker`] runs the commands on any [`Engine`], on its own thread in the
//! node and inline in the simulator, so that both run the same method code. [`Worker::start`] leaves the part of a command that
//! needs no engine to another thread.

mod engine;
mod exchange;
mod gradients;
mod lending;
mod range_check;
mod self_check;
mod sender;
mod speculation;
mod spot_check;
mod steps;
mod work;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use crate::agreed::block::Slot;
use crate::agreed::charter::Charter;
use crate::agreed::state::Array;
use crate::method::buffers::Buffers;
use crate::method::masking::FixedPoint;
use crate::method::{Method, co2};
use crate::model::layout::LayoutError;
use engine::{read, write};
use gradients::Gradients;
use lending::Lender;
use range_check::RangeCheck;
use sender::Sender;
use speculation::Speculation;
use steps::Steps;

pub use engine::{
    Engine, EngineFailure, Evaluation, Perturbation, Samples, difference, encoded_difference, merged,
    perturbed_loss,
};
pub use engine::{Flush, corrected, loaded_with, saved_with};
pub use work::{Work, WorkDone};

/// Runs commands on an engine.
pub struct Worker<E> {
    engine: E,
    method: Method,
    /// Each fragment as ranges of the engine's buffer, in the fragment's order.
    ranges: Vec<Vec<Range<usize>>>,
    /// The fragment of running statistics, which is sent exactly.
    statistics: Option<usize>,
    /// The number of values before any gradients and statistics.
    weights: usize,
    /// The format of updates, under secure aggregation.
    masked: Option<FixedPoint>,
    range_check: Arc<RangeCheck>,
    /// By fragment, the state of its exchanges, and the steps since its last update.
    senders: Vec<Lender<Sender>>,
    unsent_steps: Vec<u64>,
    /// Whether training goes on during an exchange, so that it gains from encoding on another thread.
    overlaps: bool,
    /// Whether the session has a `lookahead`.
    looks_ahead: bool,
    /// What was sent last, where it may be put back.
    sent: VecDeque<(Slot, Vec<u8>)>,
    /// The state for one-byte methods.
    speculation: Speculation,
    /// The state for EF21.
    gradients: Option<Gradients>,
    /// The state for FedProx and FedHyper.
    steps: Option<Steps>,
}

/// The rest of a command, which needs no engine. The worker's later commands may wait until it is finished or dropped.
pub struct Remainder {
    slot: Option<Slot>,
    finish: Box<dyn FnOnce() -> Result<WorkDone, EngineFailure> + Send>,
}

impl Remainder {
    /// The slot for which it encodes. Otherwise it completes a checkpoint.
    pub fn slot(&self) -> Option<Slot> {
        self.slot
    }

    /// Does the work, and returns the command's result.
    pub fn finish(self) -> WorkDone {
        (self.finish)().unwrap_or_else(WorkDone::Failed)
    }
}

impl<E: Engine> Worker<E> {
    /// Connects an engine to a session's layout.
    pub fn new(engine: E, charter: &Charter) -> Result<Worker<E>, LayoutError> {
        let tensors = engine.tensors();
        let tensors: Vec<(&str, usize, usize)> =
            tensors.iter().map(|(name, offset, len)| (name.as_str(), *offset, *len)).collect();
        let ranges = charter.layout.locate(&tensors)?;
        let steps = Steps::of(&charter.manifest, ranges.len());
        let buffers = Buffers::default();
        let senders = ranges.iter().enumerate().map(|(fragment, ranges)| {
            Lender::new(Sender::new(charter, fragment, ranges.iter().map(Range::len).sum(), buffers.clone()))
        });
        Ok(Worker {
            weights: charter.manifest.weights() as usize,
            masked: charter.is_masked().then(|| charter.manifest.fixed_point()),
            range_check: Arc::new(RangeCheck::new(&charter.manifest, engine.named_tensors(), ranges.clone())),
            engine,
            method: charter.manifest.method.clone(),
            senders: senders.collect(),
            unsent_steps: vec![0; ranges.len()],
            overlaps: charter.manifest.trains_during_exchanges() && !charter.is_masked(),
            looks_ahead: charter.manifest.lookahead().is_some(),
            ranges,
            statistics: charter.manifest.statistics_fragment().map(|(fragment, _)| fragment),
            sent: VecDeque::new(),
            speculation: Speculation::new(charter.step_rule()),
            gradients: Gradients::of(&charter.manifest),
            steps,
        })
    }

    /// The engine.
    pub fn engine(&mut self) -> &mut E {
        &mut self.engine
    }

    /// Runs one command.
    pub fn execute(&mut self, work: Work) -> WorkDone {
        self.try_execute(work).unwrap_or_else(WorkDone::Failed)
    }

    /// Runs the part of a command that needs the engine. If there is a remainder, the result is [`WorkDone::Applied`] for now,
    /// and the session gets the remainder's through [`Input::RemainderDone`](crate::session::event::Input::RemainderDone).
    pub fn start(&mut self, work: Work) -> (WorkDone, Option<Remainder>) {
        let started = match work {
            Work::Encode { slot, outer, codec, noise, .. }
                if self.overlaps && self.statistics != Some(slot.stream.into()) =>
            {
                self.start_encoding(slot, outer, codec, noise).map(|rest| (WorkDone::Applied, Some(rest)))
            }
            Work::Save => self.save().map(|(bytes, flush)| match flush {
                None => (WorkDone::Saved(bytes), None),
                Some(flush) => {
                    let finish = Box::new(|| flush().map(|()| WorkDone::Saved(bytes)));
                    (WorkDone::Applied, Some(Remainder { slot: None, finish }))
                }
            }),
            work => Ok((self.execute(work), None)),
        };
        started.unwrap_or_else(|failure| (WorkDone::Failed(failure), None))
    }

    fn try_execute(&mut self, work: Work) -> Result<WorkDone, EngineFailure> {
        match work {
            Work::Train { samples, progress } => {
                let losses = match (&mut self.gradients, &mut self.steps) {
                    (Some(gradients), _) => gradients.add(&mut self.engine, &samples, progress.len())?,
                    (None, Some(steps)) => {
                        steps.train(&mut self.engine, &self.ranges, &samples, &progress)?
                    }
                    (None, None) => self.engine.train(&samples, &progress)?,
                };
                self.unsent_steps.iter_mut().for_each(|steps| *steps += losses.len() as u64);
                Ok(WorkDone::Trained(losses))
            }
            Work::Encode { slot, outer, estimate, codec, noise } => {
                let done = match &mut self.gradients {
                    Some(gradients) => {
                        let bytes =
                            gradients.encode(&self.ranges[usize::from(slot.stream)], estimate, noise)?;
                        WorkDone::Encoded { slot, bytes }
                    }
                    None => self.encode(slot, outer, codec, noise)?,
                };
                if let WorkDone::Encoded { bytes, .. } = &done {
                    self.keep(slot, bytes);
                }
                Ok(done)
            }
            Work::Merge { fragment, outer, alpha, lookahead } => {
                self.merge(fragment, &outer, alpha, lookahead)
            }
            // Adding the others' change could make a variance negative.
            Work::Rebase { fragment, .. } if self.statistics == Some(fragment) => Ok(WorkDone::Applied),
            Work::Rebase { fragment, base, now } => self.rebase(fragment, &base, &now),
            Work::Begin { fragment, outer } => {
                let outer = outer.to_vec();
                self.steps.iter_mut().for_each(|steps| steps.begin(fragment, &outer));
                self.write(fragment, &outer)
            }
            Work::Follow { rounds } => {
                self.steps.iter_mut().for_each(|steps| steps.follow(&rounds));
                Ok(WorkDone::Applied)
            }
            Work::PutBack { slot } => self.put_back(slot),
            Work::ResetOptimizer => self.engine.reset_optimizer().map(|()| WorkDone::Applied),
            Work::Reset { outer, forget } => self.reset(&outer, forget),
            Work::Measure { opening, step, member, lists, samples } => {
                self.apply_lists(&opening, &lists)?;
                self.measure(&opening, step, member, &samples)
            }
            Work::Evaluate { .. } if !self.engine.has_validation_set() => Ok(WorkDone::Applied),
            Work::Evaluate { outer, samples } => self.evaluate(&outer, samples),
            Work::ScaleRates(factor) => self.engine.scale_learning_rates(factor).map(|()| WorkDone::Applied),
            Work::SpotCheck { fragment, outer, update, samples } => {
                self.spot_check(fragment, &outer, &update, &samples)
            }
            Work::Save => {
                let (bytes, flush) = self.save()?;
                flush.map_or(Ok(()), |flush| flush()).map(|()| WorkDone::Saved(bytes))
            }
            Work::Restore(bytes) => self.restore(&bytes),
        }
    }

    fn reset(&mut self, outer: &[Array], forget: bool) -> Result<WorkDone, EngineFailure> {
        let mut is_damaged = false;
        for (sender, length) in self.senders.iter().zip(self.lengths()) {
            let mut sender = sender.lend();
            is_damaged |= sender.check.as_mut().is_some_and(|check| std::mem::take(&mut check.has_dropped));
            // The residual offsets a lookahead, which theta now loses.
            match forget || self.looks_ahead {
                true => sender.set_residual(|| vec![0.0; length]),
                false => sender.not_counted(),
            }
        }
        if is_damaged {
            self.engine.reset_optimizer()?;
        }
        self.begin_speculation(outer);
        if let Some(steps) = &mut self.steps {
            outer.iter().enumerate().for_each(|(at, outer)| steps.begin(at, &outer.to_vec()));
        }
        self.gradients.iter_mut().for_each(|gradients| gradients.drop_work(forget));
        self.write_all(outer)
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        self.ranges.iter().map(|ranges| ranges.iter().map(Range::len).sum())
    }

    /// The engine's state followed by the residuals. The pending residual of an undecided contribution
    /// is not saved, so a restarted peer does not know it.
    fn save(&mut self) -> Result<(Vec<u8>, Option<Flush>), EngineFailure> {
        if self.method.is_lockstep() {
            // There is no local state to save.
            return Ok((Vec::new(), None));
        }
        if !self.engine.loads_checkpoints() {
            return Ok((self.engine.save()?, None));
        }
        let momentum = self.gradients.as_ref().map(Gradients::saved);
        let senders: Vec<_> = self.senders.iter().map(Lender::lend).collect();
        let residuals: Vec<_> = senders.iter().filter_map(|sender| sender.counted_residual()).collect();
        let arrays: Vec<&[f32]> = residuals.iter().map(AsRef::as_ref).chain(momentum.as_deref()).collect();
        self.engine.start_saving(&arrays)
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<WorkDone, EngineFailure> {
        if self.method.is_lockstep() {
            return Ok(WorkDone::Applied);
        }
        let momentum = self.gradients.as_ref().map(Gradients::saved_len);
        let lengths: Vec<usize> =
            self.lengths().filter(|_| self.method.feedback().is_some()).chain(momentum).collect();
        let mut arrays = self.engine.load_with(bytes, &lengths)?;
        self.gradients.iter_mut().for_each(|gradients| gradients.restore(arrays.pop().unwrap_or_default()));
        for (sender, values) in self.senders.iter().zip(arrays) {
            sender.lend().set_residual(|| values);
        }
        Ok(WorkDone::Applied)
    }

    /// What is sent stays at hand while its slot may close without it: until the method's window closed, and
    /// the one slot more that is encoded before this peer hears of it.
    fn keep(&mut self, slot: Slot, bytes: &[u8]) {
        let window = self.method.window() as usize;
        if window > 1 {
            self.sent.retain(|(sent, _)| *sent != slot);
            self.sent.push_back((slot, bytes.to_vec()));
            self.sent.drain(..self.sent.len().saturating_sub(window + 1));
        }
    }

    fn put_back(&mut self, slot: Slot) -> Result<WorkDone, EngineFailure> {
        let other = |reason: &str| EngineFailure::Other(reason.into());
        let sent = self.sent.iter().find(|(sent, _)| *sent == slot);
        let (_, bytes) = sent.ok_or_else(|| other("the update that was sent is no longer available"))?;
        let (bytes, fragment) = (bytes.clone(), usize::from(slot.stream));
        let mut theta = self.read(fragment)?;
        let added = co2::put_back(&mut theta, self.codec()?, &bytes);
        added.map_err(|error| other(&format!("the update that was sent cannot be decoded: {error}")))?;
        self.write(fragment, &theta)
    }

    fn evaluate(&mut self, outer: &[Array], samples: Option<u64>) -> Result<WorkDone, EngineFailure> {
        let fragments = 0..self.ranges.len();
        let theta = fragments.map(|fragment| self.read(fragment)).collect::<Result<Vec<_>, _>>()?;
        self.write_all(outer)?;
        let evaluation = self.engine.evaluate(samples);
        for (fragment, values) in theta.iter().enumerate() {
            self.write(fragment, values)?;
        }
        Ok(WorkDone::Evaluated(evaluation?))
    }

    fn read(&mut self, fragment: usize) -> Result<Vec<f32>, EngineFailure> {
        read(&mut self.engine, &self.ranges[fragment])
    }

    fn write(&mut self, fragment: usize, values: &[f32]) -> Result<WorkDone, EngineFailure> {
        write(&mut self.engine, &self.ranges[fragment], values)?;
        Ok(WorkDone::Applied)
    }

    fn write_all(&mut self, outer: &[Array]) -> Result<WorkDone, EngineFailure> {
        for (fragment, array) in outer.iter().enumerate() {
            self.write(fragment, &array.to_vec())?;
        }
        Ok(WorkDone::Applied)
    }
}

#[cfg(test)]
mod tests;
