//! Ctrl-C and SIGTERM.

use std::time::{Duration, Instant};

use super::error::CommandError;

/// A program that ends another one may tell it, and then its group with it in it: that is one wish.
const ONE_WISH: Duration = Duration::from_millis(200);

/// Both signals.
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    last: Option<Instant>,
}

impl Signals {
    /// From now on they do not end the process by themselves.
    pub fn new() -> Result<Signals, CommandError> {
        use tokio::signal::unix::{SignalKind, signal};
        let failed = |error| CommandError::Failed(format!("signals cannot be received: {error}"));
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt()).map_err(failed)?,
            terminate: signal(SignalKind::terminate()).map_err(failed)?,
            last: None,
        })
    }

    /// The next of either.
    pub async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
            }
            let now = Instant::now();
            if self.last.replace(now).is_none_or(|last| now - last > ONE_WISH) {
                return;
            }
        }
    }
}
