//! Dispatches each simulation event to its handler.

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Slot;
use driftless_protocol::agreed::state::Array;
use driftless_protocol::basics::time::Time;
use driftless_protocol::method::one_byte::Measurement;
use driftless_protocol::session::contribute::worker::{EngineFailure, Evaluation, Work, WorkDone};
use driftless_protocol::session::event::{Command, Input};
use driftless_protocol::session::message::Message;

use super::{NET, Violation, World};
use crate::checkers::Promise;
use crate::engine::EngineKind;
use crate::happening::Scheduled;
use crate::peer::Peer;
use crate::setup::Lie;
use crate::updates::Update;

impl World {
    pub(crate) fn happen(&mut self, happening: Scheduled) -> Result<(), Violation> {
        match happening {
            Scheduled::Start(peer) => self.start(peer),
            Scheduled::Fault(fault) => self.fault(fault),
            Scheduled::Space(peer) => self.space(peer),
            Scheduled::UserCommand { peer, command } => self.give(peer, command),
            Scheduled::Link { a, b } => self.link(a, b),
            Scheduled::Encoded { peer, .. } if self.peers[peer].held.is_some() => {
                self.peers[peer].waiting.push_back(happening);
                Ok(())
            }
            Scheduled::Deliver { to, .. } | Scheduled::Gossip { to, .. } if self.peers[to].held.is_some() => {
                if self.peers[to].waiting.len() < NET {
                    self.peers[to].waiting.push_back(happening);
                }
                Ok(())
            }
            Scheduled::Deliver { from, to, bytes, reply } => self.deliver(from, to, &bytes, reply),
            Scheduled::Gossip { from, to, name } => self.gossip_arrives(from, to, name),
            Scheduled::Arrive { from, to, life, root, fetched } => self.arrive(from, to, life, root, fetched),
            Scheduled::Flows { version } => self.flows_end(version),
            Scheduled::Timer { peer, life, at } if self.lives(peer, life) => self.timer(peer, at),
            Scheduled::Input { peer, life, input } if self.lives(peer, life) => self.input(peer, *input),
            Scheduled::Work { peer, life, work } if self.lives(peer, life) => {
                self.peers[peer].orders -= 1;
                let done = match self.work(peer, work)? {
                    (done, None) => done,
                    (done, Some(slot)) => {
                        let at = self.now + self.encoding_time(slot);
                        self.schedule(at, Scheduled::Encoded { peer, life, slot, done });
                        WorkDone::Applied
                    }
                };
                self.input(peer, Input::WorkDone(done))
            }
            Scheduled::Encoded { peer, life, slot, done } if self.lives(peer, life) => {
                self.input(peer, Input::RemainderDone(Some(slot), done))
            }
            Scheduled::Compute { peer, life, job } if self.lives(peer, life) => {
                let id = job.id;
                let result = self.compute(peer, *job);
                self.check_outer_step(peer)?;
                self.input(peer, Input::Candidate { id, result })
            }
            Scheduled::Assemble { peer, life, job } if self.lives(peer, life) => {
                let disk = &self.peers[peer].disk;
                let result = job.run(&mut |root| read(disk, root));
                self.input(peer, Input::Assembled(result))
            }
            Scheduled::Slow { peer, life, root, length, sources } if self.lives(peer, life) => {
                self.leave_slow_source(peer, root, length, sources);
                Ok(())
            }
            Scheduled::Push(push) => self.advance_push(push),
            Scheduled::Pushed { push, to, late } => self.pushed(push, to, late),
            // The event belongs to a process that has since restarted.
            _ => Ok(()),
        }
    }

    /// Runs an engine command. Also returns its slot, if it is an encoding that ends while the engine trains on.
    fn work(&mut self, peer: usize, work: Work) -> Result<(WorkDone, Option<Slot>), Violation> {
        let is_beside = (self.has_real_costs() || self.encoding.is_some())
            && self.charter.manifest.trains_during_exchanges();
        let slot = if let Work::Encode { slot, .. } = &work { Some(*slot) } else { None };
        Ok((self.execute_with_own_code(peer, work)?, slot.filter(|_| is_beside)))
    }

    /// Identical replicas are evaluated only once.
    pub(crate) fn execute(&mut self, peer: usize, work: Work) -> WorkDone {
        let Peer { worker: Some(worker), session, setup, key, .. } = &mut self.peers[peer] else {
            return WorkDone::Failed(EngineFailure::Other("switched off".into()));
        };
        let Work::Evaluate { outer, samples: None } = &work else {
            let outer = if let Work::Encode { outer, .. } = &work { outer.clone() } else { Array::default() };
            return match (setup.lie, worker.execute(work)) {
                (lie, WorkDone::Encoded { slot, bytes }) => {
                    let update = Update { peer, fragment: slot.stream.into(), outer: &outer, bytes };
                    match self.updates.alter(&self.charter, update, lie) {
                        Ok(bytes) => WorkDone::Encoded { slot, bytes },
                        Err(error) => WorkDone::Failed(error.into()),
                    }
                }
                (Some(Lie::Invents), WorkDone::Measured { step, member, found }) if member == *key => {
                    WorkDone::Measured { step, member, found: invented(found) }
                }
                (_, done) => done,
            };
        };
        match &setup.engine {
            EngineKind::Cpu | EngineKind::CpuOn(_) | EngineKind::CpuWith(_) => {}
            EngineKind::StandIn { .. } => return worker.execute(work),
            EngineKind::Cost(model) => {
                let tokens = session.as_ref().map_or(0, |session| session.state().control.counted_tokens);
                return WorkDone::Evaluated(Evaluation { loss: model.losses.at(tokens), accuracy: None });
            }
        }
        let digests: Vec<Hash> = outer.iter().map(Array::digest).collect();
        if let Some(known) = self.evaluated.get(&digests) {
            return WorkDone::Evaluated(*known);
        }
        let done = worker.execute(work);
        if let WorkDone::Evaluated(evaluation) = done {
            self.evaluated.insert(digests, evaluation);
        }
        done
    }

