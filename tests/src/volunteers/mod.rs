//! What a volunteer lives with: consent, limits, several sessions, credit, the terminal, the dashboard and the service.

#[cfg(target_os = "linux")]
mod awake;
mod consent;
mod credit;
mod dashboard;
mod limits;
mod mishaps;
mod network;
#[cfg(target_os = "linux")]
mod operations;
mod organizer;
mod several_sessions;
mod summary;
mod terminal;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use driftless_tests::peers::program::{
    LONG_RUN, Outcome, Running, SMALL, eventually, folder_with_text, path,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::terminal::run_suggested;

/// A user with a training text, and a data folder whose node listens on loopback and has one thread.
struct User {
    home: TempDir,
}

impl User {
    fn new() -> User {
        let user = User { home: folder_with_text().0 };
        std::fs::create_dir_all(user.dir()).unwrap();
        std::fs::write(user.dir().join("config.toml"), "listen = ['127.0.0.1:0']\nupnp = false\nthreads = 1")
            .unwrap();
        user
    }

    fn dir(&self) -> PathBuf {
        self.home.path().join(if cfg!(target_os = "macos") {
            "Library/Application Support/driftless"
        } else {
            "driftless"
        })
    }

    fn command(&self, line: &str) -> Command {
        let (mut command, home) = (Command::new(path()), self.home.path());
        command.args(shlex::split(line).unwrap()).current_dir(home).stdin(Stdio::null());
        command.env("HOME", home).env("XDG_DATA_HOME", home).env_remove("XDG_CONFIG_HOME").env("TZ", "UTC");
        command
    }

    fn runs(&self, line: &str) -> Outcome {
        Outcome::of(&mut self.command(line))
    }

    /// The objects of a command that succeeds.
    #[track_caller]
    fn objects(&self, line: &str) -> Vec<Value> {
        self.runs(&format!("--json {line}"))
            .done()
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn starts(&self, line: &str) -> Running {
        Running::of(&mut self.command(&format!("--json {line}")))
    }

    /// Creates a session, and returns its process and invitation.
    fn creates(&self, name: &str) -> (Running, String) {
        let mut creator = self.starts(&new(name));
        let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
        (creator, invitation)
    }

    fn joins(&self, invitation: &str) -> Running {
        let mut joiner = self.starts(&format!("join {invitation} --least-step 100000"));
        joiner.event("joined");
        joiner
    }
}

/// The command that creates a small session. Its steps sleep, which leaves the cores to other tests.
fn new(name: &str) -> String {
    format!(
        "new '{name}' --data text.txt --model {SMALL} {LONG_RUN} --period 2 --batch 2 --least-step 100000"
    )
}

/// Reads until this peer waits for a reason that contains `phrase`.
#[track_caller]
fn waits(node: &mut Running, phrase: &str) {
    node.until(phrase, |line| line["wait"]["what"].as_str().is_some_and(|what| what.contains(phrase)));
}

/// Reads until a block counts two updates in a slot.
#[track_caller]
fn both_are_counted(node: &mut Running) {
    node.until("a block that counts two", |line| line["closed"][0]["counted"] == 2);
}

fn key(user: &User) -> String {
    user.objects("identity")[0]["key"].as_str().unwrap().to_owned()
}

fn number(line: &Value, field: &str) -> u64 {
    line[field].as_u64().unwrap_or_else(|| panic!("no {field} in {line}"))
}

fn last_block(node: &mut Running) -> Value {
    node.until("the last block", |line| line["last"] == true)
}

/// The flags with which a node gets its former addresses again.
fn listen_flags(node: &Running) -> String {
    let addresses = node.events("started").next().unwrap()["addresses"].as_array().unwrap();
    addresses.iter().map(|address| format!(" --listen {}", address.as_str().unwrap())).collect()
}
