//! The progress of a GPU engine that is starting, for the terminal, `status` and the dashboard. A node starts one session at a time.

use std::sync::LazyLock;

use driftless_compute::GpuStage;
use tokio::sync::watch;

static STATE: LazyLock<watch::Sender<Option<String>>> = LazyLock::new(|| watch::Sender::new(None));

/// The progress in words. It is `None` while no engine is starting.
pub fn subscribe() -> watch::Receiver<Option<String>> {
    STATE.subscribe()
}

/// Runs `start`, and publishes the stages that it reports.
pub(super) fn publishing<T>(start: impl FnOnce(fn(GpuStage)) -> T) -> T {
    struct Ended;

    impl Drop for Ended {
        fn drop(&mut self) {
            STATE.send_replace(None);
        }
    }

    let _ended = Ended;
    start(|stage| drop(STATE.send_replace(Some(format!("preparing the GPU: {stage}")))))
}
