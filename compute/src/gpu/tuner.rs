//! Chooses among the variants of a kernel, at the very shapes that will train. A variant is timed only if its result is that of
//! the variant in f32. The choices are made once for each GPU and driver, and are cached in a file.

mod check;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use super::speed::Speed;
use super::{Adapter, Dispatch, Gpu, GpuError, GpuStage, View};
pub(super) use check::Bench;

/// Variants are timed in turn, since a GPU's clock changes. That is repeated this often, unless a round takes a second.
const ROUNDS: usize = 3;

/// Work for which there are several kernels.
pub(super) trait Job {
    /// What tells the kernels apart.
    type Variant: Copy + Debug;

    /// The largest magnitude of the random values on which it is tried.
    const AMPLITUDE: f32;

    /// Describes its shapes.
    fn name(&self) -> String;

    /// The arrays that it reads and writes.
    fn buffers(&self) -> Vec<View<'_>>;

    /// The first is the default, and the last computes in f32.
    fn variants(&self, gpu: &Gpu) -> Vec<Self::Variant>;

    /// Binds a variant to these arrays, which are like those of [`Job::buffers`].
    fn dispatch(&self, gpu: &Gpu, variant: Self::Variant, buffers: &[View<'_>]) -> Dispatch;

    /// Turns random values into valid inputs.
    fn prepare(&self, _: &Gpu, _: &[View<'_>]) {}
}

/// The fastest variant of a job.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Choice {
    variant: String,
    seconds: f64,
    /// The number of variants that were wrong or that the driver refused.
    left_out: usize,
}

/// What is known about one GPU and driver.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    speed: Speed,
    jobs: BTreeMap<String, Choice>,
}

/// The file's content, by GPU and driver.
type Known = BTreeMap<String, Record>;

/// In the file, this separates a GPU with its settings from the driver and this program's version.
const DRIVER: &str = ", driver ";

/// The choices for one GPU.
#[derive(Debug)]
pub(super) struct Tuner {
    gpu_name: String,
    record: Record,
    file: Option<PathBuf>,
    /// Where progress is reported, and the number of jobs that are expected.
    report: Option<(fn(GpuStage), usize)>,
}

impl Tuner {
    /// Loads the choices for a GPU. A missing file, or one of another version, counts as empty.
    pub(super) fn of(gpu: &Gpu, file: Option<&Path>) -> Result<Tuner, GpuError> {
        let (Adapter { name, backend, .. }, info) = (&gpu.adapter, gpu.device.adapter_info());
        let units = if gpu.cooperative.is_some() { ", matrix units" } else { "" };
        let version = env!("CARGO_PKG_VERSION");
        let gpu_name = format!(
            "{name} ({backend}{units}){DRIVER}{} {}, Driftless {version}",
            info.driver, info.driver_info
        );
        let record = match file.and_then(read).and_then(|mut known| known.remove(&gpu_name)) {
            Some(record) => record,
            None => Record { speed: gpu.measure_speed()?, jobs: BTreeMap::new() },
        };
        Ok(Tuner { gpu_name, record, file: file.map(Path::to_owned), report: None })
    }

    pub(super) fn speed(&self) -> Speed {
        self.record.speed
    }

    /// From now on, reports each job that is tuned as one of `expected`.
    pub(super) fn report_to(&mut self, report: fn(GpuStage), expected: usize) {
        self.report = Some((report, expected));
    }

    /// Saves the choices in the place of an earlier driver's. If that fails, the next start tunes again.
    fn keep(&self) {
        let Some(file) = &self.file else { return };
        let mut known = read(file).unwrap_or_default();
        known.retain(|other, _| {
            *other == self.gpu_name || other.split(DRIVER).next() != self.gpu_name.split(DRIVER).next()
        });
        known
            .entry(self.gpu_name.clone())
            .or_insert_with(|| self.record.clone())
            .jobs
            .extend(self.record.jobs.clone());
        if let Ok(text) = serde_json::to_string_pretty(&known) {
            let _ = std::fs::write(file, text);
        }
    }
}

fn read(file: &Path) -> Option<Known> {
    serde_json::from_str(&std::fs::read_to_string(file).ok()?).ok()
}

impl Gpu {
    pub(super) fn tuner(&self) -> Option<MutexGuard<'_, Tuner>> {
        Some(self.tuner.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The dispatch of a job's fastest variant. Tuning takes arrays of its own, so a rehearsal should come first.
    /// [`Gpu::allocating`] reports a failure.
    pub(super) fn tuned<J: Job>(&self, job: &J) -> Dispatch {
        let (variants, buffers) = (job.variants(self), job.buffers());
        match self.choice(job, &variants, &buffers) {
            Ok(Some((variant, seconds))) => return job.dispatch(self, variant, &buffers).taking(seconds),
            Ok(None) => {}
            Err(fault) => self.stop_allocating(fault),
        }
        job.dispatch(self, variants[0], &buffers)
    }

    /// The variant with its seconds, if there is anything to choose.
    fn choice<J: Job>(
        &self,
        job: &J,
        variants: &[J::Variant],
        buffers: &[View<'_>],
    ) -> Result<Option<(J::Variant, f64)>, GpuError> {
        if variants.len() == 1 || self.fault().is_some() {
            return Ok(None);
        }
        let name =
            format!("{}, {:?}", job.name(), Vec::from_iter(buffers.iter().map(|view| view.array.packing())));
        let number = self.rehearse(|rehearsal| {
            rehearsal.jobs.insert(name.clone());
            rehearsal.jobs.len()
        });
        let Some(mut tuner) = self.tuner() else { return Ok(None) };
        let known = tuner.record.jobs.get(&name).and_then(|choice| {
            Some((*variants.iter().find(|variant| format!("{variant:?}") == choice.variant)?, choice.seconds))
        });
        if known.is_some() {
            return Ok(known);
        }
        if let Some(((report, expected), number)) = tuner.report.zip(number) {
            report(GpuStage::Tuning(number, expected));
        }
        let gpu = self.again();
        let right = checked(&gpu, job, variants)?;
        let ((variant, seconds), left_out) = (fastest(&gpu, &right)?, variants.len() - right.len());
        tuner.record.jobs.insert(name, Choice { variant: format!("{variant:?}"), seconds, left_out });
        tuner.keep();
        Ok(Some((variant, seconds)))
    }
}

/// The fastest of these variants, with its seconds.
fn fastest<V: Copy>(gpu: &Gpu, right: &[(V, Dispatch)]) -> Result<(V, f64), GpuError> {
    let mut times: Vec<(V, f64)> = right.iter().map(|(variant, _)| (*variant, f64::INFINITY)).collect();
    for _ in 0..ROUNDS {
        for ((_, dispatch), (_, seconds)) in right.iter().zip(&mut times) {
            *seconds = gpu.seconds(&[dispatch])?.min(*seconds);
        }
        if times.iter().map(|(_, seconds)| seconds).sum::<f64>() > 1.0 {
            break;
        }
    }
    times.sort_by(|one, other| one.1.total_cmp(&other.1));
    Ok(times[0])
}

/// The variants that give the last one's result, from the last on. At least one other has to, or the last might be the wrong one.
fn checked<J: Job>(
    gpu: &Gpu,
    job: &J,
    variants: &[J::Variant],
) -> Result<Vec<(J::Variant, Dispatch)>, GpuError> {
    let buffers = job.buffers();
    gpu.precompile(|gpu| {
        gpu.allocating(|| variants.iter().for_each(|variant| drop(job.dispatch(gpu, *variant, &buffers))))
    })?;
    let bench = gpu.allocating(|| Bench::new(gpu, &buffers, J::AMPLITUDE))?;
    let (mut expected, mut right) = (None, Vec::new());
    for variant in variants.iter().rev() {
        if crate::ending::is_near() {
            return Err(gpu.failed("the program is stopping"));
        }
        let dispatch = match gpu.allocating(|| job.dispatch(gpu, *variant, &bench.buffers())) {
            Err(GpuError::Unfit { .. }) if expected.is_some() => continue,
            bound => bound?,
        };
        bench.fill(gpu);
        job.prepare(gpu, &bench.buffers());
        gpu.run([&dispatch]);
        let found = bench.fingerprints(gpu)?;
        if found.agree_with(expected.get_or_insert_with(|| found.clone())) {
            right.push((*variant, dispatch));
        }
    }
    if right.len() < 2 {
        return Err(gpu.failed(&format!("its kernels disagree about {}", job.name())));
    }
    Ok(right)
}

#[cfg(test)]
mod tests;
