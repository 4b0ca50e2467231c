//! Keeps a GPU driver that crashes from ending the program at every start.
//!
//! GPUs are listed in a child process (`listing.rs`). An engine runs in this process, so a marker in the data folder tells the
//! next start how that ended (`markers.rs`). Both need a [`Protection`], which only the `driftless` program has. A program that
//! embeds the library has its own command line and signal handlers, and calls the driver directly.

mod fallback;
mod listing;
mod markers;

use std::path::Path;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use driftless_compute::{AdapterChoice, DetectedGpu, EngineError, GpuEngine, GpuError, GpuOptions};

use super::device::Device;
use crate::store::Folder;
pub(super) use fallback::Fallback;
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
    /// The CPU is faster. The text says by how much.
    Slow(String),
    /// The driver returned an error.
    Failed(E),
}

/// The GPUs that `device` allows, the fastest kind first. `auto` never allows a software renderer, and `gpu` only if there is
/// nothing else.
pub(super) fn allowed(device: &Device) -> Result<Vec<DetectedGpu>, DriverError<GpuError>> {
    let choice = match device {
        Device::Auto if may_have_gpu() => None,
        Device::Auto | Device::Cpu => return Ok(Vec::new()),
        Device::Gpu(choice) => Some(choice),
    };
    let all = list().map_err(DriverError::Crash)?;
    let real: Vec<DetectedGpu> = all.iter().filter(|gpu| !gpu.adapter.software).cloned().collect();
    match choice {
        None => Ok(real),
        Some(AdapterChoice::Best) if !real.is_empty() => Ok(real),
        Some(choice) => Ok(vec![choice.among(&all).map_err(DriverError::Failed)?.clone()]),
    }
}

/// The GPU that is tried first, or `None` for the CPU.
pub fn find(device: &Device) -> Result<Option<DetectedGpu>, DriverError<GpuError>> {
    Ok(allowed(device)?.into_iter().next())
}

/// Whether the system has a GPU device file, or the user names a driver. Otherwise probing drivers wastes a second, and some of
/// them complain about the missing display.
pub fn may_have_gpu() -> bool {
    !cfg!(target_os = "linux")
        || ["/dev/dri", "/dev/nvidiactl", "/dev/dxg"].iter().any(|device| Path::new(device).exists())
        || std::env::var_os("VK_DRIVER_FILES").is_some()
}

/// Calls `create`, unless the data folder `dir` records that the driver of `gpu` crashes with such options.
pub(super) fn open(
    gpu: &DetectedGpu,
    options: &GpuOptions,
    dir: Option<&Path>,
    create: impl FnOnce() -> Result<GpuEngine, DriverError<EngineError>>,
) -> Result<GpuEngine, DriverError<EngineError>> {
    if let Some(folder) = dir.filter(|_| Protection::exists()).and_then(|dir| Folder::open(dir).ok()) {
        markers::begin_preparing(folder, gpu, options.uses_f16(gpu.has_matrix_units))
            .map_err(DriverError::Crash)?;
    }
    // wgpu panics on some answers that a driver should not give.
    let created = driftless_output::caught(create).unwrap_or_else(|reason| {
        Err(DriverError::Failed(GpuError::Refused { adapter: gpu.adapter.name.clone(), reason }.into()))
    });
    markers::end_preparing(created.is_ok());
    if created.is_ok() {
        *lock(&FALLBACK) = None;
    }
    created
}

/// Warns that a session does not train in the best way that the GPUs offer, and keeps the text for [`fallback_warning`].
pub(super) fn warn_of_fallback(text: String) {
    tracing::warn!("{}", WITH_DIR.get().map_or_else(|| text.clone(), |with_dir| with_dir(&text)));
    *lock(&FALLBACK) = Some(text);
}

/// Why this process's latest attempt to use a GPU fell back, if it did.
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
