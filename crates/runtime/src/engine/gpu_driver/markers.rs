//! The files by which a start learns how the last use of a GPU ended. The data folder's lock keeps other nodes from them.
//!
//! | The process | leaves | and the next start |
//! |---|---|---|
//! | ends in order, as after Ctrl-C | nothing | uses the GPU. |
//! | crashes | [`CRASH`], which the crash handler renames from [`IN_USE`] | uses the CPU, as do later ones with that driver. |
//! | vanishes while preparing | [`IN_USE`] | uses the CPU once, since some crashes bypass the handler or stop the machine. |
//! | vanishes while training | [`IN_USE`] | uses the GPU, since a kill or a power cut is far more likely then. |

use std::sync::Mutex;
use std::{fs, io};

use driftless_compute::{DetectedGpu, cooperative_matrices_are_allowed};
use serde::{Deserialize, Serialize};

use super::{crash_message, lock};
use crate::store::Folder;

const IN_USE: &str = "gpu-in-use.json";
const CRASH: &str = "gpu-crash.json";

/// How a GPU is used.
#[derive(Clone, Serialize, Deserialize)]
struct Setup {
    gpu: String,
    backend: String,
    driver: String,
    version: String,
    cooperative_matrices: bool,
}

impl Setup {
    fn new(gpu: &DetectedGpu, cooperative_matrices: bool) -> Setup {
        Setup {
            gpu: gpu.adapter.name.clone(),
            backend: gpu.adapter.backend.clone(),
            driver: gpu.driver.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            cooperative_matrices,
        }
    }

    /// Whether a crash in this setup would probably happen in `next` too.
    fn predicts(&self, next: &Setup) -> bool {
        (&self.backend, &self.driver, &self.version) == (&next.backend, &next.driver, &next.version)
            && (next.cooperative_matrices || !self.cooperative_matrices)
    }
}

/// The content of both files.
#[derive(Serialize, Deserialize)]
struct Marker {
    #[serde(flatten)]
    setup: Setup,
    is_preparing: bool,
}

impl Marker {
    /// A damaged file counts as none, which costs at most one more crash.
    fn read(folder: &Folder, name: &str) -> Option<Marker> {
        serde_json::from_slice(&fs::read(folder.path().join(name)).ok()?).ok()
    }
}

/// This process's use of GPUs, over all its sessions.
struct Usage {
    folder: Folder,
    /// That of the latest engine.
    setup: Setup,
    /// The number of engines that are being created.
    preparing: usize,
    /// It is never reset, since the driver's threads may outlive an engine.
    has_trained: bool,
    /// An engine's thread may outlive the orderly end, and must leave no marker then.
    is_closed: bool,
    /// What the previous process was preparing when it vanished.
    suspect: Option<Setup>,
}

static USAGE: Mutex<Option<Usage>> = Mutex::new(None);

impl Usage {
    /// Takes over from the previous process.
    fn new(folder: Folder, setup: Setup) -> Usage {
        let left = Marker::read(&folder, IN_USE);
        if let Some(Marker { setup: Setup { gpu, .. }, is_preparing: false }) = &left {
            tracing::warn!(
                "an earlier run ended abruptly while it trained on {gpu}. If that happens without a kill or a power cut, update \
                 the GPU's driver or use --device cpu"
            );
        }
        let message =
            crash_message("Its next start will train on the CPU, and say how to try the GPU again.");
        driftless_platform::crash::report(
            message,
            Some([IN_USE, CRASH].map(|name| folder.path().join(name))),
        );
        let suspect = left.filter(|marker| marker.is_preparing).map(|marker| marker.setup);
        let usage = Usage { folder, setup, preparing: 0, has_trained: false, is_closed: false, suspect };
        usage.store();
        usage
    }

    /// Writes or removes the marker. Training goes on without it.
    fn store(&self) {
        let marker = Marker { setup: self.setup.clone(), is_preparing: self.preparing > 0 };
        let stored = if !self.is_closed && (marker.is_preparing || self.has_trained) {
            self.folder
                .put(IN_USE, serde_json::json!(marker).to_string().as_bytes())
                .map_err(io::Error::other)
        } else {
            remove(&self.folder, IN_USE).map(drop)
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot update {IN_USE}, by which the next start notices a crash of the GPU's driver");
        }
    }
}

/// Records that an engine is about to be created on `gpu`. The error says why it must not be.
pub(super) fn begin_preparing(folder: Folder, gpu: &DetectedGpu) -> Result<(), String> {
    let (setup, mut usage) = (Setup::new(gpu, cooperative_matrices_are_allowed()), lock(&USAGE));
    if let Some(text) = recorded_crash(&folder, gpu, setup.cooperative_matrices) {
        return Err(text);
    }
    let usage = usage.get_or_insert_with(|| Usage::new(folder, setup.clone()));
    if let Some(suspect) = usage.suspect.as_ref().filter(|suspect| suspect.predicts(&setup)) {
        return Err(format!(
            "an earlier run ended abruptly while it prepared {}, by a crash of the GPU's driver, a kill or a power cut. Restart \
             the node to try the GPU again",
            suspect.gpu
        ));
    }
    usage.setup = setup;
    usage.preparing += 1;
    usage.store();
    Ok(())
}

/// Records that the creation of an engine has returned.
pub(super) fn end_preparing(has_succeeded: bool) {
    update(|usage| {
        usage.preparing = usage.preparing.saturating_sub(1);
        usage.has_trained |= has_succeeded;
    });
}

/// Records that the process ends in order.
pub(super) fn close() {
    update(|usage| usage.is_closed = true);
}

fn update(change: impl FnOnce(&mut Usage)) {
    if let Some(usage) = lock(&USAGE).as_mut() {
        change(usage);
        usage.store();
    }
}

/// What happened and what to do, if a crash keeps this folder's node from using `gpu`.
pub fn recorded_crash(folder: &Folder, gpu: &DetectedGpu, cooperative_matrices: bool) -> Option<String> {
    let setup = Setup::new(gpu, cooperative_matrices);
    let marker = Marker::read(folder, CRASH).filter(|marker| marker.setup.predicts(&setup))?;
    let activity = if marker.is_preparing { "prepared" } else { "trained on" };
    let flag = if marker.setup.cooperative_matrices { "--cooperative-matrices false" } else { "--retry-gpu" };
    Some(format!(
        "an earlier run crashed while it {activity} {}, probably in the GPU's driver. To try the GPU again, update its driver if \
         you can, run `driftless set {flag}`, and restart the node",
        marker.setup.gpu
    ))
}

/// Lets the next start try the GPU again. Returns whether a crash was recorded.
pub fn forget_crash(folder: &Folder) -> io::Result<bool> {
    remove(folder, CRASH)
}

fn remove(folder: &Folder, name: &str) -> io::Result<bool> {
    match fs::remove_file(folder.path().join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true),
    }
}
