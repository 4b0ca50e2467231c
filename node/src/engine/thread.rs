//! Runs the engine on its own thread, so that training and networking never block each other.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::model::layout::LayoutError;
use driftless_protocol::session::contribute::worker::{Engine, Work, WorkDone};
use driftless_protocol::session::event::Input;
use tokio::sync::mpsc;

use crate::engine::TrainerEngine;
use crate::engine::throttle::Burst;
use crate::privacy::{Gate, Site};

/// Minimum duration of a step in this process, used to simulate slow machines.
static LEAST_STEP: OnceLock<Duration> = OnceLock::new();

/// Sets the minimum duration of a step; only the first call has an effect.
pub(crate) fn slow_down(step: Duration) {
    LEAST_STEP.get_or_init(|| step);
}

/// Sends commands to the compute thread, one at a time. The thread ends when this is dropped and its last
/// command is done.
pub struct ComputeWorker {
    jobs: Option<SyncSender<Work>>,
    thread: Option<JoinHandle<()>>,
}

impl ComputeWorker {
    /// Starts the thread; answers go to `answers` as inputs of the session.
    pub fn start(
        engine: TrainerEngine,
        charter: &Charter,
        answers: mpsc::Sender<Input>,
    ) -> Result<ComputeWorker, LayoutError> {
        ComputeWorker::start_for(Arc::default(), engine, charter, answers)
    }

    /// Starts the thread for any engine, behind the privacy gate of `site`.
    pub(crate) fn start_for(
        site: Arc<Site>,
        engine: impl Engine + Send + 'static,
        charter: &Charter,
        answers: mpsc::Sender<Input>,
    ) -> Result<ComputeWorker, LayoutError> {
        let gate = Gate::new(engine, charter, site)?;
        let (jobs, receiver) = sync_channel(1);
        let thread = std::thread::Builder::new()
            .name("compute".into())
            .spawn(move || work(gate, &receiver, &answers))
            .map_err(|error| tracing::error!(%error, "cannot start the compute thread"))
            .ok();
        Ok(ComputeWorker { jobs: Some(jobs), thread })
    }

    /// Sends a command. Returns false if the thread has exited.
    pub fn order(&self, work: Work) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.try_send(work).is_ok())
    }
}

impl Drop for ComputeWorker {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the compute thread panicked");
        }
    }
}

fn work(mut gate: Gate<impl Engine>, jobs: &Receiver<Work>, answers: &mpsc::Sender<Input>) {
    driftless_compute::give_way();
    // A burst includes the wait for its command, in which the rest of the process works.
    let mut burst = Burst::begin();
    while let Ok(work) = jobs.recv() {
        let begun = Instant::now();
        let done: WorkDone = gate.execute(work, || !answers.is_closed());
        if let (WorkDone::Trained(losses), Some(step)) = (&done, LEAST_STEP.get()) {
            std::thread::sleep((*step * losses.len() as u32).saturating_sub(begun.elapsed()));
        }
        if let WorkDone::Trained(_) = done {
            burst.rest();
        }
        if answers.blocking_send(Input::WorkDone(done)).is_err() {
            return;
        }
    }
}
