//! The package's trainer as a child of the node. It connects to the running session as a script would.

use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use driftless_protocol::agreed::manifest::Manifest;
use driftless_runtime::store::SessionFolder;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Child;

use super::{Choice, FAILED, Inputs, model_flags};
use crate::terminal::output::Output;

/// The time for its last checkpoint.
const CLOSING: Duration = Duration::from_secs(45);

pub(crate) struct Trainer {
    pub choice: Choice,
    /// The process, or why it could not be started. It is `None` while the session is closed.
    child: Option<Result<Child, String>>,
    pub has_trained: bool,
}

impl Trainer {
    pub(crate) fn new(choice: Choice) -> Trainer {
        Trainer { choice, child: None, has_trained: false }
    }

    /// Starts the process for a running session of the data folder `dir`.
    pub(crate) fn start(&mut self, dir: &Path, session: &SessionFolder, manifest: &Manifest, output: Output) {
        let mut arguments: Vec<OsString> =
            vec!["train".into(), "--session".into(), session.prefix().unwrap_or_default().into()];
        arguments.extend(["--dir".into(), std::path::absolute(dir).unwrap_or_else(|_| dir.into()).into()]);
        arguments.extend(self.choice.is_on_cpu.then(|| "--device=cpu".into()));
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
        (self.child, self.has_trained) = (Some(child), false);
    }

    /// How the process has ended, if it has. A failed start is remembered, so that the next one is not delayed by it.
    pub(crate) fn failure(&mut self, session: &SessionFolder) -> Option<String> {
        let reason = match self.child.as_mut()? {
            Ok(child) => child.try_wait().ok()?.filter(|status| !status.success())?.to_string(),
            Err(reason) => reason.clone(),
        };
        self.child = None;
        if !self.has_trained
            && let Err(error) = session.put(FAILED, reason.as_bytes())
        {
            tracing::warn!(%error, "cannot record the failure of PyTorch");
        }
        Some(reason)
    }

    /// Lets the process finish after its session has closed. One that has not trained has nothing to save.
    pub(crate) async fn close(&mut self) {
        let Some(Ok(mut child)) = self.child.take() else { return };
        if self.has_trained {
            let _ = tokio::time::timeout(CLOSING, child.wait()).await;
        }
        let _ = child.kill().await;
    }
}

async fn forward(stream: Option<impl AsyncRead + Unpin>, say: fn(&str)) {
    let Some(stream) = stream else { return };
    let mut lines = BufReader::new(stream).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        say(String::from_utf8_lossy(&line).trim_end());
    }
}
