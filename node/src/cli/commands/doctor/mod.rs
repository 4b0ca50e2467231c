//! `driftless doctor`: checks this machine and its network, and says how to fix what is wrong.

mod network;
mod path;
mod reach;

use std::io::Write;
use std::path::Path;
use std::time::{Instant, SystemTime};

use clap::Args;
use driftless_platform::machine::free_disk;
use serde::Serialize;

use crate::error::CommandError;
use crate::terminal::hints::with_dir;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::{advice, gpu_driver};
use driftless_runtime::session::node::clock;
use driftless_runtime::store::Folder;

/// Less free disk space than this gets a warning.
const LITTLE_DISK: u64 = 2_000_000_000;

/// Check the GPU, the disk, the clock, the ports, UDP, NAT, and the delay and loss to other peers. The exit code is 1 if a check fails.
///
/// The network checks contact only your router, your STUN server, your bootstrap nodes and your sessions' peers.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless doctor\n  driftless doctor --bootstrap boot.example.org")]
pub(crate) struct Options {
    /// A bootstrap node or peer to test the network against: HOST:PORT or a multiaddress.
    #[arg(long, value_name = "ADDRESS")]
    bootstrap: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Ok,
    Unknown,
    Warning,
    Failed,
}

/// A verdict, with its reason and remedy.
type Finding = (Verdict, String);

pub(crate) async fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = Folder::create(dir)?;
    let mut failed = Vec::new();
    let mut report = |check: &'static str, (verdict, text): Finding| {
        let object =
            serde_json::json!({ "event": "check", "check": check, "verdict": verdict, "text": text });
        output.result(&object, || {
            with_dir(&format!("{check:6} {:8} {text}", object["verdict"].as_str().unwrap_or_default()))
        });
        failed.extend((verdict == Verdict::Failed).then_some(check));
    };
    report("gpu", gpu(&folder));
    report("disk", disk(dir));
    report("clock", time());
    for (check, finding) in network::check(&folder, &options.bootstrap).await? {
        report(check, finding);
    }
    if failed.is_empty() {
        Ok(())
    } else {
        Err(CommandError::Failed(format!("these checks failed: {}", failed.join(", "))))
    }
}

fn gpu(folder: &Folder) -> Finding {
    let (gpus, crash) = match gpu_driver::list() {
        Ok(gpus) => {
            let crash = |f16| gpus.iter().find_map(|gpu| gpu_driver::recorded_crash(folder, gpu, f16));
            let without_f16 = crash(true).map(|crash| ("the GPU trains in float32", crash));
            let crash = crash(false).map(|crash| ("a GPU is not used", crash)).or(without_f16);
            (gpus, crash)
        }
        Err(crash) => (Vec::new(), Some(("the CPU trains in the GPU's place", crash))),
    };
    let gpu = gpus.iter().find(|gpu| !gpu.adapter.software);
    let (verdict, text) = match (crash, gpu) {
        (Some((result, crash)), _) => (Verdict::Warning, format!("{result}, because {crash}")),
        (None, Some(gpu)) => (Verdict::Ok, format!("found {} ({})", gpu.adapter.name, gpu.adapter.backend)),
        (None, None) => (
            Verdict::Warning,
            "no GPU was found, so sessions train on the CPU; if you have one, install its driver".into(),
        ),
    };
    match advice::pytorch(gpu) {
        Some(advice) => (verdict, format!("{text}. {advice}")),
        None => (verdict, text),
    }
}

fn disk(dir: &Path) -> Finding {
    let write = || {
        let (mut file, begun) = (tempfile::tempfile_in(dir)?, Instant::now());
        file.write_all(&[0; 4096]).and_then(|()| file.sync_data())?;
        Ok::<_, std::io::Error>((begun.elapsed().as_millis(), free_disk(dir)?))
    };
    let dir = dir.display();
    match write() {
        Err(error) => {
            (Verdict::Failed, format!("cannot write to {dir}: {error}; make room, or choose another --dir"))
        }
        Ok((_, free)) if free < LITTLE_DISK => (
            Verdict::Warning,
            format!("only {} are free in {dir}; `driftless remove NAME` deletes a session", bytes(free)),
        ),
        Ok((millis, free)) => {
            (Verdict::Ok, format!("{} are free in {dir}, and a durable write takes {millis} ms", bytes(free)))
        }
    }
}

fn time() -> Finding {
    match clock::problem(SystemTime::now()) {
        Some(problem) => (Verdict::Failed, problem.into()),
        None => {
            let now = chrono::Local::now().format("%Y-%m-%d %H:%M (UTC%:z)");
            (
                Verdict::Ok,
                format!("it is {now}; only your limits and invitations with an end need it to be right"),
            )
        }
    }
}
