//! Another project's server that runs on a test host.

use std::fs;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use super::Namespace;
use crate::peers::failure::Failure;
use crate::peers::process::Process;
use crate::peers::program::eventually;

/// A server that runs until this is dropped.
pub struct Server {
    _process: Process,
    _folder: TempDir,
}

impl Server {
    /// Starts a program in a new folder with these files, and waits until it has bound a UDP port.
    pub(super) fn start(
        machine: &Namespace,
        program: &str,
        options: &str,
        files: &[(&str, &str)],
        port: u16,
    ) -> Result<Server, Failure> {
        let folder = tempfile::tempdir().map_err(Failure::system("a folder"))?;
        for (name, content) in files {
            fs::write(folder.path().join(name), content).map_err(Failure::system(*name))?;
        }
        let mut command = Command::new(program);
        command.args(options.split(' ')).current_dir(&folder);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        machine.hold(&mut command);
        let mut process = Process(command.spawn().map_err(Failure::system(program))?);
        eventually(&format!("the start of {program}"), || {
            if let Ok(Some(status)) = process.0.try_wait() {
                return Some(Err(Failure::setup(format!("{program} {options}: {status}"))));
            }
            let sockets = machine.visit(|| fs::read_to_string("/proc/thread-self/net/udp")).ok()?;
            sockets.contains(&format!(":{port:04X} ")).then_some(Ok(()))
        })?;
        Ok(Server { _process: process, _folder: folder })
    }
}
