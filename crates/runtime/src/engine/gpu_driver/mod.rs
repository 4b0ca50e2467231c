//! Keeps a GPU driver that crashes from ending the program at every start.
//!
//! GPUs are listed in a child process (`listing.rs`). An engine runs in this process, so a marker in the data folder tells the
//! next start how that ended (`markers.rs`). Both need a [`Protection`], which only the `driftless` program has. A program that
//! embeds the library has its own command line and signal handlers, and calls the driver directly.

mod listing;
mod markers;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use driftless_compute::{DetectedGpu, EngineError, GpuEngine, GpuError};

use super::device::Device;
use crate::store::Folder;
pub use listing::{LIST_COMMAND, list, print_list};
pub use markers::{forget_crash, recorded_crash};

/// Adds `--dir` to the commands that a message suggests. It is set if the process has a [`Protection`].
static WITH_DIR: OnceLock<fn(&str) -> String> = OnceLock::new();
static FALLBACK: Mutex<Option<String>> = Mutex::new(None);

/// Protects this process from the driver. Dropping it records that the process ends in order.
pub struct Protection(());

impl Protection {
    /// `with_dir` completes the commands that warnings suggest.
    pub fn new(with_dir: fn(&str) -> String) -> Protection {
        WITH_DIR.get_or_init(|| with_dir);
        Protection(())
    }

    fn exists() -> bool {
        WITH_DIR.get().is_some()
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        markers::close();
    }
}

/// Why a GPU is not used.
#[derive(Debug)]
pub enum DriverError<E> {
    /// The driver crashes, or may have. The text says what happened and what to do.
    Crash(String),
    /// The driver returned an error.
    Failed(E),
}

/// The GPU that `device` selects, or `None` for the CPU. `auto` never selects a software renderer.
pub fn find(device: &Device) -> Result<Option<DetectedGpu>, DriverError<GpuError>> {
    let list = || list().map_err(DriverError::Crash);
    match device {
        Device::Auto if may_have_gpu() => Ok(list()?.into_iter().find(|gpu| !gpu.adapter.software)),
        Device::Auto | Device::Cpu => Ok(None),
        Device::Gpu(choice) => choice.among(&list()?).cloned().map(Some).map_err(DriverError::Failed),
    }
}

/// Whether the system has a GPU device file, or the user names a driver. Otherwise probing drivers wastes a second, and some of
/// them complain about the missing display.
pub fn may_have_gpu() -> bool {
    !cfg!(target_os = "linux")
        || ["/dev/dri", "/dev/nvidiactl", "/dev/dxg"].iter().any(|device| Path::new(device).exists())
        || std::env::var_os("VK_DRIVER_FILES").is_some()
}

/// Calls `create` for the GPU that `device` selects, unless the data folder `dir` records that its driver crashes.
/// Returns `None` if the CPU is selected.
pub(super) fn open(
    device: &Device,
    dir: Option<&Path>,
    create: impl FnOnce(&DetectedGpu) -> Result<GpuEngine, EngineError>,
) -> Result<Option<GpuEngine>, DriverError<EngineError>> {
    let gpu = match find(device) {
        Ok(None) => return Ok(None),
        Ok(Some(gpu)) => gpu,
        Err(DriverError::Crash(text)) => return Err(DriverError::Crash(text)),
        Err(DriverError::Failed(error)) => return Err(DriverError::Failed(error.into())),
    };
    if let Some(folder) = dir.filter(|_| Protection::exists()).and_then(|dir| Folder::open(dir).ok()) {
        markers::begin_preparing(folder, &gpu).map_err(DriverError::Crash)?;
    }
    // wgpu panics on some answers that a driver should not give.
    let created = driftless_output::caught(|| create(&gpu))
        .unwrap_or_else(|reason| Err(GpuError::Refused { adapter: gpu.adapter.name.clone(), reason }.into()));
    markers::end_preparing(created.is_ok());
    let engine = created.map_err(DriverError::Failed)?;
    *lock(&FALLBACK) = None;
    Ok(Some(engine))
}

/// Warns that a session trains on the CPU although there is a GPU, and keeps the text for [`fallback_warning`].
pub(super) fn warn_of_fallback(text: String) {
    tracing::warn!("{}", WITH_DIR.get().map_or_else(|| text.clone(), |with_dir| with_dir(&text)));
    *lock(&FALLBACK) = Some(text);
}

/// Why this process's latest attempt to use a GPU ended on the CPU, if it did.
pub fn fallback_warning() -> Option<String> {
    lock(&FALLBACK).clone()
}

/// Explains a crash from now on, in a command that has no data folder and no fallback.
pub fn explain_crash(remedy: &str) {
    if Protection::exists() {
        driftless_platform::crash::report(crash_message(remedy), None);
    }
}

fn crash_message(remedy: &str) -> String {
    format!("\nerror: the program crashed while it used the GPU, probably in the GPU's driver. {remedy}\n")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
