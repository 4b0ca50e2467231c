//! Gets the session that a script creates. The script runs until it calls `create`, and `driftless new --print-manifest` then
//! decides the settings from its arguments, as it does on a real machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use driftless_external_trainer::{TensorTable, model_file};
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::Manifest;
use serde::Deserialize;
use serde_json::{Value, json};

use super::process::{Process, Program};

/// The script of all training peers.
#[derive(Debug)]
pub(crate) struct Script {
    pub program: Program,
    pub arguments: Vec<String>,
    pub peers: usize,
    pub seed: u64,
    /// It is empty until [`Script::create`] has succeeded.
    pub table: TensorTable,
}

/// A script's call of `create`.
#[derive(Debug, Deserialize)]
struct Call {
    /// The `driftless` program of its package.
    program: PathBuf,
    name: String,
    tensors: PathBuf,
    flags: Vec<String>,
}

/// A script's new session.
pub(crate) struct Creation {
    /// Its keys are not those of any peer.
    pub manifest: Manifest,
    pub parameters: Vec<f32>,
    /// What `new` has warned of.
    pub warnings: Vec<String>,
}

/// One of a script's arguments, as this peer gets it.
pub(crate) fn with_placeholders(argument: &str, peer: usize, peers: usize, seed: u64) -> String {
    argument
        .replace("{peer}", &peer.to_string())
        .replace("{peers}", &peers.to_string())
        .replace("{seed}", &seed.to_string())
}

impl Script {
    /// Starts it for a peer that has been restarted so often. The `role` is "creator" or "peer".
    pub(super) fn start(
        &self,
        role: &str,
        peer: usize,
        restarts: u32,
        folder: &Path,
    ) -> Result<Process, String> {
        let arguments: Value =
            self.arguments.iter().map(|word| with_placeholders(word, peer, self.peers, self.seed)).collect();
        let job = json!({
            "role": role, "arguments": arguments, "number": peer, "count": self.peers, "seed": self.seed, "restarts": restarts,
        });
        self.program.start(format!("the script of peer {peer}"), folder, job)
    }

    /// The session of peer 0. The `given` options of `new` replace the script's.
    pub(crate) fn create(&mut self, given: &[(&str, String)]) -> Result<Creation, String> {
        let scratch = self.program.launcher.scratch()?;
        let process = self.start("creator", 0, 0, scratch.path())?;
        let (call, _connection) = process
            .next_request()?
            .ok_or_else(|| process.failure("has ended without calling driftless.create"))?;
        let call: Call = serde_json::from_value(call).map_err(|error| process.lost(&error))?;
        drop(process);
        let (manifest, warnings) = call.decide(given, scratch.path())?;
        let bytes = std::fs::read(&call.tensors).map_err(|error| error.to_string())?;
        let (mut table, mut parameters) = model_file::parse(&bytes)?;
        // `new` leaves out what the session does not exchange or compare.
        if manifest.statistics == 0 {
            table.statistics.clear();
        }
        if !is_table_of(&table, &manifest) {
            table.constants.clear();
        }
        if !is_table_of(&table, &manifest) {
            return Err(format!(
                "{} is from another release; install that of the simulator",
                call.program.display()
            ));
        }
        let added = manifest.added_values();
        parameters.truncate(manifest.own_parameters() as usize);
        parameters.splice(added.start..added.start, added.map(|_| 0.0));
        self.table = table;
        Ok(Creation { manifest, parameters, warnings })
    }
}

fn is_table_of(table: &TensorTable, manifest: &Manifest) -> bool {
    serde_json::to_vec(table).ok().map(|bytes| Hash::of(&bytes))
        == manifest.origin.companions().map(|file| file.root)
}

impl Call {
    /// The manifest and the warnings of `new`, which starts no node for this.
    fn decide(&self, given: &[(&str, String)], scratch: &Path) -> Result<(Manifest, Vec<String>), String> {
        let is_kept = |flag: &&String| !given.iter().any(|(name, _)| flag.starts_with(&format!("--{name}=")));
        let mut command = Command::new(&self.program);
        command
            .arg("--dir")
            .arg(scratch.join("node"))
            .args(["new", "--print-manifest", "--tensors"])
            .arg(&self.tensors);
        command
            .args(self.flags.iter().filter(is_kept))
            .args(given.iter().map(|(name, value)| format!("--{name}={value}")));
        let done = command.args(["--", &self.name]).output();
        let done = done.map_err(|error| format!("cannot run {}: {error}", self.program.display()))?;
        let notes = String::from_utf8_lossy(&done.stderr);
        if !done.status.success() {
            let reason = notes.split_once("error: ").map_or(&*notes, |(_, reason)| reason);
            let reason = reason.split("\n\n").next().unwrap_or_default().trim();
            return Err(format!("its session cannot be created: {reason}"));
        }
        let manifest =
            Manifest::from_toml(&String::from_utf8_lossy(&done.stdout)).map_err(|error| error.to_string())?;
        Ok((
            manifest,
            notes.lines().filter_map(|line| line.strip_prefix("warning: ")).map(str::to_owned).collect(),
        ))
    }
}
