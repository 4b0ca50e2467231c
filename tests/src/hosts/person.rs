//! A simulated user who runs `driftless` commands on a test host.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use tempfile::TempDir;

use super::{Console, Namespace};
use crate::peers::failure::Failure;
use crate::peers::program::{self, LONG_RUN, Outcome, Running, folder_with_text};

/// A user with a home folder on a machine.
pub struct Person {
    machine: Namespace,
    home: TempDir,
}

impl Person {
    /// A user who has a training text and no Driftless data yet.
    pub fn at(machine: &Namespace) -> Person {
        Person { machine: machine.clone(), home: folder_with_text().0 }
    }

    /// Writes a file into the home folder.
    pub fn keeps(&self, name: &str, content: &str) {
        std::fs::write(self.home.path().join(name), content).unwrap();
    }

    /// Writes parameters for `new --tensors`, which fill this many different pages of 1 MiB.
    pub fn keeps_model(&self, name: &str, pages: usize) {
        let bytes = pages << 20;
        let tensor = json!({"dtype": "F32", "shape": [bytes / 4096, 1024], "data_offsets": [0, bytes]});
        let header = json!({"__metadata__": {"frozen": "{}"}, "weight": tensor}).to_string();
        let mut file = [&(header.len() as u64).to_le_bytes(), header.as_bytes()].concat();
        (0..pages).for_each(|page| file.extend((page as f32).to_le_bytes().repeat(1 << 18)));
        std::fs::write(self.home.path().join(name), file).unwrap();
    }

    /// The user's data folder.
    pub fn dir(&self) -> PathBuf {
        self.home.path().join(".local/share/driftless")
    }

    /// Starts `driftless WORDS` in the background.
    pub fn starts(&self, argv: &str) -> Running {
        Running::of(self.command(argv).stdin(Stdio::null()))
    }

    /// Runs `driftless WORDS` to completion.
    pub fn asks(&self, argv: &str) -> Outcome {
        Outcome::of(&mut self.command(argv))
    }

    /// Pastes a command line into a shell that finds our programs.
    pub fn pastes(&self, line: &str) -> Result<Console, Failure> {
        let mut shell = self.program(Path::new("/bin/sh"));
        shell.env("PATH", program::path().with_file_name(""));
        Console::start(shell, line)
    }

    /// Creates a session with a block every few steps. Returns the process and its invitation.
    pub fn creates(&self, options: &str) -> (Running, String) {
        // Steps that sleep leave the cores to other tests.
        self.creates_at(
            &format!("--model {} --period 2 --batch 2 --least-step 200000", program::SMALL),
            options,
        )
    }

    /// The same at another pace.
    pub fn creates_at(&self, pace: &str, options: &str) -> (Running, String) {
        let mut new =
            self.starts(&format!("new plays --data text.txt --threads 1 {LONG_RUN} {pace} {options}"));
        let invitation = new.event("founded")["invitation"].as_str().unwrap().to_owned();
        (new, invitation)
    }

    /// Joins with an invitation.
    pub fn joins(&self, invitation: &str) -> Running {
        self.starts(&format!("join {invitation} --threads 1"))
    }

    /// Copies another user's home folder.
    pub fn copies(&self, other: &Person) {
        let copied =
            Command::new("cp").arg("-r").arg(other.home.path().join(".")).arg(self.home.path()).status();
        assert!(copied.unwrap().success());
    }

    /// The height of the user's session.
    pub fn height(&self) -> u64 {
        self.asks("status").object()["height"].as_u64().unwrap()
    }

    /// Starts `driftless-bootstrap OPTIONS`.
    pub fn leads_others(&self, options: &str) -> Running {
        let mut entry = Running::of(self.typed(&program::bootstrap(), options).stdin(Stdio::null()));
        entry.event("listening");
        entry
    }

    /// The contents of the file with this name, anywhere in the home folder.
    pub fn holds(&self, name: &str) -> Option<Vec<u8>> {
        let mut folders = vec![self.home.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).ok()?.flatten() {
                match entry.file_type().ok()?.is_dir() {
                    true => folders.push(entry.path()),
                    false if entry.file_name() == name => return std::fs::read(entry.path()).ok(),
                    false => {}
                }
            }
        }
        None
    }

    /// The command `driftless --json WORDS`.
    pub fn command(&self, argv: &str) -> Command {
        self.typed(program::path(), argv)
    }

    fn typed(&self, program: &Path, argv: &str) -> Command {
        let mut command = self.program(program);
        command.arg("--json").args(argv.split_whitespace());
        command
    }

    fn program(&self, program: &Path) -> Command {
        let home: &Path = self.home.path();
        let mut command = Command::new(program);
        command.current_dir(home).env("HOME", home).env_remove("XDG_DATA_HOME");
        self.machine.hold(&mut command);
        command
    }
}
