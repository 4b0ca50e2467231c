//! Feeds the stall checker: decides whether it watches a simulation, and reports how each slot closed.

use driftless_protocol::agreed::block::Slot;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::Pacing;
use driftless_protocol::basics::identity::Hash;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::event::Event;

use crate::checkers::{Closed, Promise};
use crate::engine::Nominal;
use crate::overdue::progress_parameters;
use crate::setup::{PeerSetup, Setup};
use crate::world::{Decided, Violation, World};

/// Computing candidate states, and rounding.
const SLACK: Span = Span::millis(100);

impl World {
    /// Checks the slots of a block on `parent`, before the block becomes the certified head.
    pub(crate) fn look_for_stalls(&mut self, parent: Hash, decided: &Decided) -> Result<(), Violation> {
        if !self.checkers.stalls.is_watching() {
            return Ok(());
        }
        for (slot, counted) in &decided.closed {
            let closed = self.closed(parent, *slot, counted);
            let checked = self.checkers.stalls.observe(self.now, &closed);
            checked.map_err(|(peer, what)| self.violation(peer, Promise::Progress.broken(what)))?;
        }
        Ok(())
    }

    fn closed(&self, parent: Hash, slot: Slot, counted: &[usize]) -> Closed {
        let control = &self.certified().control;
        let selected = control.drawn(slot.ordinal, parent, self.charter.manifest.max_contributors.into());
        let selected =
            selected.iter().filter_map(|key| Some((self.index(key)?, control.seats.contains(key))));
        let announced = |peer: &usize| {
            let is_it = |event: &Event| matches!(event, Event::Announced { slot: of, .. } if *of == slot);
            self.peers[*peer].events().iter().rfind(|(_, event)| is_it(event)).map_or(self.now, |(at, _)| *at)
        };
        let before = self.decided.last().map(|decided| decided.at);
        Closed {
            ordinal: slot.ordinal,
            counted: counted.to_vec(),
            complete: counted.iter().map(announced).chain(before).max().unwrap_or(self.now),
            missing: selected.filter(|(peer, _)| !counted.contains(peer)).collect(),
        }
    }
}

/// How long it takes at most from the last announcement to the block, if no timeout expires. Returns
/// `None` for a simulation in which slots are delayed by design, or by more than one slow link.
pub(crate) fn usual_delay(setup: &Setup, charter: &Charter, nominal: Option<&Nominal>) -> Option<Span> {
    let is_slow = |peer: &&PeerSetup| {
        [peer.access.up, peer.access.down]
            .into_iter()
            .flatten()
            .any(|rate| rate < setup.manifest.slowest_link)
    };
    let seats = setup.peers.iter().filter(|peer| peer.seat).count();
    let slow: Vec<&PeerSetup> = setup.peers.iter().filter(is_slow).collect();
    let is_dispensable = |peer: &&PeerSetup| !peer.seat || charter.quorum(seats) < seats;
    let mut links = setup.special.iter().map(|(.., link)| link).chain([&setup.link]);
    let watched = slow.len() <= 1
        && slow.iter().all(is_dispensable)
        && links.all(|link| link.loss == 0)
        && setup.peers.iter().all(|peer| peer.lie.is_none())
        && !setup.elected
        && !charter.is_masked()
        && !charter.manifest.method.is_lockstep()
        && !matches!(charter.manifest.pacing, Pacing::Decoupled { .. });
    let others =
        Setup { peers: setup.peers.iter().filter(|peer| !is_slow(peer)).cloned().collect(), ..setup.clone() };
    let terms = progress_parameters(&others, charter, nominal);
    watched.then(|| terms.blobs.times(2) + terms.latency.times(12) + SLACK)
}
