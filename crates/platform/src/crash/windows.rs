//! Reports a crash in native code, on Windows. Code that calls `abort` or `__fastfail` bypasses every handler.

use std::ffi::c_void;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::windows::io::AsHandle;
use std::path::PathBuf;
use std::sync::OnceLock;

const EXCEPTION_CONTINUE_SEARCH: i32 = 0;

type Filter = extern "system" fn(*const c_void) -> i32;

#[link(name = "kernel32")]
unsafe extern "system" {
    safe fn SetUnhandledExceptionFilter(filter: Filter) -> *const c_void;
}

static REPORT: OnceLock<(String, Option<[PathBuf; 2]>)> = OnceLock::new();

/// If this process crashes from now on, it renames the first path to the second, and writes `message` to standard error unless
/// that fails. It then ends as it would have. Only the first call has an effect.
pub fn report(message: String, rename: Option<[PathBuf; 2]>) {
    if REPORT.set((message, rename)).is_ok() {
        SetUnhandledExceptionFilter(handle);
    }
}

extern "system" fn handle(_exception: *const c_void) -> i32 {
    // Another thread may hold the lock of `io::stderr`, so the message goes to a copy of its handle.
    if let Some((message, rename)) = REPORT.get()
        && rename.as_ref().is_none_or(|[from, to]| fs::rename(from, to).is_ok())
        && let Ok(stderr) = io::stderr().as_handle().try_clone_to_owned()
    {
        let _ = File::from(stderr).write_all(message.as_bytes());
    }
    EXCEPTION_CONTINUE_SEARCH
}
