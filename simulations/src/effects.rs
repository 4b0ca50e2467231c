//! Applies a session's outputs to the simulation. This is the simulated counterpart of the node's
//! driver.

use std::sync::Arc;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{Announcement, Closing};

use driftless_protocol::agreed::transition::{CandidateError, CandidateJob, Computed};
use driftless_protocol::basics::identity::{Domain, PeerKey, Scope, Signed};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::planner::averaging_time;
use driftless_protocol::session::contribute::worker::Work;
use driftless_protocol::session::event::{Input, Output, Record, Recovered, Snapshot};
use driftless_protocol::session::message::Message;

use crate::checkers::{Caps, Checkers, Promise, Write};
use crate::happening::Scheduled;
use crate::peer::Peer;
use crate::setup::Lie;
use crate::world::{Decided, Violation, World, read};

/// Virtual time of putting a snapshot together, and the least for a candidate state.
const COMPUTE: Span = Span::millis(2);
/// Candidate states that are kept for others.
const CANDIDATES: usize = 16;

/// A blob from any disk. The peer's own comes first, since that is where it must be.
fn find(peers: &[Peer], own: usize, root: &Hash) -> Result<Vec<u8>, String> {
    let found = std::iter::once(&peers[own]).chain(peers).find_map(|peer| read(&peer.disk, root).ok());
    found.ok_or_else(|| "not on any peer's disk".to_owned())
}

impl World {
    /// Acts on a session's outputs in order, until there are none, or the power goes, or the disk is full.
    pub(crate) fn drain(&mut self, peer: usize) -> Result<(), Violation> {
        self.peers[peer].inputs = self.peers[peer].inputs.wrapping_add(1);
        if let Peer { session: Some(session), inputs, .. } = &self.peers[peer] {
            Checkers::holds(session, *inputs).map_err(|broken| self.violation(peer, broken))?;
        }
        loop {
            match self.peers[peer].doom {
                Some((0, down)) => {
                    self.crash(peer, down);
                    return Ok(());
                }
                _ if self.peers[peer].held.is_some() => {
                    self.peers[peer].timer = None;
                    return Ok(());
                }
                Some((outputs, down)) => self.peers[peer].doom = Some((outputs - 1, down)),
                None => {}
            }
            let Some(session) = self.peers[peer].session.as_mut() else { return Ok(()) };
            let Some(output) = session.poll_output() else { break };
            let is_notice = output.is_notice();
            self.act(peer, output)?;
            if is_notice {
                break;
            }
        }
        // A crash does not fall between the notices.
        while let Some(notice) = self.peers[peer].session.as_mut().and_then(|session| session.poll_output()) {
            self.act(peer, notice)?;
        }
        let Some(session) = self.peers[peer].session.as_ref() else { return Ok(()) };
        let (state, timeout) = (session.state(), session.next_timeout());
        if !self.peers[peer].checked.as_ref().is_some_and(|checked| checked.is_shared_with(&state.control)) {
            let checked = state.control.clone();
            let key = self.peers[peer].key;
            self.checkers.state_reached(key, session).map_err(|broken| self.violation(peer, broken))?;
            self.peers[peer].checked = Some(checked);
        }
        self.set_timer(peer, timeout);
        Ok(())
    }

    fn set_timer(&mut self, peer: usize, timeout: Option<Time>) {
        let timeout = timeout.map(|at| self.peers[peer].clock.moment(at).max(self.now));
        if self.peers[peer].timer == timeout {
            return;
        }
        self.peers[peer].timer = timeout;
        if let Some(at) = timeout {
            let life = self.peers[peer].life;
            self.schedule(at, Scheduled::Timer { peer, life, at });
        }
    }

