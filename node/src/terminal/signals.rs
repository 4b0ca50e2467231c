//! Handles the signals that request a shutdown: SIGINT, SIGTERM and SIGHUP.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use driftless_platform::ShutdownSignals;
use tokio::sync::watch;

use crate::error::CommandError;
use crate::terminal::streams;

/// Signals within this interval count as one, because programs such as `timeout` signal both the process and
/// its group.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How long a process that is shutting down waits for a reader to take its last output.
const LAST_OUTPUT: Duration = Duration::from_secs(3);

/// Whether a signal has arrived since the first [`Signals`] was made.
static SIGNALLED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// The signals that request a graceful shutdown.
pub(crate) struct Signals {
    signals: ShutdownSignals,
    last: Option<Instant>,
}

impl Signals {
    /// From now on they do not end the process by themselves. So that the process can always act on them, its output
    /// stops blocking too.
    pub(crate) fn new() -> Result<Signals, CommandError> {
        streams::stop_blocking()
            .map_err(|error| CommandError::Failed(format!("cannot start a thread for output: {error}")))?;
        let mut watcher = Signals::listen()?;
        tokio::spawn(async move {
            watcher.next().await;
            SIGNALLED.send_replace(true);
        });
        Signals::listen()
    }

    fn listen() -> Result<Signals, CommandError> {
        let failed = |error| CommandError::Failed(format!("cannot install signal handlers: {error}"));
        Ok(Signals { signals: ShutdownSignals::listen().map_err(failed)?, last: None })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        loop {
            self.signals.next().await;
            let now = Instant::now();
            if self.last.replace(now).is_none_or(|last| now - last > DEBOUNCE) {
                return;
            }
        }
    }
}

/// Resolves when a command that has ended should stop waiting for the reader of its output: never without a signal.
pub(crate) async fn stop_is_overdue() {
    // The sender is static, so it is never dropped.
    let _ = SIGNALLED.subscribe().wait_for(|signalled| *signalled).await;
    tokio::time::sleep(LAST_OUTPUT).await;
}
