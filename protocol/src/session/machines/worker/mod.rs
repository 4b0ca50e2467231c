//! The worker, which runs a session's compute commands on any engine.
//!
//! The protocol treats computation as I/O: a session requests [`Work`] with an output and receives
//! [`WorkDone`] as an input. [`Worker`] runs the commands on any [`Engine`], on its own thread in the
//! node and inline in the simulator, so that both run the same method code.

mod engine;
#[allow(unreachable_pub)]
mod gradients;
mod in_flight;
mod self_check;
mod speculation;
mod spot_check;
#[allow(unreachable_pub)]
mod steps;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use crate::agreed::block::Slot;
use crate::agreed::charter::Charter;
use crate::agreed::state::Array;
use crate::method::codec::Codec;
use crate::method::{Method, Residual, streaming_diloco};
use crate::model::layout::LayoutError;
use engine::{read, write};
use gradients::Gradients;
use in_flight::InFlight;
use self_check::SelfCheck;
use speculation::Speculation;
use steps::Steps;

pub use engine::{
    Engine, EngineFailure, Evaluation, Perturbation, Samples, difference, encoded_difference, merged,
    perturbed_loss,
};
#[doc(hidden)]
pub use engine::{loaded_with, saved_with};

/// Runs commands on an engine.
pub struct Worker<E> {
    engine: E,
    method: Method,
    /// The codec of updates in fast rounds, if the session has those.
    fast_codec: Option<Codec>,
    /// Each fragment as ranges of the engine's buffer, in the fragment's order.
    ranges: Vec<Vec<Range<usize>>>,
    /// The fragment of running statistics, which is sent exactly.
    statistics: Option<usize>,
    /// The residual of each fragment, if the method has error feedback.
    residuals: Vec<Residual>,
    /// By fragment, the contribution that awaits its merge, if the method keeps the steps taken meanwhile.
    in_flight: BTreeMap<usize, InFlight>,
    /// By fragment, theta as it was sent, if Streaming DiLoCo runs in timed rounds. An exchange may then last a whole round, and
    /// the usual merge would discard a share of all steps taken meanwhile.
    sent_thetas: Option<BTreeMap<usize, Vec<f32>>>,
    /// What was sent last, where it may be put back.
    sent: VecDeque<(Slot, Vec<u8>)>,
    /// The state for one-byte methods.
    speculation: Speculation,
    /// The state for EF21.
    gradients: Option<Gradients>,
    /// The state for FedProx and FedHyper.
    steps: Option<Steps>,
    /// By fragment, if its updates are checked. Running statistics may leap, so theirs are not.
    checks: BTreeMap<usize, SelfCheck>,
}

impl<E: Engine> Worker<E> {
    /// Connects an engine to a session's layout.
    pub fn new(engine: E, charter: &Charter) -> Result<Worker<E>, LayoutError> {
        let tensors = engine.tensors();
        let tensors: Vec<(&str, usize, usize)> =
            tensors.iter().map(|(name, offset, len)| (name.as_str(), *offset, *len)).collect();
        let ranges = charter.layout.locate(&tensors)?;
        let steps = Steps::of(&charter.manifest, ranges.len());
        let mut worker = Worker {
            engine,
            method: charter.manifest.method.clone(),
            fast_codec: charter.features.fast_rounds.map(|fast| fast.update),
            ranges,
            statistics: charter.manifest.statistics_fragment().map(|(fragment, _)| fragment),
            residuals: Vec::new(),
            in_flight: BTreeMap::new(),
            sent_thetas: charter
                .features
                .timed_rounds
                .filter(|_| !charter.manifest.method.trains_on())
                .map(|_| BTreeMap::new()),
            sent: VecDeque::new(),
            speculation: Speculation::default(),
            gradients: Gradients::of(&charter.manifest),
            steps,
            checks: BTreeMap::new(),
        };
        if charter.features.recovery && worker.gradients.is_none() {
            let checked = (0..worker.ranges.len()).filter(|fragment| worker.statistics != Some(*fragment));
            worker.checks = checked.map(|fragment| (fragment, SelfCheck::default())).collect();
        }
        worker.forget_residuals();
        Ok(worker)
    }

