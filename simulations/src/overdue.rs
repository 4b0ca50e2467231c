//! Connects the liveness checker to the simulation: computes its bound, and decides whether the voters
//! could have decided an overdue height.

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::Waiting;

use crate::checkers::{Promise, Terms};
use crate::engine::Nominal;
use crate::faults::Fault;
use crate::peer::Peer;
use crate::setup::{Lie, Setup};
use crate::world::{Violation, World};

impl World {
    /// Checks an overdue height. If the voters could not have decided it, the wait starts again.
    pub(crate) fn look_at_progress(&mut self) -> Result<(), Violation> {
        let control = &self.certified().control;
        let complete = self.charter.is_complete(control);
        let seats: Vec<PeerKey> = control.seats.clone();
        let there = seats.iter().filter(|key| control.seat_of(key).is_some());
        let able: Vec<usize> =
            there.filter_map(|key| self.index(key)).filter(|peer| self.can_decide(*peer)).collect();
        let reach = |peer: &usize| able.iter().filter(|other| self.network.joins(*peer, **other)).count();
        let together = able.iter().map(reach).max().unwrap_or(0);
        let enough = together >= self.charter.quorum(seats.len());
        if enough && !complete && !self.network.loses() {
            let what = self.checkers.progress.late(self.now, together, seats.len());
            return Err(self.violation(able[0], Promise::Progress.broken(what)));
        }
        self.checkers.progress.disturbed(self.now);
        Ok(())
    }

    /// Whether a voter is up and honest, and nothing keeps it from voting but time.
    fn can_decide(&self, peer: usize) -> bool {
        let Peer { session: Some(session), setup, miscomputes, unreadable, .. } = &self.peers[peer] else {
            return false;
        };
        let status = session.status();
        let honest =
            matches!(setup.lie, None | Some(Lie::Boasts | Lie::Values(_))) && !miscomputes && !unreadable;
        let writes = self.peers[peer].full.is_none();
        honest
            && writes
            && status.halted.is_none()
            && status.barred.is_none()
            && status.waiting != Waiting::Repair
    }

    /// The number of seats that the quorum can spare.
    pub(crate) fn spare_seats(&self) -> usize {
        let seats = self.certified().control.seats.len();
        seats.saturating_sub(self.charter.quorum(seats))
    }
}

/// What bounds the time until the next height.
pub(crate) fn progress_parameters(setup: &Setup, charter: &Charter, nominal: Option<&Nominal>) -> Terms {
    let links = setup.special.iter().map(|(.., link)| link).chain([&setup.link]);
    let latency = links.clone().map(|link| link.latency + link.jitter).max().unwrap_or(Span::ZERO);
    let fast = charter.manifest.with_fast_rounds();
    let manifest = fast.as_ref().unwrap_or(&charter.manifest);
    let method = &manifest.method;
    let result =
        |values| manifest.combine.encoding().map_or(0, |it| it.piece_bytes(values) * u64::from(it.pieces));
    let lengths = charter.lengths.iter().flat_map(|values| [method.blob_bytes(*values), result(*values)]);
    let one: u64 = lengths.map(|length| nominal.map_or(length, |nominal| nominal.length(length))).sum();
    let peers = setup.peers.len() as u64;
    // A path carries one peer's contributions. An access link carries those of all peers, or one peer's
    // to all.
    let path = links.filter_map(|link| link.bandwidth).min().map(|rate| (one, rate));
    let later = setup.faults.iter().filter_map(|(_, fault)| match fault {
        Fault::Bandwidth { access, .. } => Some(*access),
        _ => None,
    });
    let accesses = setup.peers.iter().map(|peer| peer.access).chain(later);
    let rates = accesses.flat_map(|access| [access.up, access.down]);
    // No peer waits for a link that carries nothing.
    let line = rates.flatten().filter(|rate| *rate > 1).min().map(|rate| (one.saturating_mul(peers), rate));
    let time = |(bytes, rate): (u64, u64)| Span(bytes.saturating_mul(1_000_000) / rate.max(1));
    let blobs = path.map(time).into_iter().chain(line.map(time)).max().unwrap_or(Span::ZERO);
    let boasts = setup.peers.iter().any(|peer| peer.lie == Some(Lie::Boasts));
    let heartbeat = charter.manifest.heartbeat;
    let (detection, elected) = (setup.detection, setup.elected);
    Terms { heartbeat, latency, detection, blobs, peers, boasts, elected }
}
