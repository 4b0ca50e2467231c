//! Handles the signals that request a shutdown: SIGINT, SIGTERM and SIGHUP.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::error::CommandError;
use super::streams;

/// Signals within this interval count as one, because programs such as `timeout` signal both the process and
/// its group.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How long a process that is shutting down waits for a reader to take its last output.
const LAST_OUTPUT: Duration = Duration::from_secs(3);

/// Whether a signal has arrived since the first [`Signals`] was made.
static SIGNALLED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// The signals that request a graceful shutdown.
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hangup: Option<tokio::signal::unix::Signal>,
    last: Option<Instant>,
}

impl Signals {
    /// From now on they do not end the process by themselves. So that the process can always act on them, its output
    /// stops blocking too.
    pub fn new() -> Result<Signals, CommandError> {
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
        use tokio::signal::unix::{SignalKind, signal};
        let failed = |error| CommandError::Failed(format!("cannot install signal handlers: {error}"));
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            hangup: (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose().map_err(failed)?,
            last: None,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
            }
            let now = Instant::now();
            if self.last.replace(now).is_none_or(|last| now - last > DEBOUNCE) {
                return;
            }
        }
    }
}

/// Resolves when a command that has ended should stop waiting for the reader of its output: never without a signal.
pub(super) async fn stop_is_overdue() {
    // The sender is static, so it is never dropped.
    let _ = SIGNALLED.subscribe().wait_for(|signalled| *signalled).await;
    tokio::time::sleep(LAST_OUTPUT).await;
}

/// Whether SIGHUP is ignored, as under `nohup`, where the peer should outlive the terminal.
fn ignores_hangup() -> bool {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only writes the present one there.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut present) == 0
            && present.sa_sigaction == libc::SIG_IGN
    }
}
