//! Finds the Python package that is installed with this program, and runs its commands.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::OnceCell;

/// `python -m driftless`, except that nothing is imported from the current folder, which may be a model's.
const START: &str = "import runpy, sys; sys.path[:] = filter(None, sys.path); runpy.run_module('driftless', run_name='__main__')";
const INSTALL: &str = "install the Driftless wheel and PyTorch in one Python environment, with `pip install numpy safetensors \
                       accelerate peft transformers`, and run the `driftless` of that environment, or name its Python in DRIFTLESS_PYTHON";
/// The first import of PyTorch can be slow, but a driver that hangs must not hold up the node for good.
const PROBE_TIMEOUT: Duration = Duration::from_secs(300);

/// A working installation.
pub(crate) struct Package {
    python: PathBuf,
    pub gpu: Option<Gpu>,
}

/// The accelerator that PyTorch would use.
#[derive(Deserialize)]
pub(crate) struct Gpu {
    pub name: String,
    /// The bytes of its own memory.
    pub memory: Option<u64>,
    pub is_cuda: bool,
}

/// The interpreter that `DRIFTLESS_PYTHON` names, or that of the environment which this program is in. After `pip install --user`
/// there is none beside the program, so the last choice is the one on the PATH.
fn python() -> PathBuf {
    let beside = || {
        let program = std::env::current_exe().ok()?;
        let names: &[&str] =
            if cfg!(windows) { &["python.exe", "../python.exe"] } else { &["python3", "python"] };
        names.iter().map(|name| program.with_file_name(name)).find(|path| path.is_file())
    };
    let named = std::env::var_os("DRIFTLESS_PYTHON").filter(|path| !path.is_empty()).map(PathBuf::from);
    named.or_else(beside).unwrap_or_else(|| if cfg!(windows) { "python" } else { "python3" }.into())
}

impl Package {
    /// Asks the package for its GPU, once in a process. The error says what to install.
    pub(crate) async fn find() -> Result<&'static Package, String> {
        static FOUND: OnceCell<Result<Package, String>> = OnceCell::const_new();
        let probe = async || {
            let package = Package { python: python(), gpu: None };
            let answer = tokio::time::timeout(PROBE_TIMEOUT, package.ask(&["probe".into()], |_| {})).await;
            match answer.unwrap_or_else(|_| Err("PyTorch did not answer".into())) {
                Ok(gpu) => Ok(Package { gpu, ..package }),
                Err(reason) => Err(format!("{INSTALL} ({}: {reason})", package.python.display())),
            }
        };
        FOUND.get_or_init(probe).await.as_ref().map_err(String::clone)
    }

    /// A command of the package, which gets no Ctrl-C from the terminal. It has no need for the network, and calls this program.
    pub(super) fn command(&self, arguments: &[OsString]) -> tokio::process::Command {
        let mut command = Command::new(&self.python);
        command
            .args(["-u", "-c", START])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.envs([
            ("HF_HUB_OFFLINE", "1"),
            ("HF_HUB_DISABLE_PROGRESS_BARS", "1"),
            ("PYTHONIOENCODING", "utf-8"),
        ]);
        let own = std::env::current_exe().ok().and_then(|program| program.parent().map(Path::to_owned));
        let others = std::env::var_os("PATH").unwrap_or_default();
        command.envs(
            std::env::join_paths(own.into_iter().chain(std::env::split_paths(&others)))
                .map(|path| ("PATH", path)),
        );
        driftless_platform::shield_child(&mut command);
        let mut command = tokio::process::Command::from(command);
        command.kill_on_drop(true);
        command
    }

    /// Runs a command whose last line is its result in JSON. `note` gets its other lines.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        arguments: &[OsString],
        note: impl Fn(&str),
    ) -> Result<T, String> {
        let done = self.command(arguments).output().await.map_err(|error| error.to_string())?;
        let [printed, errors] = [&done.stdout, &done.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        if !done.status.success() {
            let message =
                format!("\n{errors}").rsplit_once("\nerror: ").map(|(_, message)| message.trim().to_owned());
            return Err(message
                .or(errors.lines().last().map(String::from))
                .unwrap_or_else(|| done.status.to_string()));
        }
        let mut lines = printed.lines();
        let result = lines.next_back().unwrap_or_default();
        lines.chain(errors.lines()).for_each(note);
        serde_json::from_str(result).map_err(|error| format!("its answer is not understood: {error}"))
    }
}
