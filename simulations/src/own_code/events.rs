//! Connects scripts, compressors and outer steps to the events of a simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use driftless_external_trainer::metrics::Reports;
use driftless_external_trainer::{Batches, ScriptEngine};
use driftless_protocol::agreed::block::{Block, Change, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::session::contribute::worker::{EngineFailure, Work, WorkDone, Worker};
use driftless_protocol::session::event::Input;
use driftless_protocol::{Hash, PeerKey};
use tempfile::TempDir;

use super::compressor::Compression;
use super::outer_step::OuterStep;
use super::pool::Pool;
use super::{AnyWorker, Compressor, Running, Script};
use crate::checkers::Promise;
use crate::faults::Fault;
use crate::peer::Peer;
use crate::random::Random;
use crate::setup::Setup;
use crate::world::{Violation, World};

/// The state of a simulation's own code. It is empty if there is none.
#[derive(Default)]
pub(crate) struct OwnCode {
    /// The script, and the folder of the peers' folders.
    script: Option<(Arc<Script>, TempDir)>,
    compression: Option<(Arc<Compressor>, Compression)>,
    outer_step: Option<Arc<OuterStep>>,
    /// Peers with a shared dataset have a pool each, and sites have one together.
    pools: Vec<Pool>,
    /// The reports on each state that was judged.
    pub(super) measured: BTreeMap<Height, Reports>,
    /// The peers whose scripts have exited before the session's end.
    pub(super) left: BTreeSet<usize>,
    /// Why that code has ended the run.
    pub failure: Option<String>,
}

impl OwnCode {
    /// Also paces the session for compressed updates, and replaces its outer step.
    pub(crate) fn new(setup: &Setup, charter: &mut Charter) -> Result<OwnCode, String> {
        let (mut own, engine) = (OwnCode::default(), setup.peers.first().map(|peer| &peer.engine));
        if let Some(script) = engine.and_then(|engine| engine.script()) {
            let pools = if charter.manifest.data.is_private() { 1 } else { script.peers };
            own.pools = (0..pools).map(|_| Pool::new(&charter.manifest)).collect();
            own.script = Some((script.clone(), script.program.launcher.scratch()?));
        }
        if let Some(compressor) = engine.and_then(|engine| engine.compressor()) {
            charter.pace_for(&compressor.paced_lengths);
            own.compression = Some((compressor.clone(), compressor.start()?));
        }
        if let Some(function) = engine.and_then(|engine| engine.outer_step()) {
            charter.replace_outer_step(own.outer_step.insert(Arc::new(OuterStep::start(function)?)).clone());
        }
        Ok(own)
    }

    pub(crate) fn has_script(&self) -> bool {
        self.script.is_some()
    }

    /// The script and the folder of a peer that trains with one.
    pub(super) fn script_of(&self, peer: usize) -> Option<(&Arc<Script>, PathBuf)> {
        let (script, folder) = self.script.as_ref().filter(|(script, _)| peer < script.peers)?;
        Some((script, folder.path().join(peer.to_string())))
    }

    pub(super) fn pool(&mut self, peer: usize) -> &mut Pool {
        let last = self.pools.len() - 1;
        &mut self.pools[peer.min(last)]
    }

    /// The length that the compressor has stated for a blob.
    pub(crate) fn length_of(&self, root: &Hash) -> Option<u64> {
        self.compression.as_ref()?.1.lengths.get(root).copied()
    }
}

impl World {
    fn own_code_failed(&mut self, peer: usize, failure: String) -> Violation {
        self.own.failure = Some(failure.clone());
        self.violation(peer, Promise::Driver.broken(failure))
    }

    /// Ends the run if the outer step has failed, while this peer computed a state.
    pub(crate) fn check_outer_step(&mut self, peer: usize) -> Result<(), Violation> {
        let failure = self.own.outer_step.as_ref().and_then(|step| step.failure());
        failure.map_or(Ok(()), |failure| Err(self.own_code_failed(peer, failure)))
    }

    /// Tells the outer step of the block that the checkers have just seen first.
    pub(crate) fn advance_outer_step(&self, block: &Block) {
        self.own.outer_step.iter().for_each(|step| step.certified(block, self.checkers.aggregations()));
    }

    /// Starts the script of a peer that has been switched on.
    pub(crate) fn start_own_code(&mut self, peer: usize) -> Result<(), Violation> {
        self.own.compression.iter_mut().for_each(|(_, compression)| compression.forget(peer));
        let input = self.attach(peer).map_err(|failure| self.own_code_failed(peer, failure))?;
        input.map_or(Ok(()), |input| self.script_came_or_went(peer, input))
    }

    fn attach(&mut self, peer: usize) -> Result<Option<Input>, String> {
        let Peer { session: Some(session), life, script: running, worker, .. } = &mut self.peers[peer] else {
            return Ok(None);
        };
        let Some((script, folder)) = self.own.script_of(peer) else { return Ok(None) };
        *running = None;
        let process = script.start("peer", peer, *life, &folder)?;
        let running = running.insert(Running::new(process, script.clone(), self.charter.clone())?);
        let first_sample =
            Random::new(self.seed, &format!("samples of {peer} after {life} restarts")).below(1 << 32);
        let engine = ScriptEngine::new(running.port.clone(), &self.charter, Batches::Indices, first_sample);
        let started = engine
            .and_then(|engine| Worker::new(engine, &self.charter))
            .map_err(|error| error.to_string())?;
        *worker = Some(AnyWorker::Script(Box::new(started)));
        running.attach(session.state()).map(Some)
    }

    /// A peer without a script stays a member. The session ends if its creator's script asks for that, or if none trains.
    fn script_came_or_went(&mut self, peer: usize, input: Input) -> Result<(), Violation> {
        let has_stopped = |peer: &Peer| peer.script.as_ref().is_some_and(|script| !script.is_training());
        let has_exited = self.peers[peer].script.as_ref().is_some_and(Running::has_exited);
        self.own.left.extend(has_exited.then_some(peer));
        let mut training =
            self.peers.iter().filter(|peer| peer.setup.options.contribute && peer.ending().is_none());
        if peer == 0 && has_stopped(&self.peers[0]) && !has_exited || training.all(has_stopped) {
            self.end_session();
        }
        self.checkers.progress.disturbed(self.now);
        self.input(peer, input)
    }

    fn end_session(&mut self) {
        let control = &self.certified().control;
        if !self.charter.is_complete(control) {
            let end = Change::End(control.counted_tokens.max(1));
            self.inject(self.now, Fault::Change(end));
        }
    }

    /// Notes the samples of the steps that a peer's session has just asked for.
    pub(crate) fn look_ahead(&self, peer: usize) {
        if let Peer { session: Some(session), script: Some(script), .. } = &self.peers[peer] {
            script.port.look_ahead(session, &self.charter);
        }
    }

    /// Runs an engine command with the compressor and the peer's script, as far as there are any.
    pub(crate) fn execute_with_own_code(&mut self, peer: usize, work: Work) -> Result<WorkDone, Violation> {
        let begun = self.peers[peer].script.as_ref().map(|script| {
            self.own.pool(peer).inform(&mut script.port.validated());
            Instant::now()
        });
        let done = self.compressed(peer, work).map_err(|failure| self.own_code_failed(peer, failure))?;
        if let Some(begun) = begun
            && self
                .follow_script(peer, begun, &done)
                .map_err(|failure| self.own_code_failed(peer, failure))?
        {
            self.script_came_or_went(peer, Input::TrainerDetached)?;
        }
        Ok(done)
    }

    fn compressed(&mut self, peer: usize, work: Work) -> Result<WorkDone, String> {
        let known = self.own.compression.as_ref().map(|_| work.clone());
        let mut done = self.execute(peer, work);
        let (Some((compressor, compression)), Some(work), Some(worker)) =
            (&mut self.own.compression, known, &mut self.peers[peer].worker)
        else {
            return Ok(done);
        };
        match (work, &mut done) {
            // The first update of EF21 is exact.
            (Work::Encode { estimate: None, .. }, _) if self.charter.manifest.method.sends_gradients() => {}
            (_, WorkDone::Encoded { slot, bytes }) => {
                let compressed =
                    compression.compress(compressor, &self.charter, (peer, slot.stream.into()), bytes);
                *bytes = compressed.map_err(|failure| format!("for peer {peer}, {failure}"))?;
            }
            (Work::Merge { fragment, .. }, WorkDone::Applied) => {
                if let Err(failure) = compression.counted(&self.charter, (peer, fragment), worker.engine()) {
                    return Ok(WorkDone::Failed(failure));
                }
            }
            (Work::Rebase { fragment, .. }, _) => compression.not_counted((peer, fragment)),
            (Work::Reset { .. }, _) => compression.forget(peer),
            _ => {}
        }
        Ok(done)
    }

    /// Takes a script's reports after a command. Returns whether it has stopped training.
    fn follow_script(&mut self, peer: usize, begun: Instant, done: &WorkDone) -> Result<bool, String> {
        let head = self.certified().control.height;
        let Peer { session: Some(session), script: Some(script), key, .. } = &mut self.peers[peer] else {
            return Ok(false);
        };
        let has_detached = script.has_detached();
        match done {
            _ if has_detached => script.follow_to_exit(begun, session.state())?,
            WorkDone::Failed(EngineFailure::Lost(_)) => {}
            WorkDone::Failed(failure) => {
                return Err(script.process.failure(format!("cannot train on: {failure}")));
            }
            _ => {}
        }
        let reports = std::mem::take(&mut script.port.validated().reports);
        if !reports.is_empty() {
            reports
                .into_iter()
                .for_each(|(state, metrics)| self.own.pool(peer).add(*key, state, metrics, head));
            let sites = self.training_sites();
            self.judge(peer, &sites, &sites);
            if (1..=self.own.pool(0).since_best).contains(&u32::from(self.charter.manifest.patience)) {
                self.end_session();
            }
        }
        Ok(has_detached)
    }

    /// The peers whose scripts train on data of their own.
    pub(super) fn training_sites(&self) -> Vec<PeerKey> {
        let trains =
            |peer: &&Peer| !peer.has_left() && peer.script.as_ref().is_some_and(Running::is_training);
        self.peers
            .iter()
            .filter(trains)
            .filter(|_| self.charter.manifest.data.is_private())
            .map(|peer| peer.key)
            .collect()
    }

    /// Records what [`Pool::judge`] finds in this peer's pool.
    pub(super) fn judge(&mut self, peer: usize, awaited: &[PeerKey], present: &[PeerKey]) {
        for (height, reports) in self.own.pool(peer).judge(self.checkers.certified(), awaited, present) {
            self.own.measured.entry(height).or_default().extend(reports);
        }
    }
}