    /// The engine.
    pub fn engine(&mut self) -> &mut E {
        &mut self.engine
    }

    /// Runs one command.
    pub fn execute(&mut self, work: Work) -> WorkDone {
        self.try_execute(work).unwrap_or_else(WorkDone::Failed)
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
                self.checks.values_mut().for_each(|check| check.steps += losses.len() as u64);
                Ok(WorkDone::Trained(losses))
            }
            Work::Encode { slot, outer, estimate, noise } => {
                let fragment = usize::from(slot.stream);
                let bytes = match &mut self.gradients {
                    Some(gradients) => gradients.encode(&self.ranges[fragment], estimate, noise)?,
                    None => self.encode(fragment, &outer, noise)?,
                };
                let codec = self.codec_for(noise).ok();
                if let Some((check, codec)) = self.checks.get_mut(&fragment).zip(codec) {
                    check.check(codec, &bytes, &outer)?;
                }
                self.keep(slot, &bytes);
                Ok(WorkDone::Encoded { slot, bytes })
            }
            Work::Merge { fragment, outer, alpha } => {
                let sent = self.in_flight.remove(&fragment);
                let anchor = sent.map(|sent| sent.anchor(&mut self.residuals[fragment])).transpose()?;
                let (ranges, outer) = (&self.ranges[fragment], outer.to_vec());
                let anchor = anchor.or_else(|| {
                    let mut theta = self.sent_thetas.as_mut()?.remove(&fragment)?;
                    theta
                        .iter_mut()
                        .zip(&outer)
                        .for_each(|(theta, outer)| *theta += alpha * (outer - *theta));
                    Some(theta)
                });
                self.steps.iter_mut().for_each(|steps| steps.begin(fragment, &outer));
                if let Some(anchor) = anchor {
                    let mut theta = read(&mut self.engine, ranges)?;
                    streaming_diloco::rebase(&mut theta, &outer, &anchor);
                    write(&mut self.engine, ranges, &theta)?;
                } else if alpha == 0.0 {
                    write(&mut self.engine, ranges, &outer)?;
                } else {
                    self.engine.merge(ranges, &outer, alpha)?;
                }
                self.residuals.get_mut(fragment).into_iter().for_each(Residual::counted);
                self.gradients.iter_mut().for_each(Gradients::counted);
                Ok(WorkDone::Applied)
            }
            // Adding the others' change could make a variance negative.
            Work::Rebase { fragment, .. } if self.statistics == Some(fragment) => Ok(WorkDone::Applied),
            Work::Rebase { fragment, base, now } => {
                // The slot has closed without this peer's contribution.
                self.in_flight.remove(&fragment);
                self.sent_thetas.iter_mut().for_each(|thetas| drop(thetas.remove(&fragment)));
                let (mut theta, now) = (self.read(fragment)?, now.to_vec());
                streaming_diloco::rebase(&mut theta, &now, &base.to_vec());
                self.steps.iter_mut().for_each(|steps| steps.begin(fragment, &now));
                self.write(fragment, &theta)
            }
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
            Work::Reset { outer, forget } => {
                if forget {
                    self.forget_residuals();
                }
                self.in_flight.clear();
                self.sent_thetas.iter_mut().for_each(BTreeMap::clear);
                self.begin_speculation(&outer);
                if let Some(steps) = &mut self.steps {
                    outer.iter().enumerate().for_each(|(at, outer)| steps.begin(at, &outer.to_vec()));
                }
                self.gradients.iter_mut().for_each(|gradients| gradients.drop_work(forget));
                self.write_all(&outer)
            }
            Work::Measure { opening, step, member, lists, samples } => {
                self.apply_lists(&opening, &lists)?;
                self.measure(&opening, step, member, &samples)
            }
            Work::Evaluate { .. } | Work::Validate { .. } if !self.engine.has_validation_set() => {
                Ok(WorkDone::Applied)
            }
            Work::Evaluate { outer } => self.evaluate(&outer, None),
            Work::Validate { outer, samples } => self.evaluate(&outer, Some(samples)),
            Work::ScaleRates(factor) => self.engine.scale_learning_rates(factor).map(|()| WorkDone::Applied),
            Work::SpotCheck { fragment, outer, update, samples } => {
                self.spot_check(fragment, &outer, &update, &samples)
            }
            Work::Save => Ok(WorkDone::Saved(self.save()?)),
            Work::Restore(bytes) => self.restore(&bytes),
        }
    }

    fn codec(&self) -> Result<Codec, EngineFailure> {
        self.method
            .codec()
            .ok_or_else(|| EngineFailure::Other("this method does not send parameter differences".into()))
    }

    /// The codec of the update that is encoded with this `noise`.
    fn codec_for(&self, noise: u64) -> Result<Codec, EngineFailure> {
        self.fast_codec.filter(|_| noise & FAST_SLOT != 0).map_or_else(|| self.codec(), Ok)
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        self.ranges.iter().map(|ranges| ranges.iter().map(Range::len).sum())
    }

    fn forget_residuals(&mut self) {
        self.residuals.clear();
        if self.method.feedback().is_some() {
            self.residuals = self.lengths().map(Residual::new).collect();
        }
    }

    /// The engine's state followed by the residuals. The pending residual of an undecided contribution
    /// is not saved, so a restarted peer does not know it.
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        if self.method.is_lockstep() {
            // There is no local state to save.
            return Ok(Vec::new());
        }
        let momentum = self.gradients.as_ref().map(Gradients::saved);
        let arrays: Vec<&[f32]> =
            self.residuals.iter().map(Residual::values).chain(momentum.as_deref()).collect();
        self.engine.save_with(&arrays)
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<WorkDone, EngineFailure> {
        if self.method.is_lockstep() {
            return Ok(WorkDone::Applied);
        }
        let momentum = self.gradients.as_ref().map(Gradients::saved_len);
        let lengths: Vec<usize> = self.lengths().take(self.residuals.len()).chain(momentum).collect();
        let mut arrays = self.engine.load_with(bytes, &lengths)?;
        self.gradients.iter_mut().for_each(|gradients| gradients.restore(arrays.pop().unwrap_or_default()));
        self.residuals = arrays.into_iter().map(Residual::kept).collect();
        Ok(WorkDone::Applied)
    }

    fn encode(&mut self, fragment: usize, outer: &Array, noise: u64) -> Result<Vec<u8>, EngineFailure> {
        let (ranges, codec) = (&self.ranges[fragment], self.codec_for(noise)?);
        if self.statistics == Some(fragment) {
            return self.engine.encode(ranges, outer.to_vec(), Codec::F32, noise);
        }
        if let Some(thetas) = &mut self.sent_thetas {
            thetas.insert(fragment, read(&mut self.engine, ranges)?);
        }
        let (Some(beta), Some(residual)) = (self.method.feedback(), self.residuals.get_mut(fragment)) else {
            return self.engine.encode(ranges, outer.to_vec(), codec, noise);
        };
        self.in_flight.remove(&fragment);
        let (theta, mut delta) = (read(&mut self.engine, ranges)?, outer.to_vec());
        streaming_diloco::subtract(&mut delta, &theta);
        let mut bytes = Vec::with_capacity(codec.encoded_len(delta.len()) as usize);
        residual.encode(beta, delta, codec, noise, &mut bytes)?;
        if let Some(gamma) = self.method.kept_in_theta() {
            residual.forget_pending();
            let sent = InFlight { theta, outer: outer.clone(), bytes: bytes.clone(), codec, beta, gamma };
            self.in_flight.insert(fragment, sent);
        }
        Ok(bytes)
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
        let added = self.codec()?.decode_add(&bytes, -1.0, &mut theta);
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

pub(crate) use work::FAST_SLOT;
pub use work::{Work, WorkDone};
