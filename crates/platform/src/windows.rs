//! Windows. A new file inherits its folder's permissions, and the user's local application data are private already.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, IsTerminal};
use std::os::windows::fs::{FileExt as _, OpenOptionsExt};
use std::os::windows::io::{AsRawHandle, AsRawSocket, RawHandle};
use std::os::windows::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use tokio::net::windows::named_pipe::{ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions};
use tokio::signal::windows::{self as console, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

const FILE_FLAG_BACKUP_SEMANTICS: u32 = 0x0200_0000;
const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
const ERROR_PIPE_BUSY: i32 = 231;

/// Reads and writes at an offset. Unlike on Unix, this moves the file's cursor.
pub trait FileExt {
    /// Fills `into`.
    fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes`.
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_exact_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        repeat(into.len(), ErrorKind::UnexpectedEof, |done| {
            self.seek_read(&mut into[done..], offset + done as u64)
        })
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        repeat(bytes.len(), ErrorKind::WriteZero, |done| {
            self.seek_write(&bytes[done..], offset + done as u64)
        })
    }
}

fn repeat(
    length: usize,
    short: ErrorKind,
    mut step: impl FnMut(usize) -> io::Result<usize>,
) -> io::Result<()> {
    let mut done = 0;
    while done < length {
        match step(done)? {
            0 => return Err(short.into()),
            more => done += more,
        }
    }
    Ok(())
}

/// Options for a new file.
pub fn private_file() -> OpenOptions {
    OpenOptions::new()
}

/// Creates a folder and those above it.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Whether a path is in the user's profile, which other users cannot read.
pub fn set_private_mode(path: &Path, _mode: u32) -> io::Result<bool> {
    let path = fs::canonicalize(path)?;
    let profile = crate::path_in("USERPROFILE").and_then(|profile| fs::canonicalize(profile).ok());
    Ok(profile.is_some_and(|profile| path.starts_with(profile)))
}

/// Opens a file for reading.
pub fn open_without_waiting(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Lets a file have holes. A file system without them, such as exFAT, refuses, and the file then takes its full length.
pub fn allow_holes(file: &File) {
    const FSCTL_SET_SPARSE: u32 = 0x0009_00c4;
    #[link(name = "kernel32")]
    unsafe extern "system" {
        fn DeviceIoControl(
            file: RawHandle,
            code: u32,
            input: *const u8,
            input_len: u32,
            output: *mut u8,
            output_len: u32,
            returned: &mut u32,
            overlapped: *mut u8,
        ) -> i32;
    }
    let (handle, none) = (file.as_raw_handle(), std::ptr::null_mut());
    // SAFETY: the handle is open and synchronous, and this request needs no buffers.
    unsafe { DeviceIoControl(handle, FSCTL_SET_SPARSE, none, 0, none, 0, &mut 0, none) };
}

/// Makes the names in a folder durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    OpenOptions::new().write(true).custom_flags(FILE_FLAG_BACKUP_SEMANTICS).open(folder)?.sync_all()
}

/// A number that a file keeps when it is renamed, and that a copy does not have.
pub fn inode(file: &File) -> io::Result<u64> {
    Ok(winapi_util::file::information(file)?.file_index())
}

/// The path whose `as_encoded_bytes` these are.
pub fn path_of(bytes: &[u8]) -> PathBuf {
    String::from_utf8_lossy(bytes).into_owned().into()
}

/// Whether standard output and standard error go to the same console.
pub fn has_one_output() -> bool {
    io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// Keeps the console's Ctrl-C from a child.
pub fn shield_child(command: &mut Command) {
    command.creation_flags(CREATE_NEW_PROCESS_GROUP);
}

/// The console events that request a shutdown.
#[derive(Debug)]
pub struct ShutdownSignals(CtrlC, CtrlBreak, CtrlClose, CtrlShutdown);

impl ShutdownSignals {
    /// From now on they do not end the process at once.
    pub fn listen() -> io::Result<ShutdownSignals> {
        Ok(ShutdownSignals(
            console::ctrl_c()?,
            console::ctrl_break()?,
            console::ctrl_close()?,
            console::ctrl_shutdown()?,
        ))
    }

    /// Waits for the next one.
    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.0.recv() => {}
            _ = self.1.recv() => {}
            _ = self.2.recv() => {}
            _ = self.3.recv() => {}
        }
    }
}

/// The server's end of a local connection.
pub type LocalStream = NamedPipeServer;
/// A stream for use on a thread. A named pipe cannot become one.
pub type BlockingStream = std::net::TcpStream;

/// A named pipe. Only this user and administrators can write to it.
#[derive(Debug)]
pub struct LocalListener {
    name: String,
    waiting: NamedPipeServer,
}

impl LocalListener {
    /// Creates a pipe, and writes its name to `path`.
    pub fn bind(path: &Path) -> io::Result<LocalListener> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let name = format!(r"\\.\pipe\driftless-{}-{now}", std::process::id());
        let waiting = ServerOptions::new().first_pipe_instance(true).create(&name)?;
        fs::write(path, &name)?;
        Ok(LocalListener { name, waiting })
    }

    /// Waits for the next client.
    pub async fn accept(&mut self) -> io::Result<LocalStream> {
        self.waiting.connect().await?;
        Ok(std::mem::replace(&mut self.waiting, ServerOptions::new().create(&self.name)?))
    }
}

/// Connects to a [`LocalListener`]. The caller must limit the time.
pub async fn connect_local(path: &Path) -> io::Result<NamedPipeClient> {
    let name = fs::read_to_string(path)?;
    loop {
        match ClientOptions::new().open(&name) {
            Err(error) if error.raw_os_error() == Some(ERROR_PIPE_BUSY) => {
                tokio::time::sleep(Duration::from_millis(20)).await
            }
            result => return result,
        }
    }
}

/// Always fails.
pub fn blocking_copy(_: &LocalStream) -> io::Result<BlockingStream> {
    Err(io::Error::new(ErrorKind::Unsupported, "on Windows, a training script attaches over TCP"))
}

/// A TCP connection as such a stream.
pub fn blocking_tcp(stream: std::net::TcpStream) -> BlockingStream {
    stream
}

/// Whether the other end has closed the connection.
pub fn has_hung_up(stream: &BlockingStream) -> bool {
    const POLLRDNORM: i16 = 0x100;
    /// `POLLERR` and `POLLHUP`.
    const CLOSED: i16 = 0x3;
    #[repr(C)]
    struct Watched {
        socket: usize,
        events: i16,
        happened: i16,
    }
    #[link(name = "ws2_32")]
    unsafe extern "system" {
        fn WSAPoll(sockets: &mut Watched, count: u32, timeout: i32) -> i32;
    }
    let mut watched = Watched { socket: stream.as_raw_socket() as usize, events: POLLRDNORM, happened: 0 };
    // SAFETY: the reference is to one valid entry, and the call does not wait.
    unsafe { WSAPoll(&mut watched, 1, 0) };
    watched.happened & CLOSED != 0
}

/// Keeps the machine from going to sleep when idle, until it is dropped. The user can still suspend it.
#[derive(Debug)]
pub struct Awake(#[expect(dead_code, reason = "dropping it ends the thread")] std::sync::mpsc::Sender<()>);

impl Awake {
    /// The request belongs to a thread, and ends with it.
    pub fn keep() -> Awake {
        /// `ES_CONTINUOUS` and `ES_SYSTEM_REQUIRED`.
        const SYSTEM_REQUIRED: u32 = 0x8000_0001;
        #[link(name = "kernel32")]
        unsafe extern "system" {
            safe fn SetThreadExecutionState(flags: u32) -> u32;
        }
        let (sender, dropped) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            SetThreadExecutionState(SYSTEM_REQUIRED);
            dropped.recv()
        });
        Awake(sender)
    }

    /// Why the machine could not be kept awake. Windows grants that to every program.
    pub fn refusal(&self) -> Option<&str> {
        None
    }
}