    pub(crate) fn lives(&self, peer: usize, life: u32) -> bool {
        self.peers[peer].life == life && self.peers[peer].is_up()
    }

    fn start(&mut self, peer: usize) -> Result<(), Violation> {
        if self.peers[peer].is_up() || self.peers[peer].ending().is_some() {
            return Ok(());
        }
        let started = self.peers[peer].start(self.now, &self.charter, &self.genesis);
        started.map_err(|error| self.violation(peer, Promise::Driver.broken(error.to_string())))?;
        let Peer { key, session: Some(session), .. } = &self.peers[peer] else { return Ok(()) };
        let begins = self.checkers.begins(*key, session);
        begins.map_err(|broken| self.violation(peer, broken))?;
        self.checkers.caps.begins(peer, self.now);
        self.checkers.progress.disturbed(self.now);
        self.look_around(peer);
        self.drain(peer)?;
        self.start_own_code(peer)?;
        for command in std::mem::take(&mut self.peers[peer].commands) {
            self.give(peer, command)?;
        }
        Ok(())
    }

    fn give(&mut self, peer: usize, command: Command) -> Result<(), Violation> {
        match self.peers[peer].is_up() {
            true => {
                // As in `node`, a pause or its end is stored at once, even while the driver waits for the disk.
                if let Command::Pause | Command::Resume = command {
                    self.peers[peer].paused = command == Command::Pause;
                }
                self.input(peer, Input::Command(command))
            }
            false => {
                if self.peers[peer].ending().is_none() {
                    self.peers[peer].commands.push(command);
                }
                Ok(())
            }
        }
    }

    fn timer(&mut self, peer: usize, at: Time) -> Result<(), Violation> {
        if self.peers[peer].timer != Some(at) {
            return Ok(());
        }
        self.peers[peer].timer = None;
        self.tell(peer)?;
        let now = self.peers[peer].clock.local(self.now);
        let Some(session) = self.peers[peer].session.as_mut() else { return Ok(()) };
        session.handle_timeout(now);
        self.drain(peer)?;
        let next = self.peers[peer].session.as_ref().and_then(|session| session.next_timeout());
        match next {
            Some(next) if next <= now && self.peers[peer].held.is_none() => {
                let what = "a timer is still due after it fired, so the driver would spin".into();
                Err(self.violation(peer, Promise::Driver.broken(what)))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn input(&mut self, peer: usize, input: Input) -> Result<(), Violation> {
        if self.peers[peer].held.is_some() {
            let (life, input) = (self.peers[peer].life, Box::new(input));
            self.peers[peer].waiting.push_back(Scheduled::Input { peer, life, input });
            return Ok(());
        }
        self.tell(peer)?;
        if let Input::Command(_) | Input::Reseat(_) | Input::Revoke(_) | Input::Changes(_) = &input {
            self.checkers.progress.disturbed(self.now);
        }
        if let Input::Command(Command::Stop) = &input {
            self.checkers.caps.stops(peer);
        }
        let now = self.peers[peer].clock.local(self.now);
        let Some(session) = self.peers[peer].session.as_mut() else { return Ok(()) };
        session.handle_input(now, input);
        self.drain(peer)
    }

    /// Runs the checks that precede an input to a session.
    fn tell(&mut self, peer: usize) -> Result<(), Violation> {
        let now = self.peers[peer].clock.local(self.now);
        let told = self.checkers.told(self.peers[peer].key, now);
        told.map_err(|broken| self.violation(peer, broken))
    }

    fn deliver(&mut self, from: usize, to: usize, bytes: &[u8], reply: bool) -> Result<(), Violation> {
        if !self.peers[to].is_up() || !self.network.joins(from, to) {
            return Ok(());
        }
        self.peers[to].traffic.messages_received += bytes.len() as u64;
        let message = if reply { Message::from_reply_bytes(bytes) } else { Message::from_bytes(bytes) };
        let undecodable =
            |error| Promise::Driver.broken(format!("sent a message that cannot be decoded: {error}"));
        let message = message.map_err(|error| self.violation(from, undecodable(error)))?;
        let answer = match &message {
            Message::GetBlocks { from } => Message::Blocks(self.peers[to].disk.block_reply(*from)),
            Message::GetSnapshot { since } => Message::Snapshot(self.peers[to].disk.snapshot_offer(*since)),
            _ => {
                let from = self.peers[from].key;
                self.checkers.heard(from, &message);
                return self.input(to, Input::Message { from, message });
            }
        };
        let answer = self.twist(to, answer);
        self.transmit(to, from, &answer, true);
        Ok(())
    }
}

pub(crate) fn read(disk: &crate::disk::Disk, root: &Hash) -> Result<Vec<u8>, String> {
    disk.blob(root).map(|bytes| bytes.to_vec()).ok_or_else(|| "not on this disk".into())
}

/// Fabricated samples: as large as the measured ones, but pointing uphill.
fn invented(found: Measurement) -> Measurement {
    let bytes = found.bytes.iter().map(|byte| byte ^ 0x80).collect();
    Measurement { bytes, ..found }
}
