//! Predicts the time of a computation on many cores, from the times of its tasks on one.
//!
//! Each task goes to the core that is free first. Workers divide the cores evenly, and share their own kernels only within their part.
//! Caches and memory bandwidth are not modelled.

use std::cell::Cell;
use std::time::Instant;

/// The seconds to wake the other cores, for every set of tasks.
const WAKE_UP: f64 = 30e-6;

thread_local! {
    static CORES: Cell<usize> = const { Cell::new(1) };
    /// The seconds that the other cores would have saved so far.
    static SAVED: Cell<f64> = const { Cell::new(0.0) };
}

/// Runs `work`, and returns the seconds that it would take on so many cores.
pub(in crate::cpu) fn seconds_on(cores: usize, work: impl FnOnce()) -> f64 {
    let (before, saved, begun) = (CORES.replace(cores), SAVED.get(), Instant::now());
    work();
    CORES.set(before);
    begun.elapsed().as_secs_f64() - (SAVED.get() - saved)
}

/// Runs tasks of which at most `at_once` could run at the same time.
pub(in crate::cpu) fn run<T>(tasks: impl Iterator<Item = T>, at_once: usize, mut each: impl FnMut(T)) {
    if CORES.get() == 1 {
        return tasks.for_each(each);
    }
    let mut busy = vec![0.0; at_once.min(CORES.get())];
    for task in tasks {
        busy[0] += seconds_on(CORES.get() / busy.len(), || each(task));
        busy.sort_by(f64::total_cmp);
    }
    SAVED.set(SAVED.get() + busy.iter().rev().skip(1).sum::<f64>() - WAKE_UP);
}
