//! Compares a GPU with the CPU, before it is used and then now and again. Release builds run kernels without bounds checks,
//! on drivers that no test has seen, and a wrong result would reach every peer of a session.

mod kernels;
mod small_model;
mod training;

use std::time::{Duration, Instant};

use super::*;
use crate::rng;
use training::Trial;

/// The time between two comparisons during training. One takes a few milliseconds.
const INTERVAL: Duration = Duration::from_secs(60);

/// A small model that stays on a GPU which has passed, for later comparisons.
pub(super) struct Monitor {
    trial: Trial,
    due: Instant,
}

/// Tests the kernels that train a model like this one with this optimizer.
pub(super) fn run(gpu: &Gpu, shape: &TrainedShape, optimizer: Optimizer) -> Result<Monitor, EngineError> {
    let gpu = Arc::new(gpu.again());
    let tested = || {
        kernels::products(&gpu)?;
        if shape.shape().base_count() > 0 {
            kernels::frozen_products(&gpu)?;
        }
        let mut trial = Trial::new(&gpu, shape, optimizer)?;
        trial.passes()?;
        match optimizer {
            Optimizer::None => trial.perturbations()?,
            _ => trial.step().and_then(|()| kernels::exchange(&gpu))?,
        }
        Tested::Ok(trial)
    };
    match tested() {
        Ok(trial) => Ok(Monitor { trial, due: Instant::now() + INTERVAL }),
        Err(reason) => {
            let reason = format!("it failed its self-test ({reason}), so its driver may need an update");
            Err(GpuError::Refused { adapter: gpu.adapter.name.clone(), reason }.into())
        }
    }
}

impl GpuEngine {
    /// Repeats a part of the self-test if it is due.
    pub(super) fn monitor(&mut self) -> Result<(), GpuError> {
        let Some(monitor) = self.monitor.as_mut().filter(|monitor| monitor.due <= Instant::now()) else {
            return Ok(());
        };
        monitor.due = Instant::now() + INTERVAL;
        monitor.trial.passes().map_err(|reason| match reason.downcast_ref() {
            Some(EngineError::Gpu(lost)) => lost.clone(),
            _ => self.gpu.failed(&format!("it failed a repeated self-test ({reason})")),
        })
    }
}

type Tested<T = ()> = Result<T, Box<dyn std::error::Error>>;

fn require(is_right: bool, what: &str) -> Tested {
    if is_right { Ok(()) } else { Err(format!("{what} differs from the CPU's").into()) }
}

/// Requires errors of at most 1% of the largest expected value.
fn compare(what: &str, found: &[f32], expected: &[f32]) -> Tested {
    compare_within(0.01 * largest(expected), what, found, expected)
}

fn compare_within(error: f32, what: &str, found: &[f32], expected: &[f32]) -> Tested {
    require(found.iter().zip(expected).all(|(found, expected)| (found - expected).abs() <= error), what)
}

fn largest(values: &[f32]) -> f32 {
    values.iter().fold(0.0, |largest, value| largest.max(value.abs()))
}

/// Values from -0.5 to 0.5.
fn random(len: usize) -> Vec<f32> {
    let mut stream = rng::stream([0; 32], len as u64);
    (0..len).map(|_| rng::uniform(&mut stream) - 0.5).collect()
}

#[cfg(test)]
mod tests;
