//! What the Driftless programs need from Linux, macOS and Windows. This crate is internal to them and has no stable API.
//!
//! `unix` and `windows` have the same items. `machine` mostly uses libraries that cover all three systems.

#![doc(hidden)]

#[cfg(unix)]
mod awake;
mod battery;
#[cfg_attr(unix, path = "crash/unix.rs")]
#[cfg_attr(windows, path = "crash/windows.rs")]
pub mod crash;
pub mod machine;
pub mod shared_port;
#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use std::path::PathBuf;

pub use system::*;

/// The folder in which programs keep this user's data.
pub fn data_home() -> Option<PathBuf> {
    if cfg!(target_os = "macos") {
        path_in("HOME").map(|home| home.join("Library/Application Support"))
    } else if cfg!(windows) {
        path_in("LOCALAPPDATA")
    } else {
        path_in("XDG_DATA_HOME").or_else(|| path_in("HOME").map(|home| home.join(".local/share")))
    }
}

/// The value of an environment variable, if it is an absolute path.
pub fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute())
}

/// Raises the limit on open files as far as allowed. On macOS it starts at 256, fewer than a node's connections.
pub fn allow_many_files() {
    // With the old limit, small sessions still work.
    let _ = rlimit::increase_nofile_limit(10_240);
}
