//! Linux and macOS.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
pub use std::os::unix::fs::FileExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use crate::awake::Awake;

/// Options with which a new file is readable by its owner only.
pub fn private_file() -> OpenOptions {
    OpenOptions::new().mode(0o600).clone()
}

/// Creates a folder and those above it, readable by their owner only.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Sets a mode that keeps other users out, and returns whether it applies. exFAT, SMB and Windows drives under WSL refuse or
/// ignore modes.
pub fn set_private_mode(path: &Path, mode: u32) -> io::Result<bool> {
    use ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match fs::set_permissions(path, fs::Permissions::from_mode(mode)) {
        Err(error) if !matches!(error.kind(), PermissionDenied | Unsupported | InvalidInput) => Err(error),
        _ => Ok(fs::metadata(path)?.permissions().mode() & 0o077 == 0),
    }
}

/// Opens a file for reading, without waiting for the writer of a pipe.
pub fn open_without_waiting(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path)
}

/// Lets a file have holes, as every file may here.
pub fn allow_holes(_: &File) {}

/// Makes the names in a folder durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// A number that a file keeps when it is renamed, and that a copy does not have.
pub fn inode(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.ino())
}

/// The path whose `as_encoded_bytes` these are.
pub fn path_of(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

/// Whether standard output and standard error go to the same terminal or file.
pub fn has_one_output() -> bool {
    let identity = |stream: BorrowedFd<'_>| {
        let metadata = File::from(stream.try_clone_to_owned().ok()?).metadata().ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    identity(io::stdout().as_fd()).is_some_and(|file| Some(file) == identity(io::stderr().as_fd()))
}

/// Keeps the terminal's Ctrl-C from a child. On Linux, the child is also killed when the thread that started it ends.
pub fn shield_child(command: &mut Command) {
    command.process_group(0);
    #[cfg(target_os = "linux")]
    // SAFETY: between fork and exec only async-signal-safe calls are allowed; prctl, getppid and _exit are, and nothing is
    // allocated.
    unsafe {
        let parent = libc::getpid();
        command.pre_exec(move || {
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) != 0 {
                return Err(io::Error::last_os_error());
            }
            // If the parent died before the call, the signal will never be sent.
            if libc::getppid() != parent {
                libc::_exit(1);
            }
            Ok(())
        });
    }
}

/// The signals that request a shutdown: SIGINT, SIGTERM and SIGHUP.
#[derive(Debug)]
pub struct ShutdownSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl ShutdownSignals {
    /// From now on they do not end the process by themselves.
    pub fn listen() -> io::Result<ShutdownSignals> {
        Ok(ShutdownSignals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: (!ignores_hangup()).then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for the next one.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
    }
}

/// Whether SIGHUP is ignored, as under `nohup`, where the process should outlive the terminal.
fn ignores_hangup() -> bool {
    // SAFETY: all zeros are a valid `sigaction`, and without a new action the call only writes the present one there.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut present) == 0
            && present.sa_sigaction == libc::SIG_IGN
    }
}

/// The server's end of a local connection.
pub type LocalStream = UnixStream;
/// The same for use on a thread.
pub type BlockingStream = std::os::unix::net::UnixStream;

/// A Unix socket that only this user can connect to.
#[derive(Debug)]
pub struct LocalListener(UnixListener);

impl LocalListener {
    /// Listens at a path that does not exist yet.
    pub fn bind(path: &Path) -> io::Result<LocalListener> {
        let listener = UnixListener::bind(path)?;
        if !set_private_mode(path, 0o600)? {
            fs::remove_file(path)?;
            return Err(io::Error::other(
                "this file system cannot make a socket private; set TMPDIR to another one",
            ));
        }
        Ok(LocalListener(listener))
    }

    /// Waits for the next client.
    pub async fn accept(&mut self) -> io::Result<LocalStream> {
        Ok(self.0.accept().await?.0)
    }
}

/// Connects to a [`LocalListener`]. On Linux, the client's name for its folder may be too long for a socket address.
pub async fn connect_local(path: &Path) -> io::Result<UnixStream> {
    match (UnixStream::connect(path).await, path.parent().zip(path.file_name())) {
        (Err(error), Some((folder, name)))
            if error.kind() == ErrorKind::InvalidInput && cfg!(target_os = "linux") =>
        {
            let folder = File::open(folder)?;
            UnixStream::connect(Path::new(&format!("/proc/self/fd/{}", folder.as_raw_fd())).join(name)).await
        }
        (result, _) => result,
    }
}

/// A second handle of the connection, which keeps it open.
pub fn blocking_copy(stream: &LocalStream) -> io::Result<BlockingStream> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

/// A TCP connection as such a stream. Reading, writing, timeouts and shutting down are the same calls for both.
pub fn blocking_tcp(stream: std::net::TcpStream) -> BlockingStream {
    std::os::fd::OwnedFd::from(stream).into()
}

/// Whether the other end has closed the connection.
pub fn has_hung_up(stream: &BlockingStream) -> bool {
    // Linux has an event of its own for the end of a TCP connection.
    #[cfg(target_os = "linux")]
    const CLOSED: libc::c_short = libc::POLLRDHUP;
    #[cfg(not(target_os = "linux"))]
    const CLOSED: libc::c_short = 0;
    let mut watched = libc::pollfd { fd: stream.as_raw_fd(), events: libc::POLLIN | CLOSED, revents: 0 };
    // SAFETY: the pointer is to one valid entry, and the call does not wait.
    unsafe { libc::poll(&raw mut watched, 1, 0) };
    watched.revents & (libc::POLLHUP | libc::POLLERR | CLOSED) != 0
}
