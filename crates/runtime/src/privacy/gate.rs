//! The gate between an engine and its session: the rows behind each update, clipping, noise, accounting and the audit log.
//!
//! A session learns of a site's data only through the results of its orders, and the node has no other way to carry out an order
//! than [`Gate::execute`] and [`Gate::start`]. An engine therefore needs no privacy code of its own and cannot bypass this.

use std::ops::Range;
use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::Array;
use driftless_protocol::method::Newton;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::model::layout::LayoutError;
use driftless_protocol::session::contribute::worker::{
    Engine, EngineFailure, Evaluation, Flush, Perturbation, Remainder, Samples, Work, WorkDone, Worker,
    difference,
};

use super::budget::secret_random;
use super::coverage::Coverage;
use super::dp_sgd::DpSgd;
use super::log::Logged;
use super::{Disclosure, Site};

/// The most steps that are added to an update for its rows.
const MOST_ADDED_STEPS: u32 = 100_000;

/// Carries out a session's orders on any engine.
pub(crate) struct Gate<E> {
    worker: Worker<Noised<E>>,
    site: Arc<Site>,
    /// The slot whose per-sample measurements are logged already.
    measured: Option<u32>,
    coverage: Coverage,
    statistics: Statistics,
    /// The progress of the latest step, and the samples that were drawn by an engine that does not name them.
    progress: f32,
    unnamed: u64,
    batch: u64,
    /// Where an exact fit's parameters count its rounds.
    rounds: Option<usize>,
}

/// By fragment, the ranges of the flat parameters that hold running statistics, each with its place in the fragment.
type Statistics = Vec<Vec<(Range<usize>, usize)>>;

/// They are the last of the parameters.
fn statistics_of(engine: &impl Engine, charter: &Charter) -> Result<Statistics, LayoutError> {
    let (tensors, manifest) = (engine.tensors(), &charter.manifest);
    let tensors: Vec<_> =
        tensors.iter().map(|(name, offset, length)| (name.as_str(), *offset, *length)).collect();
    let first = manifest.model.parameters().saturating_sub(manifest.statistics) as usize;
    let of_fragment = |ranges: Vec<Range<usize>>| {
        let mut end = 0;
        let parts = ranges.into_iter().map(|range| {
            end += range.len();
            let part = range.start.max(first)..range.end;
            (part.clone(), end - part.len())
        });
        parts.filter(|(part, _)| !part.is_empty()).collect()
    };
    Ok(charter.layout.locate(&tensors)?.into_iter().map(of_fragment).collect())
}

impl<E: Engine> Gate<E> {
    pub(crate) fn new(engine: E, charter: &Charter, site: Arc<Site>) -> Result<Gate<E>, LayoutError> {
        let (statistics, method) = (statistics_of(&engine, charter)?, &charter.manifest.method);
        let coverage = Coverage::new(statistics.len(), !method.trains_on());
        let worker = Worker::new(
            Noised {
                engine,
                site: site.clone(),
                dp_sgd: site.dp_sgd(),
                added: charter.manifest.added_values(),
                protected: false,
                loss: 0.0,
            },
            charter,
        )?;
        Ok(Gate {
            worker,
            site,
            measured: None,
            coverage,
            statistics,
            progress: 0.0,
            unnamed: 0,
            batch: charter.manifest.training.batch.into(),
            rounds: charter.manifest.model.regression().map(|shape| shape.layout().rounds),
        })
    }

    /// Like [`Gate::execute`], but it may leave a remainder for another thread. That would pass no gate, so a site with private
    /// data or a budget gets none.
    pub(crate) fn start(
        &mut self,
        work: Work,
        is_wanted: impl Fn() -> bool,
    ) -> (WorkDone, Option<Remainder>) {
        let is_guarded = self.site.is_audited() || self.site.budget().is_some();
        if is_guarded { (self.execute(work, is_wanted), None) } else { self.worker.start(work) }
    }

