//! Reports a crash in native code, on Linux and macOS.

use std::ffi::{CString, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::OnceLock;

const SIGNALS: [c_int; 6] =
    [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE, libc::SIGTRAP, libc::SIGABRT];

type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);

/// All that the handler needs, since it must not allocate.
struct Report {
    message: String,
    rename: Option<[CString; 2]>,
    /// The earlier handlers, among which is Rust's report of a stack overflow.
    previous: [(c_int, Option<Handler>); SIGNALS.len()],
}

static REPORT: OnceLock<Report> = OnceLock::new();

/// If this process crashes from now on, it renames the first path to the second, and writes `message` to standard error unless
/// that fails. It then ends as it would have. Only the first call has an effect.
pub fn report(message: String, rename: Option<[PathBuf; 2]>) {
    let encode = |path: PathBuf| CString::new(path.as_os_str().as_bytes()).unwrap_or_default();
    REPORT.get_or_init(|| Report {
        message,
        rename: rename.map(|paths| paths.map(encode)),
        previous: SIGNALS.map(|signal| (signal, install(signal))),
    });
}

/// Installs the handler, and returns the one that it replaces.
fn install(signal: c_int) -> Option<Handler> {
    // SAFETY: all zeros are a valid `sigaction`. With SA_SIGINFO, any action but the two constants is a `Handler`.
    unsafe {
        let [mut new, mut old]: [libc::sigaction; 2] = std::mem::zeroed();
        new.sa_sigaction = handle as Handler as libc::sighandler_t;
        new.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        libc::sigaction(signal, &new, &mut old);
        if old.sa_flags & libc::SA_SIGINFO == 0 || [libc::SIG_DFL, libc::SIG_IGN].contains(&old.sa_sigaction)
        {
            return None;
        }
        Some(std::mem::transmute::<libc::sighandler_t, Handler>(old.sa_sigaction))
    }
}

extern "C" fn handle(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    if let Some(Report { message, rename, previous }) = REPORT.get() {
        // A full pipe must not keep the process alive.
        let mut stderr = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
        // SAFETY: these calls are async-signal-safe, and their pointers are valid.
        unsafe {
            if rename.as_ref().is_none_or(|[from, to]| libc::rename(from.as_ptr(), to.as_ptr()) == 0)
                && libc::poll(&raw mut stderr, 1, 0) == 1
            {
                libc::write(stderr.fd, message.as_ptr().cast(), message.len());
            }
        }
        if let Some((_, Some(handler))) = previous.iter().find(|(other, _)| *other == signal) {
            handler(signal, info, context);
        }
    }
    // SAFETY: both calls are async-signal-safe. The signal is delivered when this function returns.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}
