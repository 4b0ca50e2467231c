//! The engine's thread pool. For small models the calling thread does the work, because waking others would take
//! longer.

use super::{EngineError, EngineOptions};
use crate::cpu::tasks;

/// Up to this many parameters times samples per step (about 100 microseconds), the calling thread does all the work.
const SMALL: usize = 1 << 17;

/// Where an engine's tasks run.
pub(super) enum Pool {
    /// The calling thread.
    Caller,
    /// Worker threads, which sleep between tasks.
    Threads(rayon::ThreadPool),
}

impl Pool {
    /// A pool that suits a model with this many parameters.
    pub(super) fn new(options: &EngineOptions, parameters: usize) -> Result<Pool, EngineError> {
        if options.threads == 1 || parameters.saturating_mul(options.batch) <= SMALL {
            return Ok(Pool::Caller);
        }
        Pool::start(options.threads, || {})
    }

    /// A pool whose threads share each kernel.
    pub(super) fn splitting(threads: usize) -> Result<Pool, EngineError> {
        Pool::start(threads, tasks::split_on_this_thread)
    }

    fn start(threads: usize, prepare: fn()) -> Result<Pool, EngineError> {
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(threads)
            .thread_name(|index| format!("compute-{index}"))
            .start_handler(move |_| {
                crate::give_way();
                prepare();
            })
            .build()
            .map_err(|error| EngineError::Threads(error.to_string()))?;
        Ok(Pool::Threads(pool))
    }

    /// Tasks that run at once.
    pub(super) fn threads(&self) -> usize {
        match self {
            Pool::Caller => 1,
            Pool::Threads(pool) => pool.current_num_threads(),
        }
    }

    /// Runs one task whose parallel iterators use this pool's threads.
    pub(super) fn install<T: Send>(&self, task: impl FnOnce() -> T + Send) -> T {
        match self {
            Pool::Caller => task(),
            Pool::Threads(pool) => pool.install(task),
        }
    }

    /// Does every task, in any order, and returns when all are done.
    pub(super) fn run<T: Send>(&self, tasks: impl Iterator<Item = T> + Send, each: impl Fn(T) + Sync) {
        match self {
            Pool::Caller => tasks.for_each(each),
            Pool::Threads(pool) => pool.scope(|scope| {
                let each = &each;
                tasks.for_each(|task| scope.spawn(move |_| each(task)));
            }),
        }
    }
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
            let pool = Pool::new(&options, 1000).unwrap();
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
