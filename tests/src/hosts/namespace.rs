//! Anonymous network namespaces, which disappear with their last process and file descriptor.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;

use crate::peers::failure::Failure;

/// A network namespace.
#[derive(Clone)]
pub struct Namespace(Arc<File>);

impl Namespace {
    /// A new one, with nothing in it but a loopback interface.
    pub fn new() -> Result<Namespace, Failure> {
        let made = elsewhere(create);
        let namespace = Namespace(made.map(Arc::new).map_err(Failure::system("a network namespace"))?);
        namespace.ip("link set lo up")?;
        Ok(namespace)
    }

    /// Runs a closure in this namespace. Sockets that it creates stay here.
    pub fn visit<T: Send>(&self, act: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        elsewhere(|| enter(&self.0).and_then(|()| act()))
    }

    /// What `ip` calls it.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// Makes the command run in this namespace. A node may ask its router there, since that is not a real one.
    pub fn hold(&self, command: &mut Command) {
        command.env_remove("DRIFTLESS_NO_UPNP");
        let inside = self.0.clone();
        // SAFETY: between fork and exec only async-signal-safe calls are allowed; setns is.
        unsafe { command.pre_exec(move || enter(&inside)) };
    }

    /// Runs commands of `ip`, one a line.
    pub fn ip(&self, commands: &str) -> Result<(), Failure> {
        self.run("ip", &["-batch", "-"], commands).map(drop)
    }

    /// Runs a program with `input` on standard input, and returns its output.
    pub fn run(&self, program: &str, argv: &[&str], input: &str) -> Result<Vec<u8>, Failure> {
        let mut command = Command::new(program);
        command.args(argv).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.hold(&mut command);
        let mut child = command.spawn().map_err(Failure::system(program))?;
        // A program that exits early reports its own error.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        let output = child.wait_with_output().map_err(Failure::system(program))?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(Failure::setup(format!(
                "{program} {}: {}\n{input}",
                argv.join(" "),
                String::from_utf8_lossy(&output.stderr).trim()
            ))),
        }
    }
}

/// Moves this thread to a new namespace.
#[cfg(target_os = "linux")]
fn create() -> io::Result<File> {
    // SAFETY: a plain system call; it concerns the thread alone.
    match unsafe { libc::unshare(libc::CLONE_NEWNET) } {
        0 => File::open("/proc/thread-self/ns/net"),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(not(target_os = "linux"))]
fn create() -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
fn enter(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Moves this thread there.
#[cfg(target_os = "linux")]
fn enter(namespace: &File) -> io::Result<()> {
    // SAFETY: a plain system call.
    match unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Runs a closure on a temporary thread, since it may change that thread's namespace.
fn elsewhere<T: Send>(act: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let acted = std::thread::scope(|scope| scope.spawn(act).join());
    acted.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
