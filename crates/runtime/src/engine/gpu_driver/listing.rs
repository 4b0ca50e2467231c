//! Lists the GPUs in a child process, since some drivers crash or hang on the first query.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use driftless_compute::{DetectedGpu, detect_gpus};

use super::Protection;

/// The hidden command that runs [`print_list`].
pub const LIST_COMMAND: &str = "__list-gpus";
/// Waking a laptop's second GPU takes a few seconds.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Drivers and Vulkan layers may print to standard output too.
const MAX_OUTPUT: u64 = 16 << 20;

/// All GPUs, the fastest kind first. The error says what the driver did, and what to do.
pub fn list() -> Result<Vec<DetectedGpu>, String> {
    // The program's file may be gone, as after an upgrade.
    let Some(Ok(mut child)) = Protection::exists().then(start) else { return Ok(detect_gpus()) };
    let (stdout, (sender, answer)) = (child.stdout.take(), mpsc::sync_channel(1));
    std::thread::spawn(move || sender.send(stdout.and_then(read_list)));
    let answer = answer.recv_timeout(TIMEOUT);
    // A process that hangs in the kernel may outlast the kill, so another thread waits for it.
    let _ = child.kill();
    std::thread::spawn(move || child.wait());
    let fault = match answer {
        Ok(Some(gpus)) => return Ok(gpus),
        Ok(None) => "crashed".to_owned(),
        Err(_) => format!("did not answer for {} s", TIMEOUT.as_secs()),
    };
    Err(format!(
        "a GPU driver {fault} while the GPUs were listed. Update the drivers of all GPUs, including integrated graphics; \
         every start tries them again"
    ))
}

fn start() -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    // Ctrl-C would look like a crash.
    driftless_platform::shield_child(&mut command);
    command.arg(LIST_COMMAND).stdin(Stdio::null()).stdout(Stdio::piped()).spawn()
}

fn read_list(output: impl Read) -> Option<Vec<DetectedGpu>> {
    let lines = BufReader::new(output.take(MAX_OUTPUT)).split(b'\n');
    lines.map_while(Result::ok).find_map(|line| serde_json::from_slice(&line).ok())
}

/// The child's side: prints the GPUs as JSON, on a line of their own.
pub fn print_list() -> io::Result<()> {
    writeln!(io::stdout(), "\n{}", serde_json::to_string(&detect_gpus())?)
}
