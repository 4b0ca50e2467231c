//! Aggregates the events that a demo's peers report, for the table and the summary. It does no I/O.

#[cfg(test)]
pub(super) mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use driftless_protocol::{Hash, PeerKey};

use crate::terminal::report::{Line, Report, waiting_for};
use driftless_network::disk_use::DiskUse;
use driftless_runtime::session::wait::Matter;

/// What does not change during a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Peers.
    pub peers: usize,
    /// Tokens of one inner step of one peer.
    pub tokens_per_step: u64,
    /// The model's parameters.
    pub parameters: u64,
    /// Counted tokens at which the session ends.
    pub stop_at: u64,
    /// Whether the model is tabular, so that a token is a row.
    pub rows: bool,
    /// Each peer has data of its own.
    pub sites: bool,
}

/// A counter that keeps its total across process restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counter {
    earlier: u64,
    now: u64,
}

impl Counter {
    fn set(&mut self, value: u64) {
        self.now = self.now.max(value);
    }

    fn restart(&mut self) {
        self.earlier += std::mem::take(&mut self.now);
    }

    /// The sum over all processes so far.
    pub(crate) fn total(self) -> u64 {
        self.earlier + self.now
    }
}

/// The reported state of one peer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Peer {
    /// Its key, once it started.
    pub key: Option<PeerKey>,
    /// What it is doing.
    pub state: String,
    /// Its session ended: `complete`, `left` or `stopped`.
    pub ended: Option<String>,
    /// Inner steps, including those lost in a crash.
    pub steps: u64,
    /// The step that its process reported last; `None` before the first report.
    step: Option<u64>,
    /// The last training loss.
    pub loss: Option<f32>,
    /// Steps per second.
    pub steps_per_second: f64,
    /// The highest block applied, and the digest after it.
    pub head: Option<(u64, Hash)>,
    /// The last evaluation: height and loss.
    pub evaluated: Option<(u64, f64)>,
    /// The accuracy of that evaluation.
    pub accuracy: Option<f64>,
    /// Bytes sent.
    pub sent: Counter,
    /// Bytes received.
    pub received: Counter,
    /// Disk usage of its current process.
    disk: DiskUse,
    /// Bytes sent and disk usage at the session's first announcement.
    sent_before: u64,
    disk_before: DiskUse,
    /// Bytes sent and received when its last block was applied.
    at_head: (u64, u64),
    disk_at_head: DiskUse,
    trained: Option<Trained>,
}

#[derive(Debug, Clone, Copy)]
struct Trained {
    first: (u64, Duration),
    last: (u64, Duration),
}

impl Peer {
    /// Tokens trained per second, from its first report of training to its last.
    pub(crate) fn tokens_per_second(&self, facts: Facts) -> f64 {
        let Some(Trained { first, last }) = self.trained else { return 0.0 };
        let seconds = last.1.saturating_sub(first.1).as_secs_f64();
        if seconds > 0.0 { ((last.0 - first.0) * facts.tokens_per_step) as f64 / seconds } else { 0.0 }
    }

    /// Bytes sent from the first announcement to its last block.
    pub(crate) fn bytes_sent(&self) -> u64 {
        self.at_head.0.saturating_sub(self.sent_before)
    }

    /// Disk usage from the first announcement (or the last restart) to its last block.
    pub(crate) fn disk_use(&self) -> DiskUse {
        self.disk_at_head.since(self.disk_before)
    }

    /// Bytes received until its last block.
    pub(crate) fn bytes_received(&self) -> u64 {
        self.at_head.1
    }
}

/// A block as the peers reported it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Height {
    /// The digest that each peer reported, if it did.
    pub digests: Vec<Option<Hash>>,
    /// Tokens counted so far.
    pub tokens: u64,
    /// Encoded bytes of what it counted.
    pub counted_bytes: u64,
    /// Slots that it closed: stream and ordinal.
    pub slots: Vec<(u16, u32)>,
}