    /// Carries out one order. A full disk delays the result for as long as it `is_wanted`.
    pub(crate) fn execute(&mut self, work: Work, is_wanted: impl Fn() -> bool) -> WorkDone {
        let measuring = if let Work::Measure { opening, .. } = &work { Some(opening.ordinal) } else { None };
        let ends_fit = matches!((&work, self.rounds), (Work::Encode { outer, .. }, Some(at)) if outer.to_vec()[at] as u32 + 1 == Newton::ROUNDS);
        // Steps whose charge could not be saved must not reach a checkpoint.
        if let Err(failure) = self.site.save_charges(&is_wanted) {
            return WorkDone::Failed(failure);
        }
        let prepared = match &work {
            Work::Encode { slot, outer, .. } => self.prepare_update(slot.stream.into(), outer),
            Work::Measure { .. } => self.site.check_dataset(),
            _ => Ok(()),
        };
        let done = prepared.map_or_else(WorkDone::Failed, |()| self.run(work));
        let mut noise = std::mem::take(&mut self.worker.engine().protected);
        // With DP-SGD, any update is computed from noisy gradients only.
        if self.site.protects_records() && matches!(done, WorkDone::Encoded { .. }) {
            if let Err(failure) = self.site.charge() {
                return WorkDone::Failed(failure);
            }
            noise = true;
        }
        if let Err(failure) = self.site.save_charges(&is_wanted) {
            return WorkDone::Failed(failure);
        }
        let entry = match &done {
            _ if !self.site.is_audited() => None,
            WorkDone::Encoded { .. } | WorkDone::Measured { .. }
                if self.site.budget().is_some() && !noise =>
            {
                let reason =
                    "this method's update cannot be given the noise that the privacy budget requires";
                return WorkDone::Failed(EngineFailure::Other(reason.into()));
            }
            WorkDone::Encoded { slot, bytes } => {
                let (hash, bytes) = (Some(Hash::of(bytes)), bytes.len() as u64);
                let gradient = slot.stream == 0 && self.site.discloses(Disclosure::Gradients);
                let statistics = !self.statistics[usize::from(slot.stream)].is_empty()
                    && self.site.discloses(Disclosure::Statistics);
                Some(Logged::Update {
                    stream: slot.stream,
                    ordinal: slot.ordinal,
                    bytes,
                    hash,
                    noise,
                    gradient,
                    statistics,
                    metrics: ends_fit && self.site.discloses(Disclosure::Metrics),
                })
            }
            WorkDone::Measured { .. } => {
                measuring.filter(|_| measuring != self.measured).map(|ordinal| Logged::Update {
                    stream: 0,
                    ordinal,
                    bytes: 0,
                    hash: None,
                    noise,
                    gradient: false,
                    statistics: false,
                    metrics: false,
                })
            }
            // Metrics are logged from the message that carries them.
            WorkDone::Evaluated(_) => None,
            // These results stay on this machine.
            // Spot checks are made only on a shared dataset.
            WorkDone::SpotChecked(_)
            | WorkDone::Trained(_)
            | WorkDone::Applied
            | WorkDone::Saved(_)
            | WorkDone::Failed(_) => None,
        };
        let Some(entry) = entry else { return done };
        match self.site.log_patiently(&entry, is_wanted) {
            Ok(()) => {
                self.measured = measuring.or(self.measured);
                done
            }
            Err(error) => {
                WorkDone::Failed(EngineFailure::Other(format!("the audit log cannot be written: {error}")))
            }
        }
    }

    /// Carries out an order, and keeps count of the rows behind the next updates.
    fn run(&mut self, work: Work) -> WorkDone {
        self.coverage.before(&work);
        if let Work::Train { progress, .. } = &work {
            self.progress = progress.last().copied().unwrap_or(self.progress);
        }
        let done = self.worker.execute(work);
        match &done {
            WorkDone::Trained(losses) if self.site.is_audited() => {
                let first = self.unnamed;
                self.unnamed += losses.len() as u64 * self.batch;
                let drawn = self.worker.engine().engine.drawn();
                let drawn =
                    drawn.unwrap_or_else(|| (first..self.unnamed).map(|sample| [sample; 2]).collect());
                self.coverage.add(&drawn, self.site.least_drawn());
            }
            WorkDone::Encoded { slot, .. } => self.coverage.encoded(slot.stream.into()),
            _ => {}
        }
        done
    }

    /// Gives a fragment's update enough rows, and takes out what the site withholds.
    ///
    /// The session waits for enough samples, but some of those may be the same row, as they are around the end of an epoch.
    fn prepare_update(&mut self, fragment: usize, outer: &Array) -> Result<(), EngineFailure> {
        self.site.check_dataset()?;
        let mut added = 0..MOST_ADDED_STEPS;
        while !self.coverage.suffices(fragment, self.site.least_drawn()) {
            let step = Work::Train { samples: Samples::Own, progress: vec![self.progress] };
            match added.next().map(|_| self.run(step)) {
                Some(WorkDone::Trained(_)) => {}
                Some(WorkDone::Failed(failure)) => return Err(failure),
                _ => {
                    return Err(EngineFailure::Other(
                        "this site does not draw enough different rows for an update".into(),
                    ));
                }
            }
        }
        if self.site.withholds(Disclosure::Statistics) && !self.statistics[fragment].is_empty() {
            let outer = outer.to_vec();
            for (range, at) in &self.statistics[fragment] {
                self.worker.engine().write(range.clone(), &outer[*at..at + range.len()])?;
            }
        }
        Ok(())
    }
}

/// An engine whose updates or gradients are clipped, noised and charged to the site's budget, if it has one.
struct Noised<E> {
    engine: E,
    site: Arc<Site>,
    dp_sgd: Option<DpSgd>,
    /// Where the sites' mean gradient lies. A site with a budget leaves that as it is.
    added: Range<usize>,
    /// Whether the present order produced such an update.
    protected: bool,
    /// The loss of the latest step of DP-SGD that sampled a record.
    loss: f32,
}