    /// Acts on one output. On a full disk a barrier holds up everything behind it, as in `node`.
    pub(crate) fn act(&mut self, peer: usize, output: Output) -> Result<(), Violation> {
        let life = self.peers[peer].life;
        match output {
            Output::Persist { sync: true, .. } if self.peers[peer].full.is_some() => {
                self.peers[peer].held = Some(output);
            }
            Output::Persist { record, sync } => return self.persist(peer, record, sync),
            Output::Send { to, message } => return self.send(peer, &to, message),
            Output::Publish(message) if self.topology.mesh(peer).is_some() => {
                let message = self.twist(peer, message);
                self.publish(peer, message);
            }
            Output::Publish(message) => {
                let to: Vec<PeerKey> = self.peers[peer].met.keys().map(|met| self.peers[*met].key).collect();
                self.wire.published(message.to_bytes().len() as u64, to.len());
                return self.send(peer, &to, message);
            }
            Output::Fetch { root, length, sources } => self.fetch(peer, root, length, &sources),
            Output::Push { root, to, copies, within } => {
                // With full weights, a small update goes to up to 32 selected members and 16 voters.
                let is_broadcast = self.charter.features.full_weights && copies == to.len() && copies < 48;
                let offered = Caps::offered(self.peers[peer].key, &to, if is_broadcast { 1 } else { copies });
                self.capped(peer, offered)?;
                self.push(peer, root, &to, copies, within)?;
            }
            Output::Evaluate(job) => {
                let done = self.now + (self.averaging_time(&job) + self.exact_mean_time(&job)).max(COMPUTE);
                self.schedule(done, Scheduled::Compute { peer, life, job: Box::new(job) });
            }
            Output::Assemble(job) => {
                self.schedule(self.now + COMPUTE, Scheduled::Assemble { peer, life, job: Box::new(job) });
            }
            Output::Reload => {
                let input = Input::Reloaded(self.reload(peer));
                self.schedule(self.now + COMPUTE, Scheduled::Input { peer, life, input: Box::new(input) });
            }
            Output::Work(work) => {
                Checkers::ordered(self.peers[peer].orders).map_err(|broken| self.violation(peer, broken))?;
                self.peers[peer].orders += 1;
                let duration = self.peers[peer].duration(self.now, &work, &mut self.steps);
                if matches!(work, Work::Train { .. }) {
                    self.look_ahead(peer);
                    self.peers[peer].trained = self.peers[peer].trained + duration;
                }
                if let Work::ScaleRates(factor) = work
                    && self.peers.iter().position(|peer| peer.setup.options.contribute) == Some(peer)
                {
                    self.rate_factors.push((self.now, factor));
                }
                let done = self.now + duration + self.exchange_work(&work);
                self.schedule(done, Scheduled::Work { peer, life, work });
            }
            // A transfer on a path without access links still arrives, and does no harm.
            Output::Cancel(roots) => {
                self.checkers.caps.gave_up(peer, &roots);
                self.give_up(peer, &roots);
            }
            Output::Retain { from } => self.peers[peer].disk.retain(from),
            Output::Forget(roots) => self.peers[peer].disk.forget(&roots),
            Output::Clipped(_) => {}
            Output::Event(event) => self.peers[peer].note(self.now, event),
            Output::Finished(ending) => {
                self.peers[peer].end(self.now, ending);
                self.checkers.progress.disturbed(self.now);
                self.look_around(peer);
            }
        }
        Ok(())
    }

    /// What a peer's disk holds, read again while it runs.
    fn reload(&mut self, peer: usize) -> Result<Box<Recovered>, String> {
        if self.peers[peer].unreadable {
            return Err("input/output error".into());
        }
        // The store does this too. Otherwise the vote log would go on after records that its replay has not seen.
        self.peers[peer].disk.sync();
        let mut recovered = self.peers[peer].disk.recover();
        let genesis = || Snapshot { block: None, state: self.genesis.clone() };
        recovered.snapshot = Some(recovered.snapshot.take().unwrap_or_else(genesis));
        Ok(Box::new(recovered))
    }