impl Height {
    /// The digest, if every peer reported the same.
    pub(crate) fn agreed(&self) -> Option<Hash> {
        let first = self.digests.first().copied().flatten()?;
        self.digests.iter().all(|digest| *digest == Some(first)).then_some(first)
    }
}

/// How long a slot took.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SlotTimes {
    /// When its first contribution was announced.
    pub announced: Duration,
    /// When the last peer applied the block that closed it.
    pub applied: Option<Duration>,
}

/// Everything reported so far.
#[derive(Debug, Clone)]
pub(crate) struct Totals {
    /// What does not change.
    pub facts: Facts,
    /// The peers.
    pub peers: Vec<Peer>,
    /// The blocks by height.
    pub heights: BTreeMap<u64, Height>,
    /// Two peers, or one peer twice, reported different digests for one height.
    pub contradictions: Vec<u64>,
    /// When the first contribution was announced.
    pub first_announced: Option<Duration>,
    /// When the first block that closed a slot was applied by the first peer.
    pub first_slot: Option<Duration>,
    /// When the last block was applied by the last peer so far.
    pub last_block: Option<Duration>,
    /// Slots by stream and ordinal, from their first announcement on.
    pub slots: BTreeMap<(u16, u32), SlotTimes>,
}

impl Totals {
    /// Nothing reported yet.
    pub(crate) fn new(facts: Facts) -> Totals {
        let starting = Peer { state: "starting".into(), ..Peer::default() };
        Totals {
            facts,
            peers: vec![starting; facts.peers],
            heights: BTreeMap::new(),
            contradictions: Vec::new(),
            first_announced: None,
            first_slot: None,
            last_block: None,
            slots: BTreeMap::new(),
        }
    }

    /// Records that a peer's process restarted, which resets its counters.
    pub(crate) fn restarted(&mut self, peer: usize) {
        if let Some(peer) = self.peers.get_mut(peer) {
            peer.sent.restart();
            peer.received.restart();
            (peer.disk, peer.disk_before) = (DiskUse::default(), DiskUse::default());
            peer.step = None;
            peer.state = "restarting".into();
            peer.ended = None;
        }
    }

    /// Processes a peer's event at time `now`. Returns the height, if all peers have now reached it.
    pub(crate) fn take(&mut self, index: usize, line: &Line, now: Duration) -> Option<u64> {
        let peer = self.peers.get_mut(index)?;
        let sent_before = peer.sent.total();
        peer.sent.set(line.bytes_sent);
        peer.received.set(line.bytes_received);
        peer.disk = line.disk_use.unwrap_or(peer.disk);
        match &line.report {
            Report::Started { key, .. } => {
                peer.key = Some(*key);
                peer.state = "connecting".into();
            }
            Report::Trained { step, loss, steps_per_second } => {
                // A restarted process resumes from its last checkpoint.
                let before = peer.step.unwrap_or(if peer.steps == 0 { 0 } else { step.saturating_sub(1) });
                peer.steps += step.saturating_sub(before);
                peer.step = Some(*step);
                let steps = peer.steps;
                (peer.loss, peer.steps_per_second) = (Some(*loss), *steps_per_second);
                let first = peer.trained.map_or((steps, now), |trained| trained.first);
                peer.trained = Some(Trained { first, last: (steps, now) });
                peer.state = "training".into();
            }
            Report::Announced { stream, ordinal, .. } => {
                let times = SlotTimes { announced: now, applied: None };
                self.slots.entry((*stream, *ordinal)).or_insert(times);
                if self.first_announced.is_none() {
                    self.first_announced = Some(now);
                    for peer in &mut self.peers {
                        (peer.sent_before, peer.disk_before) = (peer.sent.total(), peer.disk);
                    }
                    // Other peers may already have fetched the update by the time it is reported.
                    self.peers[index].sent_before = sent_before;
                }
            }
            Report::Paused { wait: Some(wait), .. } if wait.matter == Matter::Connecting => {
                peer.state = "connecting".into();
            }
            Report::Paused { reason, .. } => peer.state = waiting_label(reason).into(),
            Report::Resumed => peer.state = "training".into(),
            Report::CatchingUp { height, target } => peer.state = format!("catching up {height}/{target}"),
            Report::Evaluated { height, loss, accuracy } => {
                peer.evaluated = Some((*height, *loss));
                peer.accuracy = *accuracy;
                peer.state = "serving".into();
            }
            Report::Ended { ending } => {
                peer.state = ending.clone();
                peer.ended = Some(ending.clone());
                peer.steps_per_second = 0.0;
            }
            Report::Block { height, digest, closed, tokens, counted_bytes, last, .. } => {
                if *last {
                    peer.state = "evaluating".into();
                }
                let block = Height {
                    digests: vec![None; self.facts.peers],
                    tokens: *tokens,
                    counted_bytes: *counted_bytes,
                    slots: closed.iter().map(|slot| (slot.stream, slot.ordinal)).collect(),
                };
                return self.block(index, *height, *digest, block, now);
            }
            _ => {}
        }
        None
    }

