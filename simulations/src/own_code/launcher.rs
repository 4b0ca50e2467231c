//! The Python process that starts all others. It imports PyTorch once, and kills its children when its standard input closes, so
//! that none outlives even a simulator that is killed.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde_json::{Value, json};
use tempfile::TempDir;

/// The version of the messages between the simulator and the Python package.
const VERSION: u64 = 1;
const LOG: &str = "launcher.log";
/// A message shows this much of the end of a process's output.
const SHOWN_BYTES: u64 = 8192;

#[derive(Debug)]
pub(crate) struct Launcher {
    process: Mutex<(Child, BufReader<ChildStdout>)>,
    /// Holds the files of all processes. The launcher removes it too.
    folder: TempDir,
}

impl Launcher {
    /// The launcher that all runs of this program share. It ends with its last user.
    pub(crate) fn shared() -> Result<Arc<Launcher>, String> {
        static SHARED: Mutex<Weak<Launcher>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(launcher) = shared.upgrade() {
            return Ok(launcher);
        }
        let usual = if cfg!(windows) { "python" } else { "python3" };
        let python = PathBuf::from(std::env::var_os("DRIFTLESS_PYTHON").unwrap_or(usual.into()));
        let launcher = Launcher::start(&python).map(Arc::new).map_err(|error| {
            format!(
                "cannot use {}. Activate an environment with PyTorch and this release of the driftless package, or name its Python \
                 in DRIFTLESS_PYTHON. The cause: {error}",
                python.display()
            )
        })?;
        *shared = Arc::downgrade(&launcher);
        Ok(launcher)
    }

    fn start(python: &Path) -> io::Result<Launcher> {
        driftless_platform::allow_many_files();
        let folder = tempfile::Builder::new().prefix("driftless-sim-").tempdir()?;
        driftless_platform::set_private_mode(folder.path(), 0o700)?;
        let mut command = Command::new(python);
        command.args(["-u", "-m", "driftless._simulation.launcher"]).arg(folder.path());
        // These make a run repeatable.
        let defaults = [("OMP_NUM_THREADS", "1"), ("PYTHONHASHSEED", "0")];
        command.envs(defaults.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()));
        command
            .env("PYTHONIOENCODING", "utf-8:backslashreplace")
            .stderr(File::create(folder.path().join(LOG))?);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
        let launcher = Launcher { process: Mutex::new((child, answers)), folder };
        match launcher.ask(&json!({ "command": "version" }))?["version"] == VERSION {
            true => Ok(launcher),
            false => Err(io::Error::other("its package is from another release")),
        }
    }

    /// A new folder that is removed in any case.
    pub(crate) fn scratch(&self) -> Result<TempDir, String> {
        TempDir::new_in(&self.folder).map_err(|error| format!("cannot create a temporary folder: {error}"))
    }

    pub(super) fn ask(&self, request: &Value) -> io::Result<Value> {
        let (child, answers) = &mut *self.process.lock().unwrap_or_else(PoisonError::into_inner);
        let sent = child.stdin.as_mut().and_then(|input| send(input, request).ok());
        // An import may have printed something.
        let answer = |line: Vec<u8>| serde_json::from_slice(&line).ok().filter(Value::is_object);
        let found = sent.and_then(|()| answers.split(b'\n').map_while(Result::ok).find_map(answer));
        found.ok_or_else(|| {
            io::Error::other(format!("Python has stopped:\n{}", shown(&self.folder.path().join(LOG))))
        })
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        // This closes its standard input first.
        let _ = self.process.get_mut().unwrap_or_else(PoisonError::into_inner).0.wait();
    }
}

/// Sends a line of JSON.
pub(super) fn send(mut to: impl Write, message: &Value) -> io::Result<()> {
    to.write_all(format!("{message}\n").as_bytes())
}

/// The last `bytes` of a file.
pub(super) fn tail(path: &Path, bytes: u64) -> io::Result<String> {
    let (mut file, mut end) = (File::open(path)?, Vec::new());
    let skipped = file.metadata()?.len().saturating_sub(bytes);
    file.seek(SeekFrom::Start(skipped))?;
    file.take(bytes).read_to_end(&mut end)?;
    Ok(format!("{}{}", if skipped > 0 { "[...] " } else { "" }, String::from_utf8_lossy(&end)))
}

/// The end of a log, indented for a message.
pub(super) fn shown(log: &Path) -> String {
    let text = tail(log, SHOWN_BYTES).unwrap_or_default();
    // A progress bar overwrites its line.
    let lines = text.lines().filter_map(|line| line.rsplit('\r').next());
    let lines: Vec<String> = lines.map(|line| format!("    {line}")).collect();
    if lines.is_empty() { "    (no output)".into() } else { lines.join("\n") }
}