    fn persist(&mut self, peer: usize, record: Record, sync: bool) -> Result<(), Violation> {
        if let Record::Blob { root, .. } = &record {
            self.checkers.caps.made(*root);
        }
        if let Record::Snapshot(snapshot) = &record
            && snapshot.pages().any(|page| Hash::of(page.bytes()) != page.hash())
        {
            let (life, input) =
                (self.peers[peer].life, Input::StateDamaged("a page was corrupted in memory".into()));
            self.schedule(self.now, Scheduled::Input { peer, life, input: Box::new(input) });
            return Ok(());
        }
        self.written(peer, &record)?;
        if let Record::Block(certified) = &record
            && let Some(chain) = self.branch_before(&certified.block)
        {
            let followed = self
                .checkers
                .follow_branch(self.genesis.clone(), &chain, &mut |root| find(&self.peers, peer, root));
            followed.map_err(|broken| self.violation(peer, broken))?;
        }
        let decision = self.decision(&record);
        if let (Record::Block(certified), Some(decided)) = (&record, &decision) {
            self.look_for_stalls(certified.block.parent, decided)?;
        }
        let seen =
            self.checkers.persisted(self.peers[peer].key, &record, &mut |root| find(&self.peers, peer, root));
        seen.map_err(|broken| self.violation(peer, broken))?;
        if let (Record::Block(certified), Some(decided)) = (&record, decision) {
            self.keep_for_rollback(certified);
            self.advance_outer_step(&certified.block);
            let tokens = self.certified().control.counted_tokens;
            self.checkers.progress.decided(self.now, self.spare_seats());
            self.decided.push(Decided { tokens, ..decided });
        }
        match record {
            Record::Block(certified) => {
                if sync {
                    self.checkers.durable(self.peers[peer].key, certified.block.height);
                }
                let certified = self.shared(certified);
                self.peers[peer].disk.write_block(certified, sync);
            }
            record => {
                if let (Record::Snapshot(snapshot), true) = (&record, sync) {
                    self.checkers.durable(self.peers[peer].key, snapshot.height());
                }
                self.peers[peer].disk.persist(record, sync);
            }
        }
        Ok(())
    }

    /// Checks that a snapshot or checkpoint is within the write budget. Downloaded snapshots and the
    /// final one are exempt.
    fn written(&mut self, peer: usize, record: &Record) -> Result<(), Violation> {
        let Peer { session: Some(session), setup, disk, .. } = &self.peers[peer] else { return Ok(()) };
        let control = &session.state().control;
        let last = self.charter.is_complete(control);
        let (write, bytes) = match record {
            Record::Snapshot(snapshot) if disk.blocks().contains_key(&snapshot.height()) => {
                (Write::Snapshot, snapshot.pages().map(|page| page.bytes().len() as u64).sum())
            }
            Record::Checkpoint(checkpoint) => (Write::Checkpoint, checkpoint.bytes.len() as u64),
            _ => return Ok(()),
        };
        if last {
            return Ok(());
        }
        let per_day = setup.options.writes_per_day;
        let wrote = self.checkers.caps.wrote(peer, write, per_day, self.now, bytes);
        self.capped(peer, wrote)
    }

    /// What a checker of caps found.
    pub(crate) fn capped(&self, peer: usize, found: Result<(), String>) -> Result<(), Violation> {
        found.map_err(|what| self.violation(peer, Promise::Caps.broken(what)))
    }

    /// A block that is written down for the first time: what it closes, on the certified state.
    fn decision(&self, record: &Record) -> Option<Decided> {
        let Record::Block(certified) = record else { return None };
        let block = &certified.block;
        if block.height != self.decided.len() as u64 + 1 || self.checkers.branches.has_checked(block) {
            return None;
        }
        let members = &self.certified().control.members;
        let peer = |member: u16| {
            let key = members.get(usize::from(member))?.key;
            self.index(&key)
        };
        let counted = |closing: &Closing| closing.counted.iter().filter_map(|one| peer(one.member)).collect();
        let closed = block.closings().map(|closing| (closing.slot, counted(closing))).collect();
        Some(Decided { at: self.now, closed, tokens: 0, sent: self.bytes_sent() })
    }

    fn send(&mut self, from: usize, to: &[PeerKey], message: Message) -> Result<(), Violation> {
        let message = self.twist(from, message);
        let lie = self.second_story(from, &message);
        // These Byzantine peers forge contributions, so the check does not apply to them.
        if !matches!(self.peers[from].setup.lie, Some(Lie::Equivocates | Lie::StaleBase)) {
            let sent = self.checkers.sent(self.peers[from].key, &message);
            sent.map_err(|broken| self.violation(from, broken))?;
        }
        self.send_bytes(from, to, message.to_bytes().into(), lie.map(|lie| lie.to_bytes().into()));
        Ok(())
    }

    /// Sends a message to those of the peers that are connected, or a `lie` to every second one.
    fn send_bytes(&mut self, from: usize, to: &[PeerKey], bytes: Arc<[u8]>, lie: Option<Arc<[u8]>>) {
        for key in to {
            let Some(to) = self.index(key).filter(|to| self.peers[from].met.contains_key(to)) else {
                continue;
            };
            match &lie {
                Some(lie) if to % 2 == 1 => self.transmit_bytes(from, to, lie.clone(), false),
                _ => self.transmit_bytes(from, to, bytes.clone(), false),
            }
        }
    }