    fn block(
        &mut self,
        index: usize,
        height: u64,
        digest: Hash,
        block: Height,
        now: Duration,
    ) -> Option<u64> {
        let peer = &mut self.peers[index];
        if peer.head.is_none_or(|(head, _)| head < height) {
            peer.head = Some((height, digest));
            peer.at_head = (peer.sent.total(), peer.received.total());
            peer.disk_at_head = peer.disk;
            self.last_block = Some(now);
        }
        if !block.slots.is_empty() && self.first_slot.is_none() {
            self.first_slot = Some(now);
        }
        let known = self.heights.entry(height).or_insert(block);
        let other = known.digests.iter().flatten().any(|known| *known != digest);
        if other && !self.contradictions.contains(&height) {
            self.contradictions.push(height);
        }
        let news = known.digests[index].replace(digest).is_none();
        if !news || known.digests.iter().any(Option::is_none) {
            return None;
        }
        for slot in &known.slots {
            if let Some(times) = self.slots.get_mut(slot) {
                times.applied = Some(now);
            }
        }
        Some(height)
    }

    /// Tokens counted so far.
    pub(crate) fn tokens(&self) -> u64 {
        self.heights.last_key_value().map_or(0, |(_, block)| block.tokens)
    }

    /// Describes the progress of a session that was stopped early.
    pub(crate) fn so_far(&self) -> String {
        let height = self.heights.last_key_value().map_or(0, |(height, _)| *height);
        let digests = match self.contradictions.as_slice() {
            [] => "with matching digests at every height".to_string(),
            [first, ..] => format!("with different digests at height {first}"),
        };
        format!("at height {height} and {} of {} tokens, {digests}", self.tokens(), self.facts.stop_at)
    }

    /// Encoded bytes of all counted contributions.
    pub(crate) fn counted_bytes(&self) -> u64 {
        self.heights.values().map(|block| block.counted_bytes).sum()
    }
}

/// Shortens a reason for waiting to fit the table's column.
fn waiting_label(reason: &str) -> &'static str {
    use driftless_protocol::session::event::Waiting;
    let labels = [
        (Waiting::Paused, "paused"),
        (Waiting::Stopped, "not finite"),
        (Waiting::Spent, "budget spent"),
        (Waiting::Quorum, "no quorum"),
        (Waiting::CatchUp, "catching up"),
        (Waiting::Repair, "repairing"),
        (Waiting::Barred, "outdated copy"),
        (Waiting::Turn, "no lease yet"),
    ];
    let label = labels.into_iter().find(|(waiting, _)| waiting_for(*waiting) == reason);
    label.map_or("waiting", |(_, label)| label)
}
