//! Runs the engine on its own thread, so that training and networking never block each other. What an encoding or a checkpoint
//! can do without the engine gets a further thread.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::{JoinHandle, Scope};
use std::time::{Duration, Instant};

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::model::layout::LayoutError;
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Remainder, Work, WorkDone};
use driftless_protocol::session::event::Input;
use tokio::sync::mpsc;

use crate::engine::throttle::Burst;
use crate::privacy::{Gate, Site};

/// Minimum duration of a step in this process, used to simulate slow machines.
static LEAST_STEP: OnceLock<Duration> = OnceLock::new();

/// Sets the minimum duration of a step; only the first call has an effect.
pub fn slow_down(step: Duration) {
    LEAST_STEP.get_or_init(|| step);
}

/// Where an engine's steps run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Steps {
    /// In this process, so the compute thread gives way to other work.
    Here,
    /// In a script, which stands still while the compute thread waits for a core. So that thread keeps its priority.
    InScript,
}

/// Sends commands to the compute thread, one at a time. The thread ends when this is dropped and its last
/// command is done.
pub(crate) struct ComputeWorker {
    jobs: Option<SyncSender<Work>>,
    thread: Option<JoinHandle<()>>,
    /// The results of the commands' remainders.
    finished: mpsc::Receiver<Input>,
}

impl ComputeWorker {
    /// Starts the thread for any engine, behind the privacy gate of `site`. The session needs the inputs from `answers` and from
    /// [`ComputeWorker::finished`].
    pub(crate) fn start(
        site: Arc<Site>,
        engine: impl Engine + Send + 'static,
        steps: Steps,
        charter: &Charter,
        answers: mpsc::Sender<Input>,
    ) -> Result<ComputeWorker, LayoutError> {
        let gate = Gate::new(engine, charter, site)?;
        // Each fragment and a checkpoint may have a remainder.
        let ((jobs, receiver), (results, finished)) =
            (sync_channel(1), mpsc::channel(charter.lengths.len() + 1));
        let thread = std::thread::Builder::new()
            .name("compute".into())
            .spawn(move || {
                if steps == Steps::Here {
                    driftless_compute::give_way();
                }
                std::thread::scope(|scope| work(gate, &receiver, &answers, &results, scope))
            })
            .map_err(|error| tracing::error!(%error, "cannot start the compute thread"))
            .ok();
        Ok(ComputeWorker { jobs: Some(jobs), thread, finished })
    }

    /// Waits for the result of a command's remainder.
    pub(crate) async fn finished(worker: Option<&mut ComputeWorker>) -> Option<Input> {
        worker?.finished.recv().await
    }

    /// Sends a command. Returns false if the thread has exited.
    pub(crate) fn order(&self, work: Work) -> bool {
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

fn work<'scope>(
    mut gate: Gate<impl Engine>,
    jobs: &Receiver<Work>,
    answers: &mpsc::Sender<Input>,
    results: &'scope mpsc::Sender<Input>,
    scope: &'scope Scope<'scope, '_>,
) {
    // A burst includes the wait for its command, in which the rest of the process works.
    let mut burst = Burst::begin();
    while let Ok(work) = jobs.recv() {
        let begun = Instant::now();
        let (done, remainder) = gate.start(work, || !answers.is_closed());
        if let Some(remainder) = remainder {
            finish_beside(remainder, results, scope);
        }
        let steps = match &done {
            WorkDone::Trained(losses) => losses.len() as u32,
            WorkDone::Measured { .. } => 1,
            // Other peers may be waiting for the result, so the next step rests for this command too.
            _ => 0,
        };
        if steps > 0 {
            let least = LEAST_STEP.get().map_or(Duration::ZERO, |step| *step * steps);
            std::thread::sleep(least.saturating_sub(begun.elapsed()));
            burst.rest();
        }
        if answers.blocking_send(Input::WorkDone(done)).is_err() {
            return;
        }
    }
}

fn finish_beside<'scope>(
    remainder: Remainder,
    results: &'scope mpsc::Sender<Input>,
    scope: &'scope Scope<'scope, '_>,
) {
    let slot = remainder.slot();
    // This fails only if the session has ended.
    let report = move |done| drop(results.blocking_send(Input::RemainderDone(slot, done)));
    let thread = std::thread::Builder::new().name("exchange".into());
    let finish = move || {
        driftless_compute::give_way();
        report(remainder.finish());
    };
    if let Err(error) = thread.spawn_scoped(scope, finish) {
        report(WorkDone::Failed(EngineFailure::Other(format!("cannot start a thread: {error}"))));
    }
}
