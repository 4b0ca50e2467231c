//! Ctrl-C, SIGTERM, and a terminal that was closed.

use std::time::{Duration, Instant};

use super::error::CommandError;

/// A program that ends another one may tell it, and then its group with it in it: that is one wish.
const ONE_WISH: Duration = Duration::from_millis(200);

/// The signals that ask for an orderly stop.
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hangup: Option<tokio::signal::unix::Signal>,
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
            hangup: (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose().map_err(failed)?,
            last: None,
        })
    }

    /// The next of them.
    pub async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
            }
            let now = Instant::now();
            if self.last.replace(now).is_none_or(|last| now - last > ONE_WISH) {
                return;
            }
        }
    }
}

/// Whoever starts a peer under `nohup` wants it to outlive the terminal.
fn ignores_hangup() -> bool {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only writes the present one there.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut present) == 0
            && present.sa_sigaction == libc::SIG_IGN
    }
}