impl<E: Engine> Engine for Noised<E> {
    fn encode(
        &mut self,
        ranges: &[Range<usize>],
        outer: Vec<f32>,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, EngineFailure> {
        let Some(terms) = self.site.budget().filter(|_| self.dp_sgd.is_none()) else {
            return self.engine.encode(ranges, outer, codec, noise);
        };
        let mut update = difference(&mut self.engine, ranges, outer)?;
        // A session that admits a budget and has gradients has one fragment, which ends with them.
        let length = update.len();
        update.truncate(length - self.added.len());
        terms.protect(&mut update)?;
        update.resize(length, 0.0);
        self.site.charge()?;
        let mut bytes = Vec::new();
        codec.encode(&update, noise, &mut bytes)?;
        self.protected = true;
        Ok(bytes)
    }

    fn tensors(&self) -> Vec<(String, usize, usize)> {
        self.engine.tensors()
    }

    fn named_tensors(&self) -> Vec<(String, usize, usize)> {
        self.engine.named_tensors()
    }

    fn update_refused(&mut self, failure: &EngineFailure) {
        self.engine.update_refused(failure);
    }

    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        let Some(dp_sgd) = &mut self.dp_sgd else { return self.engine.train(samples, progress) };
        let mut random = secret_random().map_err(EngineFailure::Other)?;
        let mut gradient = vec![0.0; self.engine.tensors().iter().map(|(_, _, len)| len).sum()];
        let mut losses = Vec::new();
        for progress in &progress[..self.site.charge_steps(progress.len(), dp_sgd.growth)?] {
            self.loss = dp_sgd.gradient(&mut self.engine, &mut random, &mut gradient)?.unwrap_or(self.loss);
            self.engine.apply_gradient(&gradient, *progress)?;
            losses.push(self.loss);
        }
        // Steps beyond the budget change nothing.
        losses.resize(progress.len(), self.loss);
        Ok(losses)
    }

    fn scale_learning_rates(&mut self, factor: f32) -> Result<(), EngineFailure> {
        self.engine.scale_learning_rates(factor)
    }

    fn reset_optimizer(&mut self) -> Result<(), EngineFailure> {
        self.engine.reset_optimizer()
    }

    fn learning_rate(&self, progress: f32) -> Option<f32> {
        self.engine.learning_rate(progress)
    }

    fn loss(&mut self, samples: &Samples) -> Result<f32, EngineFailure> {
        self.engine.loss(samples)
    }

    fn loss_along(&mut self, samples: &Samples, by: &Perturbation<'_>) -> Result<f32, EngineFailure> {
        self.engine.loss_along(samples, by)
    }

    fn gradient(&mut self, samples: &Samples, into: &mut [f32]) -> Result<f32, EngineFailure> {
        let Some(dp_sgd) = &mut self.dp_sgd else { return self.engine.gradient(samples, into) };
        let mut random = secret_random().map_err(EngineFailure::Other)?;
        self.site.charge_steps(1, dp_sgd.growth)?;
        self.loss = dp_sgd.gradient(&mut self.engine, &mut random, into)?.unwrap_or(self.loss);
        Ok(self.loss)
    }

    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        self.engine.read(range, into)
    }

    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        self.engine.write(range, values)
    }

    fn read_fragment(&mut self, ranges: &[Range<usize>], into: &mut [f32]) -> Result<(), EngineFailure> {
        self.engine.read_fragment(ranges, into)
    }

    fn add_correction(&mut self, ranges: &[Range<usize>], correction: &[f32]) -> Result<(), EngineFailure> {
        self.engine.add_correction(ranges, correction)
    }

    fn add_pages(
        &mut self,
        ranges: &[Range<usize>],
        correction: &mut [f32],
        complete: &mut dyn FnMut(usize, &mut [f32]),
    ) -> Result<(), EngineFailure> {
        self.engine.add_pages(ranges, correction, complete)
    }

    fn merge(&mut self, ranges: &[Range<usize>], outer: &[f32], alpha: f32) -> Result<(), EngineFailure> {
        self.engine.merge(ranges, outer, alpha)
    }

    fn has_validation_set(&self) -> bool {
        self.engine.has_validation_set()
    }

    fn evaluate(&mut self, windows: Option<u64>) -> Result<Evaluation, EngineFailure> {
        self.engine.evaluate(windows)
    }

    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        self.engine.save()
    }

    fn load(&mut self, bytes: &[u8]) -> Result<(), EngineFailure> {
        self.engine.load(bytes)
    }

    fn loads_checkpoints(&self) -> bool {
        self.engine.loads_checkpoints()
    }

    fn start_saving(&mut self, arrays: &[&[f32]]) -> Result<(Vec<u8>, Option<Flush>), EngineFailure> {
        self.engine.start_saving(arrays)
    }

    fn load_with(&mut self, bytes: &[u8], lengths: &[usize]) -> Result<Vec<Vec<f32>>, EngineFailure> {
        self.engine.load_with(bytes, lengths)
    }
}