    /// How a Byzantine peer alters a message to all its recipients.
    pub(crate) fn twist(&self, from: usize, message: Message) -> Message {
        match (self.peers[from].setup.lie, message) {
            (Some(Lie::Boasts), Message::Head { .. }) => Message::Head { height: u64::MAX },
            (Some(Lie::Boasts), Message::Statements(mut statements)) => {
                statements.head = u64::MAX;
                Message::Statements(statements)
            }
            (Some(Lie::Certifies), Message::Blocks(mut reply)) => {
                reply.blocks.iter_mut().for_each(|block| block.certificate.precommits.truncate(1));
                Message::Blocks(reply)
            }
            (Some(Lie::StaleBase), Message::Announce { announcement, mirrors, relay })
                if announcement.by == self.peers[from].key =>
            {
                let content = Announcement { base: Hash::of(b"elsewhere"), ..announcement.content };
                Message::Announce { announcement: self.announcement(from, content), mirrors, relay }
            }
            (_, message) => message,
        }
    }

    /// The conflicting message that an equivocator sends to the other half.
    fn second_story(&self, from: usize, message: &Message) -> Option<Message> {
        let Message::Announce { announcement, mirrors, relay } = message else { return None };
        let peer = &self.peers[from];
        if peer.setup.lie != Some(Lie::Equivocates) || announcement.by != peer.key {
            return None;
        }
        let mut content = announcement.content.clone();
        content.work.speed ^= 1;
        let announcement = self.announcement(from, content);
        Some(Message::Announce { announcement, mirrors: mirrors.clone(), relay: *relay })
    }

    fn announcement(&self, by: usize, content: Announcement) -> Signed<Announcement> {
        let generation = self.certified().control.generation;
        let scope = Scope { session: self.charter.session, generation };
        self.peers[by].signer.seal(Domain::Announcement, scope, content)
    }

    /// The planner's estimate of the time that a job takes, at the model's nominal size.
    fn averaging_time(&self, job: &CandidateJob) -> Span {
        let time = |(stream, updates): (u16, usize)| {
            let values = self.charter.lengths[usize::from(stream)] as u64;
            let values = self.nominal.as_ref().map_or(values, |nominal| nominal.scaled(values));
            averaging_time(&self.charter.manifest, values, updates as u64).0
        };
        Span(job.updates().map(time).sum())
    }

    /// Computes a candidate state. The result is shared by all peers that have the inputs and no
    /// hardware fault.
    pub(crate) fn compute(&mut self, peer: usize, job: CandidateJob) -> Result<Computed, CandidateError> {
        let Peer { disk, odd, miscomputes, .. } = &self.peers[peer];
        let (name, stream) = (job.name(), job.stream());
        let known = self.candidates.iter().find(|(known, _)| *known == name && !odd);
        if let Some((_, computed)) = known
            && job.blobs().iter().all(|root| disk.handle(root).is_some())
        {
            let mut computed = computed.clone();
            computed.sample = job.read_sample(&mut |root| read(disk, root));
            return Ok(computed);
        }
        let mut result = job.compute(&mut |root| read(disk, root));
        match &mut result {
            Ok(computed) if *miscomputes => computed.state.control.counted_tokens += 1,
            Ok(computed) if !odd => {
                self.candidates.push_back((name, computed.clone()));
                self.candidates.drain(..self.candidates.len().saturating_sub(CANDIDATES));
            }
            _ => {}
        }
        if let (Ok(computed), Some(nominal), Some(stream)) = (&result, &mut self.nominal, stream) {
            nominal.note_pieces(stream, computed.roots());
        }
        result
    }

    /// Puts a message on a link as bytes.
    pub(crate) fn transmit(&mut self, from: usize, to: usize, message: &Message, reply: bool) {
        self.transmit_bytes(from, to, message.to_bytes().into(), reply);
    }

    fn transmit_bytes(&mut self, from: usize, to: usize, bytes: Arc<[u8]>, reply: bool) {
        self.peers[from].traffic.messages_sent += bytes.len() as u64;
        self.wire.sent(bytes.len() as u64);
        for delay in self.network.message(from, to) {
            let bytes = bytes.clone();
            self.schedule(self.now + delay, Scheduled::Deliver { from, to, bytes, reply });
        }
    }
}
