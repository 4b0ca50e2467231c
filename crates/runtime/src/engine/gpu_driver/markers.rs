//! The files by which a start learns how the last use of a GPU ended. The data folder's lock keeps other nodes from them.
//!
//! | The process | leaves | and the next start |
//! |---|---|---|
//! | ends in order, as after Ctrl-C | nothing | uses the GPU. |
//! | crashes | [`CRASH`], which the crash handler renames from [`IN_USE`] | falls back, as do later ones with that driver. |
//! | vanishes while preparing | [`IN_USE`] | falls back once, since some crashes bypass the handler or stop the machine. |
//! | vanishes while training | [`IN_USE`] | uses the GPU, since a kill or a power cut is far more likely then. |
//!
//! A crash in float16 rules out only float16, and one in float32 the driver. `fallback.rs` has the order of what is left.

use std::sync::Mutex;
use std::{fs, io};

use driftless_compute::DetectedGpu;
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
    #[serde(rename = "cooperative_matrices")]
    f16: bool,
}

impl Setup {
    fn new(gpu: &DetectedGpu, f16: bool) -> Setup {
        Setup {
            gpu: gpu.adapter.name.clone(),
            backend: gpu.adapter.backend.clone(),
            driver: gpu.driver.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            f16,
        }
    }

    /// Whether a crash in this setup would probably happen in `next` too.
    fn predicts(&self, next: &Setup) -> bool {
        (&self.backend, &self.driver, &self.version) == (&next.backend, &next.driver, &next.version)
            && (next.f16 || !self.f16)
    }
}

/// The content of both files.
#[derive(Serialize, Deserialize)]
struct Marker {
    #[serde(flatten)]
    setup: Setup,
    is_preparing: bool,
    /// The crash that was recorded before, since this marker may replace its file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier: Option<Box<Marker>>,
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
        if let Some(Marker { setup: Setup { gpu, .. }, is_preparing: false, .. }) = &left {
            tracing::warn!(
                "an earlier run ended abruptly while it trained on {gpu}. If that happens without a kill or a power cut, update \
                 the GPU's driver or use --device cpu"
            );
        }
        let message =
            crash_message("Its next start will train in another way, and say how to try this one again.");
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
        let earlier =
            Marker::read(&self.folder, CRASH).filter(|crash| crash.setup.version == self.setup.version);
        let marker = Marker {
            setup: self.setup.clone(),
            is_preparing: self.preparing > 0,
            earlier: earlier.map(Box::new),
        };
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
pub(super) fn begin_preparing(folder: Folder, gpu: &DetectedGpu, f16: bool) -> Result<(), String> {
    let (setup, mut usage) = (Setup::new(gpu, f16), lock(&USAGE));
    if let Some(text) = recorded_crash(&folder, gpu, f16) {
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

/// What happened and what to do, if a crash keeps this folder's node from using `gpu` with this number type.
pub fn recorded_crash(folder: &Folder, gpu: &DetectedGpu, f16: bool) -> Option<String> {
    let (setup, latest) = (Setup::new(gpu, f16), Marker::read(folder, CRASH));
    let mut all = std::iter::successors(latest.as_ref(), |marker| marker.earlier.as_deref());
    let marker = all.find(|marker| marker.setup.predicts(&setup))?;
    let activity = if marker.is_preparing { "prepared" } else { "trained on" };
    let number_type = if marker.setup.f16 { " in float16" } else { "" };
    Some(format!(
        "an earlier run crashed while it {activity} {}{number_type}, probably in the GPU's driver. To try the GPU again, update its driver if \
         you can, run `driftless set --retry-gpu`, and restart the node",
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
