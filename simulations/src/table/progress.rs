//! Reports the progress of a table: its speed and the time left.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// What all runs together have done: tokens, or whatever is counted.
#[derive(Debug)]
pub struct Progress {
    total: u64,
    unit: &'static str,
    done: AtomicU64,
    since: Instant,
}

impl Progress {
    /// Nothing of `total` tokens is done.
    #[must_use]
    pub fn new(total: u64) -> Progress {
        Progress::of(total, "tokens")
    }

    /// Progress towards `total` units, with none done yet.
    #[must_use]
    pub fn of(total: u64, unit: &'static str) -> Progress {
        Progress { total, unit, done: AtomicU64::new(0), since: Instant::now() }
    }

    /// Records finished work.
    pub(crate) fn add(&self, done: u64) {
        self.done.fetch_add(done, Ordering::Relaxed);
    }

    /// Done, rate and time left, in words.
    #[must_use]
    pub(crate) fn line(&self) -> String {
        let done = self.done.load(Ordering::Relaxed);
        let seconds = self.since.elapsed().as_secs_f64().max(1e-3);
        let rate = done as f64 / seconds;
        let left = match done {
            0 => "?".into(),
            _ => {
                let left = self.total.saturating_sub(done) as f64 / rate;
                format!("{:.0} s", Duration::from_secs_f64(left.min(1e9)).as_secs_f64())
            }
        };
        let percent = 100 * done / self.total.max(1);
        let (total, unit) = (self.total, self.unit);
        let digits = if rate < 10.0 { 1 } else { 0 };
        format!("{percent}% of {total} {unit}, {rate:.digits$} {unit}/s, {left} left")
    }
}
