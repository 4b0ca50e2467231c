//! The engine's thread pool. For small models the calling thread does the work, because waking others would take
//! longer.

use super::{EngineError, EngineOptions};
use crate::cpu::tasks::{self, Mode};
use std::sync::{Barrier, Mutex, PoisonError};

/// Up to this many parameters times samples per step (about 100 microseconds), the calling thread does all the work.
const SMALL: usize = 1 << 17;

/// Where an engine's tasks run.
pub(super) enum Pool {
    /// The calling thread.
    Caller(Mode),
    /// Worker threads, which sleep between tasks.
    Threads(rayon::ThreadPool),
}

impl Pool {
    /// A pool that suits a model with this many parameters. If it `splits` kernels, its threads share each of them.
    pub(super) fn new(options: &EngineOptions, parameters: usize, splits: bool) -> Result<Pool, EngineError> {
        if options.threads == 1 || (!splits && parameters.saturating_mul(options.batch) <= SMALL) {
            return Ok(Pool::Caller(if splits { Mode::Serial } else { Mode::Whole }));
        }
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(options.threads)
            .thread_name(|index| format!("compute-{index}"))
            .start_handler(move |_| {
                crate::give_way();
                tasks::set_mode(if splits { Mode::Parallel } else { Mode::Whole });
            })
            .build()
            .map_err(|error| EngineError::Threads(error.to_string()))?;
        Ok(Pool::Threads(pool))
    }

    /// Tasks that run at once.
    pub(super) fn threads(&self) -> usize {
        match self {
            Pool::Caller(_) => 1,
            Pool::Threads(pool) => pool.current_num_threads(),
        }
    }

    /// Runs one task whose parallel iterators use this pool's threads.
    pub(super) fn install<T: Send>(&self, task: impl FnOnce() -> T + Send) -> T {
        match self {
            Pool::Caller(mode) => {
                let (before, result) = (tasks::set_mode(*mode), task());
                tasks::set_mode(before);
                result
            }
            Pool::Threads(pool) => pool.install(task),
        }
    }

    /// Does every task, in any order, and returns when all are done.
    pub(super) fn run<T: Send>(&self, all: impl Iterator<Item = T> + Send, each: impl Fn(T) + Sync) {
        let each = &each;
        match self {
            Pool::Caller(_) => self.install(|| tasks::run(all, each)),
            Pool::Threads(pool) => pool.scope(|scope| all.for_each(|task| scope.spawn(move |_| each(task)))),
        }
    }

    /// Gives each worker a thread, which takes the next job until none is left. A job may wait for an earlier one. The
    /// remaining threads help with the jobs' kernels. There must be a thread for each worker.
    pub(super) fn run_jobs<W: Send, T>(
        &self,
        workers: &mut [W],
        jobs: impl Iterator<Item = T> + Send,
        each: impl Fn(&mut W, T) + Sync,
    ) {
        let (Pool::Threads(pool), count @ 2..) = (self, workers.len()) else {
            return self.install(|| jobs.for_each(|job| each(&mut workers[0], job)));
        };
        let (all_begun, workers, jobs) =
            (Barrier::new(count), Mutex::new(workers.iter_mut()), Mutex::new(jobs));
        pool.broadcast(|_| {
            let Some(worker) = next(&workers) else { return };
            // A thread that began a job while it helps an earlier one would wait for itself.
            all_begun.wait();
            while let Some(job) = next(&jobs) {
                each(worker, job);
            }
        });
    }
}

fn next<T>(items: &Mutex<impl Iterator<Item = T>>) -> Option<T> {
    items.lock().unwrap_or_else(PoisonError::into_inner).next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::optimizer::Optimizer;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn every_task_is_done_by_the_caller_or_by_threads() {
        for (threads, batch, alone) in [(1, 1 << 16, true), (2, 8, true), (2, 1 << 16, false)] {
            let options = EngineOptions { threads, batch, optimizer: Optimizer::default() };
            let pool = Pool::new(&options, 1000, false).unwrap();
            let caller = std::thread::current().id();
            let done = AtomicU64::new(0);
            pool.run(0..64_u64, |task| {
                assert_eq!(std::thread::current().id() == caller, alone);
                done.fetch_or(1 << task, Ordering::Relaxed);
            });
            assert_eq!(done.into_inner(), u64::MAX);
        }
    }
}
