//! The package's trainer as a child of the node. It connects to the running session as a script would.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use driftless_platform::machine::{family_cpu_time, kill_family};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_runtime::engine::device::Device;
use driftless_runtime::store::SessionFolder;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Child;

use super::watchdog::{Awaited, Reading, Watchdog};
use super::{Choice, FAILED, Inputs, TrainerOptions, model_flags};
use crate::terminal::output::Output;

/// The time for its last checkpoint.
const CLOSING: Duration = Duration::from_secs(45);
/// A trainer is started again this many times in a row, ...
const RESTARTS: u32 = 3;
/// ... and a run of this length ends the row.
const STABLE: Duration = Duration::from_secs(600);
/// The exit code of an error that the trainer has explained, and that would only repeat.
const REFUSAL: i32 = 2;

/// How the process has ended.
pub(crate) struct Failure {
    pub reason: String,
    pub may_restart: bool,
}

pub(crate) struct Trainer {
    pub choice: Choice,
    options: TrainerOptions,
    /// The process, or why it could not be started. It is `None` while the session is closed.
    child: Option<Result<Child, String>>,
    pub has_trained: bool,
    watchdog: Watchdog,
    /// For how long it had not answered, if it was ended for that.
    hung: Option<Duration>,
    started: Instant,
    restarts: u32,
}

impl Trainer {
    pub(crate) fn new(choice: Choice, options: TrainerOptions) -> Trainer {
        let (watchdog, started) = (Watchdog::default(), Instant::now());
        Trainer {
            choice,
            options,
            child: None,
            has_trained: false,
            watchdog,
            hung: None,
            started,
            restarts: 0,
        }
    }

    /// Starts the process for a running session of the data folder `dir`.
    pub(crate) fn start(
        &mut self,
        dir: &Path,
        session: &SessionFolder,
        manifest: &Manifest,
        device: &Device,
        output: Output,
    ) {
        let mut arguments: Vec<OsString> =
            vec!["train".into(), "--session".into(), session.prefix().unwrap_or_default().into()];
        arguments.extend(["--dir".into(), std::path::absolute(dir).unwrap_or_else(|_| dir.into()).into()]);
        arguments.extend(self.choice.device_flag(device).into_iter().chain(self.options.flags()));
        if let Some((recipe, inputs)) = manifest.recipe.as_ref().zip(Inputs::read(session)) {
            arguments.extend(model_flags(recipe).into_iter().chain(inputs.flags()));
            let samples = recipe.samples.as_ref().map(|file| session.blobs().join(file.root.to_string()));
            arguments.extend(samples.into_iter().flat_map(|path| ["--samples".into(), path.into()]));
        }
        output.note(&format!("note: training with PyTorch on {}", self.choice.device()));
        let mut child = self.choice.package.command(&arguments).spawn().map_err(|error| error.to_string());
        if let Ok(child) = &mut child {
            tokio::spawn(forward(child.stdout.take(), |line| tracing::info!("{line}")));
            tokio::spawn(forward(child.stderr.take(), |line| tracing::warn!("PyTorch: {line}")));
        }
        *self = Trainer {
            child: Some(child),
            restarts: self.restarts,
            ..Trainer::new(self.choice, self.options)
        };
    }

    /// Ends the process if it hangs. It may only be a launcher, or wait for a compiler, so its descendants count too. It is called once in each `interval`, with what the node is waiting for.
    pub(crate) fn watch(&mut self, awaited: Option<Awaited>, is_closing: bool, interval: Duration) {
        let Some(Ok(child)) = &mut self.child else { return };
        let cpu_time = awaited.and(child.id()).and_then(family_cpu_time);
        let reading = Reading { awaited, cpu_time, has_trained: self.has_trained, is_closing };
        if let Some(waited) = self.watchdog.observe(reading, interval) {
            self.hung = Some(waited);
            child.id().into_iter().for_each(kill_family);
        }
    }

    /// How the process has ended, if it has. A failed start is remembered, so that the next one is not delayed by it.
    pub(crate) fn failure(&mut self, session: &SessionFolder) -> Option<Failure> {
        let (reason, code) = match self.child.as_mut()? {
            Ok(child) => {
                let status = child.try_wait().ok()?.filter(|status| !status.success())?;
                (reason_of(status, self.hung), status.code())
            }
            Err(reason) => (reason.clone(), None),
        };
        self.child = None;
        let is_first_start = !self.has_trained && self.restarts == 0;
        self.restarts =
            if self.started.elapsed() >= STABLE && self.has_trained { 1 } else { self.restarts + 1 };
        let may_restart = !is_first_start && code != Some(REFUSAL) && self.restarts <= RESTARTS;
        if is_first_start && let Err(error) = session.put(FAILED, reason.as_bytes()) {
            tracing::warn!(%error, "cannot record the failure of PyTorch");
        }
        Some(Failure { reason, may_restart })
    }

    /// Lets the process finish after its session has closed. One that has not trained has nothing to save.
    pub(crate) async fn close(&mut self) {
        let Some(Ok(mut child)) = self.child.take() else { return };
        if self.has_trained {
            let _ = tokio::time::timeout(CLOSING, child.wait()).await;
        }
        child.id().into_iter().for_each(kill_family);
        let _ = child.kill().await;
    }
}

fn reason_of(status: ExitStatus, hung: Option<Duration>) -> String {
    match (hung, status.code()) {
        (Some(waited), _) => format!("it gave no answer for {} s, and was ended", waited.as_secs()),
        (None, Some(code)) => format!("exit code {code}, for the reason above"),
        (None, None) => format!("it was killed by {status}, perhaps because memory ran out"),
    }
}

async fn forward(stream: Option<impl AsyncRead + Unpin>, say: fn(&str)) {
    let Some(stream) = stream else { return };
    let mut lines = BufReader::new(stream).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        say(String::from_utf8_lossy(&line).trim_end());
    }
}
