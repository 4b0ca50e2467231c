//! Tracks the events that the peers report, and checks invariants on them. It does no I/O.

use std::collections::BTreeMap;

use driftless::report::{Line, Report};
use driftless_protocol::Hash;
use driftless_tests::peers::failure::Failure;

/// What one peer has reported.
#[derive(Debug, Default)]
pub struct Peer {
    /// The height of the last block that its present process applied.
    pub head: Option<u64>,
    /// Slots of stream 0 that closed for its present process.
    pub closed: u32,
    /// Why its training waits.
    pub waits_for: Option<String>,
    /// Everything it ever announced, by stream and ordinal.
    pub announced: BTreeMap<(u16, u32), Hash>,
    /// Announcements of its present process.
    pub announcements: usize,
}

/// What all peers have reported.
#[derive(Debug)]
pub struct Transcript {
    /// The peers.
    pub peers: Vec<Peer>,
    /// Every certified height that any peer reported, with its digest.
    pub certificates: BTreeMap<u64, Hash>,
}

impl Transcript {
    /// An empty transcript.
    pub fn new(peers: usize) -> Transcript {
        let peers = (0..peers).map(|_| Peer::default()).collect();
        Transcript { peers, certificates: BTreeMap::new() }
    }

    /// The highest certified height that any peer reported.
    pub fn highest(&self) -> u64 {
        self.certificates.last_key_value().map_or(0, |(height, _)| *height)
    }

    /// Whether all of these peers' present processes are at `height` or above.
    pub fn are_at(&self, peers: &[usize], height: u64) -> bool {
        peers.iter().all(|peer| self.peers[*peer].head.is_some_and(|head| head >= height))
    }

    /// A peer's process begins again.
    pub fn restarted(&mut self, peer: usize) {
        let peer = &mut self.peers[peer];
        let announced = std::mem::take(&mut peer.announced);
        *peer = Peer { announced, ..Peer::default() };
    }

    /// A line of a peer's log.
    pub fn logged(&self, peer: usize, text: &str) -> Result<(), Failure> {
        match text.contains("panicked at") {
            true => Failure::broken(format!("peer {peer} panicked: {text}")),
            false => Ok(()),
        }
    }

    /// Processes a peer's event, failing if it violates an invariant.
    pub fn take(&mut self, peer: usize, line: &Line) -> Result<(), Failure> {
        let of = &mut self.peers[peer];
        match &line.report {
            Report::Block { height, digest, closed, .. } => {
                of.head = Some(*height);
                of.closed += closed.iter().filter(|slot| slot.stream == 0).count() as u32;
                self.certified(peer, *height, *digest)
            }
            Report::Announced { stream, ordinal, root, .. } => {
                of.announcements += 1;
                match of.announced.insert((*stream, *ordinal), *root) {
                    Some(before) if before != *root => Failure::broken(format!(
                        "peer {peer} signed two contents for slot {ordinal} of stream {stream}: {} and {}",
                        before.short(),
                        root.short()
                    )),
                    _ => Ok(()),
                }
            }
            Report::Paused { reason, .. } => {
                of.waits_for = Some(reason.clone());
                Ok(())
            }
            Report::Resumed => {
                of.waits_for = None;
                Ok(())
            }
            Report::Warning { text } => self.warned(peer, text),
            Report::Error { text } => Failure::broken(format!("peer {peer} failed: {text}")),
            _ => Ok(()),
        }
    }

    fn certified(&mut self, peer: usize, height: u64, digest: Hash) -> Result<(), Failure> {
        match self.certificates.insert(height, digest) {
            Some(before) if before != digest => Failure::broken(format!(
                "two states of height {height}: {} before, {} at peer {peer}",
                before.short(),
                digest.short()
            )),
            _ => Ok(()),
        }
    }

    fn warned(&self, peer: usize, text: &str) -> Result<(), Failure> {
        let grave =
            ["equivocated", "signs nothing more", "the certified block at height", "rebuilding the state"];
        match grave.iter().any(|phrases| text.contains(phrases)) {
            true => Failure::broken(format!("peer {peer} warns: {text}")),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(height: u64, state: &str) -> Line {
        Line::new(Report::Block {
            height,
            digest: Hash::of(state.as_bytes()),
            closed: Vec::new(),
            counted: 0,
            tokens: 7 * height,
            counted_bytes: 0,
            last: false,
        })
    }

    fn announced(ordinal: u32, content: &str) -> Line {
        Line::new(Report::Announced { stream: 0, ordinal, root: Hash::of(content.as_bytes()), length: 1 })
    }

    fn warning(text: &str) -> Line {
        Line::new(Report::Warning { text: text.into() })
    }

    #[test]
    fn heights_are_tracked_and_each_has_one_digest() {
        let mut transcript = Transcript::new(2);
        transcript.take(0, &block(1, "a")).unwrap();
        transcript.take(0, &block(2, "b")).unwrap();
        transcript.take(1, &block(1, "a")).unwrap();
        assert_eq!(transcript.highest(), 2);
        assert!(transcript.are_at(&[0, 1], 1) && !transcript.are_at(&[0, 1], 2));
        transcript.restarted(0);
        assert!(!transcript.are_at(&[0], 0), "its new process said nothing yet");
        let error = transcript.take(1, &block(2, "c")).unwrap_err().to_string();
        assert!(error.contains("two states of height 2"), "{error}");
    }

    #[test]
    fn a_slot_is_signed_once_also_by_a_later_process() {
        let mut transcript = Transcript::new(1);
        transcript.take(0, &announced(3, "x")).unwrap();
        transcript.restarted(0);
        transcript.take(0, &announced(3, "x")).unwrap();
        transcript.take(0, &announced(4, "y")).unwrap();
        assert_eq!(transcript.peers[0].announcements, 2);
        let error = transcript.take(0, &announced(4, "z")).unwrap_err().to_string();
        assert!(error.contains("two contents for slot 4"), "{error}");
    }

    #[test]
    fn warnings_that_violate_an_invariant_are_recognized() {
        let mut transcript = Transcript::new(2);
        transcript.take(0, &warning("blob 12 could not be read")).unwrap();
        assert!(transcript.take(0, &warning("ab equivocated: it signed two")).is_err());
        let barred = warning("an older copy. It signs nothing more");
        assert!(transcript.take(0, &barred).is_err());
        assert!(transcript.take(0, &Line::new(Report::Error { text: "x".into() })).is_err());
        assert!(transcript.logged(0, "thread 'store' panicked at x.rs").is_err());
    }
}
