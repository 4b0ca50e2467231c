//! Stands in for the node of one peer's script. Training goes through the node's own port and engine. In the place of the node's
//! commands, the script makes the requests `attach`, `export` and `end`.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use driftless_external_trainer::metrics::Metrics;
use driftless_external_trainer::{Description, ScriptPort, model_file};
use driftless_presets::parameters;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::State;
use driftless_protocol::session::event::Input;
use serde_json::json;

use super::Script;
use super::launcher::send;
use super::process::Process;

/// The session's folder within a peer's, where the Python package expects it.
const SESSION: &str = "sessions/simulated";
/// The port reports at most this often before its reports are read.
const MAX_INPUTS: usize = 4;

#[derive(Debug)]
enum Phase {
    Training,
    /// It has called `peer.end()`, and waits until this connection closes.
    AwaitsEnd {
        _connection: TcpStream,
    },
    Exited,
}

#[derive(Debug)]
pub(crate) struct Running {
    /// It comes first, so that a power cut kills the script before that sees its connection close.
    pub(super) process: Process,
    pub(super) port: Arc<ScriptPort>,
    /// The mutex only keeps a simulation `Sync`.
    inputs: Mutex<Receiver<Input>>,
    script: Arc<Script>,
    charter: Arc<Charter>,
    phase: Phase,
}

impl Script {
    /// Writes the model of a state into `out`, with the tensors that the peer of this `folder` keeps for itself.
    pub(super) fn export(
        &self,
        charter: &Charter,
        state: &State,
        folder: &Path,
        out: &Path,
    ) -> Result<(), String> {
        let mut values = parameters::from_state(charter, state).map_err(|error| error.to_string())?;
        values.drain(charter.manifest.added_values());
        model_file::write(&self.table, &values, &folder.join(SESSION), out).map(drop)
    }
}

impl Running {
    pub(super) fn new(
        process: Process,
        script: Arc<Script>,
        charter: Arc<Charter>,
    ) -> Result<Running, String> {
        let (folder, (sender, inputs)) = (process.folder.join(SESSION), sync_channel(MAX_INPUTS));
        let description = Description::of(&charter, &folder, Some(script.table.clone()), |_| PathBuf::new())?;
        let port = Arc::new(ScriptPort::new(description, None, move |input| drop(sender.try_send(input))));
        Ok(Running { process, port, inputs: Mutex::new(inputs), script, charter, phase: Phase::Training })
    }

    pub(super) fn is_training(&self) -> bool {
        matches!(self.phase, Phase::Training)
    }

    pub(super) fn has_exited(&self) -> bool {
        matches!(self.phase, Phase::Exited)
    }

    fn inputs(&mut self) -> &Receiver<Input> {
        self.inputs.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the script can train, and returns the input that tells its session.
    pub(super) fn attach(&mut self, state: &State) -> Result<Input, String> {
        let begun = Instant::now();
        let Some((_, stream)) = self.process.next_request()? else {
            return Err(self.process.failure("has ended without calling driftless.create or driftless.join"));
        };
        let copy = stream.try_clone().map_err(|error| self.process.lost(&error))?;
        self.port.attach(driftless_platform::blocking_tcp(copy))?;
        self.serve(state)?;
        // The port first reports that any earlier script has gone.
        let input = self.inputs().iter().nth(1);
        if let Some(attached @ Input::TrainerAttached { .. }) = input {
            return self.process.limit(&stream).map(|()| attached).map_err(|error| self.process.lost(&error));
        }
        self.follow_to_exit(begun, state)?;
        Ok(Input::TrainerDetached)
    }

    /// Answers one request, or notes that the script has exited.
    fn serve(&mut self, state: &State) -> Result<(), String> {
        match self.process.next_request()? {
            None => self.phase = Phase::Exited,
            Some((request, stream)) if request["request"] == "end" => {
                self.phase = Phase::AwaitsEnd { _connection: stream }
            }
            Some((request, stream)) => {
                let Some(out) = request["out"].as_str() else {
                    return Err(self
                        .process
                        .failure("opens a second session, but a simulation has only one"));
                };
                self.script.export(&self.charter, state, &self.process.folder, out.as_ref())?;
                send(stream, &json!({ "digest": state.digest(), "missing": 0 }))
                    .map_err(|error| self.process.lost(&error))?;
            }
        }
        Ok(())
    }

    /// Whether the connection has failed or closed during the latest command.
    pub(super) fn has_detached(&mut self) -> bool {
        self.inputs().try_iter().count() > 0
    }

    /// Serves a script that has not answered `since` then, until it exits or waits for the session's end.
    pub(super) fn follow_to_exit(&mut self, since: Instant, state: &State) -> Result<(), String> {
        self.process.check_time(since)?;
        while self.is_training() {
            self.serve(state)?;
        }
        Ok(())
    }

    /// Ends its session with this state. Returns its report on that, or else waits until it exits.
    pub(super) fn end(&mut self, is_complete: bool, state: &State) -> Result<Option<Metrics>, String> {
        if self.is_training() && is_complete && self.port.end_and_listen() {
            self.serve(state)?;
        } else {
            self.port.close(Ok(is_complete));
        }
        self.next_final_report(state)
    }

    /// Returns a further report on the final state, or else waits until it exits.
    pub(super) fn next_final_report(&mut self, state: &State) -> Result<Option<Metrics>, String> {
        let begun = Instant::now();
        if let Some(report) = self.port.final_report(state.control.height) {
            return Ok(Some(report));
        }
        self.process.check_time(begun)?;
        while !self.has_exited() {
            // This releases a script that waits for the end.
            self.phase = Phase::Training;
            self.serve(state)?;
        }
        Ok(None)
    }
}
