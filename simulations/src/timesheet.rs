//! A breakdown of the peers' time, in which each moment of each peer is in exactly one column.

use driftless_protocol::basics::time::Time;
use driftless_protocol::session::event::{Event, Waiting};
use serde::Serialize;

use crate::peer::Peer;
use crate::world::World;

/// Seconds of all peers together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Timesheet {
    /// The machine was off.
    pub off: f64,
    /// Steps that were counted, at the peers' mean time for one.
    pub counted: f64,
    /// Other work of the engines: lost in a failure, or not counted yet.
    pub uncounted: f64,
    /// Waiting for the certificate of a contribution.
    pub certificate: f64,
    /// Not selected, or out of samples.
    pub turn: f64,
    /// Too few voters were heard.
    pub quorum: f64,
    /// Catching up, repairing, paused, barred.
    pub other: f64,
}

impl Timesheet {
    /// The timesheet of a simulation so far.
    #[must_use]
    pub fn of(world: &World) -> Timesheet {
        let mut sheet = Timesheet::default();
        world.peers().iter().for_each(|peer| sheet.add(peer, world.now()));
        let (charter, peers) = (world.charter(), world.peers());
        let per_step = u64::from(charter.manifest.training.batch) * charter.tokens_per_sample();
        let step = peers.iter().map(|peer| peer.setup.step.0 as f64 / 1e6).sum::<f64>() / peers.len() as f64;
        let counted = step * world.certified().control.counted_tokens as f64 / per_step as f64;
        Timesheet { counted, uncounted: sheet.uncounted - counted, ..sheet }
    }

    /// All of it, by name.
    #[must_use]
    pub fn columns(&self) -> [(&'static str, f64); 7] {
        let Timesheet { off, counted, uncounted, certificate, turn, quorum, other } = *self;
        [
            ("counted", counted),
            ("uncounted", uncounted),
            ("off", off),
            ("certificate", certificate),
            ("turn", turn),
            ("quorum", quorum),
            ("other", other),
        ]
    }

    /// The share of all peers' time that was counted.
    #[must_use]
    pub(crate) fn counted_share(&self) -> f64 {
        self.counted / self.columns().iter().map(|(_, seconds)| seconds).sum::<f64>()
    }

    fn add(&mut self, peer: &Peer, end: Time) {
        let switched = peer.switched.iter().map(|(at, on)| (*at, on.then_some(Waiting::No)));
        let events = peer.events().iter().filter_map(|(at, event)| match event {
            Event::Waiting(why) => Some((*at, Some(*why))),
            _ => None,
        });
        let mut changes: Vec<(Time, Option<Waiting>)> = switched.chain(events).collect();
        changes.sort_by_key(|(at, state)| (*at, state.is_none()));
        let (mut since, mut state) = (Time(0), None);
        for (at, next) in changes.into_iter().chain([(end, None)]) {
            *self.column(state) += at.since(since).0 as f64 / 1e6;
            (since, state) = (at, next);
        }
    }

    fn column(&mut self, state: Option<Waiting>) -> &mut f64 {
        match state {
            None => &mut self.off,
            Some(Waiting::No) => &mut self.uncounted,
            Some(Waiting::Certificate) => &mut self.certificate,
            Some(Waiting::Turn) => &mut self.turn,
            Some(Waiting::Quorum) => &mut self.quorum,
            Some(_) => &mut self.other,
        }
    }
}
