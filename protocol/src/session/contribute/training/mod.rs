//! A peer's local training schedule, which decides what its engine does next.
//!
//! It decides from the local step, the streams' due steps and the certified state, and uses time only to
//! measure its own speed and to set the due steps of timed rounds. Local state is never replicated and never trusted.

mod accounting;
mod assignments;
mod batches;
mod encoding;
mod next;
mod phase;
mod rounds;
mod saved;
#[cfg(test)]
mod tests;
mod timed;
mod trainer;

pub use next::Next;
pub use saved::SavedTraining;
pub(super) use timed::Activity;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bincode::{Decode, Encode};

use crate::agreed::block::{Slot, Work as ClaimedWork};
use crate::agreed::charter::Charter;
use crate::agreed::membership::{Lease, MAX_LEASE_PIECES};
use crate::agreed::state::{Array, State};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::session::event::Waiting;
use crate::session::machines::batch::Batch;
use crate::session::machines::speeds::Speeds;

/// The limit on pending changes per fragment. A counted contribution is merged before the next is taken,
/// and uncounted work before and after needs one rebase each. With two open slots, theta moves to the
/// next slot, and the two previous contributions may be put back.
const MAX_CHANGES: usize = 3;

/// A contribution that was announced and not yet decided.
#[derive(Debug, Clone, Encode, Decode)]
struct InFlight {
    ordinal: u32,
    /// The local step at which it was taken.
    at: u64,
    work: ClaimedWork,
    /// Taken from disk after a restart: theta may be older than it.
    restored: bool,
}

/// A change to a fragment of theta that waits for its step.
#[derive(Debug, Clone)]
enum Change {
    /// With the local step at which the contribution was taken, and its number of steps.
    Merge {
        outer: Array,
        not_before: u64,
        sent: (u64, u32),
    },
    Rebase {
        base: Array,
        now: Array,
    },
    Begin {
        outer: Array,
    },
    PutBack {
        slot: Slot,
    },
}

#[derive(Debug, Clone)]
struct Stream {
    /// Local step of the next contribution.
    due: u64,
    /// Steps and tokens that are in theta but neither counted nor in flight.
    steps: u32,
    tokens: u64,
    /// The contributions in flight, oldest first.
    in_flight: VecDeque<InFlight>,
    /// The contribution that is being encoded while training goes on.
    encoding: Option<encoding::Encoding>,
    changes: VecDeque<Change>,
    /// The outer parameters that theta is, or after `changes` will be, relative to.
    base: Array,
    /// With CO2: whether all work in theta has been sent.
    sent: bool,
    /// With CO2: slots that closed without this peer's contribution, which must be put back into theta.
    uncounted: Vec<u32>,
    /// The local step of its latest encoding, which may have left this peer even if it was not counted.
    encoded_at: u64,
}

impl Stream {
    /// The contributions in flight that this engine made since it started.
    fn own_flights(&self) -> impl Iterator<Item = &InFlight> {
        self.in_flight.iter().filter(|flight| !flight.restored)
    }

    /// Tokens since it was last counted.
    fn uncounted_tokens(&self) -> u64 {
        self.tokens + self.own_flights().map(|flight| flight.work.tokens).sum::<u64>()
    }
}

/// The local side of the method.
#[derive(Debug)]
pub struct Training {
    charter: Arc<Charter>,
    me: PeerKey,
    step: u64,
    streams: Vec<Stream>,
    /// Samples used for work that is neither counted nor in flight.
    used: Positions,
    /// Samples that the engine trains on now.
    in_use: Positions,
    /// The number of closed slots when those were chosen.
    chosen_at: Option<u32>,
    leases: Vec<Lease>,
    /// The next ordinal of stream 0 to close.
    closed: u32,
    member: bool,
    /// The slots of stream 0 that have closed without this member since it was last counted.
    missed: u16,
    /// Open ordinals for which this peer is selected.
    drawn: BTreeSet<u32>,
    contributors: u32,
    counted_tokens: u64,
    /// The number of rows that this site declares.
    rows: u32,
    /// The fewest samples from which an update may leave this site.
    least_samples: u64,
    /// Theta must be replaced by the outer parameters before anything else.
    reset: bool,
    /// The residual must be cleared too, because it does not belong to the last counted contribution.
    forget: bool,
    /// This peer restarted in a running session and has not contributed since, so it is out of phase
    /// with the others.
    adrift: bool,
    /// The fewest steps observed from a contribution to its certificate: the length of an exchange
    /// without stragglers.
    shortest_wait: Option<u64>,
    /// The user has paused training, or there is no trainer.
    paused: bool,
    paused_by_user: bool,
    /// The batches that the trainer can take per step; 0 without a trainer.
    ranks: u16,
    /// The batches that this member may take per step.
    group_size: u16,
    /// The local step of the last contribution before leaving.
    finish_at: Option<u64>,
    /// Why training stopped itself.
    stopped: Option<Waiting>,
    /// Microseconds per step, smoothed; 0 before the first measurement.
    step_time: u64,
    /// The current batch, with a one-byte method.
    batch: Option<Batch>,
    /// The number of its lists that have been applied to theta.
    given: u32,
    /// With FedCompass: the assignment that theta belongs to.
    begun: Option<assignments::Begun>,
    /// With FedHyper: whether the engine has the last round's history.
    follows: bool,
    settings: Settings,
    /// The factor on the learning rates that the engine has.
    rate_factor: f32,
    /// The speeds of the members that are present, in a session with growing leases.
    speeds: Speeds,
    /// The least length of a round, while rounds are set by time.
    round: Option<Span>,
    clock: timed::RoundClock,
}

/// What the session's owner may have changed.
#[derive(Debug, Default)]
struct Settings {
    period: Option<u32>,
    largest_claim: u64,
    schedule_tokens: u64,
    end: Option<u64>,
    rate_factor: f32,
}

impl Training {
    /// A peer whose theta is not set yet: its first command is a reset to the outer parameters.
    pub fn new(charter: Arc<Charter>, me: PeerKey, state: &State) -> Training {
        let streams = (0..usize::from(charter.manifest.method.streams())).map(|stream| Stream {
            due: 0,
            steps: 0,
            tokens: 0,
            in_flight: VecDeque::new(),
            encoding: None,
            changes: VecDeque::new(),
            base: state.outer(stream).clone(),
            sent: false,
            uncounted: Vec::new(),
            encoded_at: 0,
        });
        let mut training = Training {
            streams: streams.collect(),
            charter,
            me,
            step: 0,
            used: Positions::default(),
            in_use: Positions::default(),
            chosen_at: None,
            leases: Vec::new(),
            closed: 0,
            member: false,
            missed: 0,
            drawn: BTreeSet::new(),
            contributors: 1,
            counted_tokens: 0,
            rows: 0,
            least_samples: 0,
            reset: true,
            forget: true,
            adrift: false,
            shortest_wait: None,
            paused: false,
            paused_by_user: false,
            ranks: 1,
            group_size: 1,
            finish_at: None,
            stopped: None,
            step_time: 0,
            batch: None,
            given: 0,
            begun: None,
            follows: false,
            settings: Settings::default(),
            rate_factor: 1.0,
            speeds: Speeds::default(),
            round: None,
            clock: timed::RoundClock::default(),
        };
        training.align(state);
        training.adrift = false;
        training
    }

    /// Reports the sizes and bounds of its collections.
    pub fn holdings(&self, to: Tell<'_>) {
        let changes = self.streams.iter().map(|stream| stream.changes.len()).max().unwrap_or(0);
        report_size(to, "changes of theta", changes, MAX_CHANGES);
        report_size(to, "own leases", self.leases.len(), MAX_LEASE_PIECES);
        let open = self.streams.len() * self.charter.manifest.method.window() as usize;
        report_size(to, "slots this peer is selected for", self.drawn.len(), open);
    }

    /// Whether theta always equals the outer parameters, so that work is useless once they have changed.
    fn stays_at_outer(&self) -> bool {
        self.charter.manifest.method.sends_gradients()
    }

    fn trains_on(&self) -> bool {
        self.charter.manifest.method.trains_on()
    }

    /// Local steps so far.
    pub fn step(&self) -> u64 {
        self.step
    }

    /// Steps in 1000 seconds; 0 before the first measurement.
    pub fn speed(&self) -> u32 {
        match self.step_time {
            0 => 0,
            micros => u32::try_from(1_000_000_000 / micros).unwrap_or(u32::MAX),
        }
    }

    /// The steps between two of this peer's contributions to a stream.
    fn period(&self) -> u32 {
        self.settings.period.unwrap_or_else(|| self.charter.steps_for(self.speed()))
    }

    /// Whether this peer is selected for an open slot.
    pub fn is_drawn(&self) -> bool {
        !self.drawn.is_empty()
    }

    /// How long this peer works on a slot, once it knows.
    pub fn slot_time(&self) -> Option<Span> {
        if let Some(round) = self.round {
            return self.speeds.slot_time(round);
        }
        let steps = u64::from(self.period());
        (self.step_time > 0).then(|| Span(self.step_time).times(steps))
    }

    /// Records that this peer is back in a session that ran without it.
    pub fn come_back(&mut self) {
        self.adrift = true;
    }

    /// Stops or resumes computing at the user's command.
    ///
    /// Training that stopped itself begins again from the outer parameters: theta is not to be trusted.
    pub fn set_paused(&mut self, paused: bool, state: &State) {
        (self.paused_by_user, self.paused) = (paused, paused || !self.has_trainer());
        if !paused && self.stopped.take().is_some() {
            self.start_over(state);
        }
    }

    /// Whether the user has paused training, or training has stopped itself.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused || self.stopped.is_some()
    }

    /// Complete the stream-0 slot being worked on, then start no other.
    pub fn finish(&mut self) {
        // A peer that has not begun a slot has none to complete.
        let begun = self.streams[0].steps > 0 && !self.has_batches();
        if begun && self.round.is_some() {
            self.streams.iter_mut().for_each(|stream| stream.due = self.step);
        }
        self.finish_at = Some(if begun { self.streams[0].due } else { self.step });
    }

    /// Whether `finish` is complete: nothing more is trained and nothing waits for a block.
    pub fn is_finished(&self) -> bool {
        if self.has_assignments() {
            return self.finish_at.is_some() && self.has_delivered();
        }
        let active = self.member && !self.drawn.is_empty() && self.stopped.is_none() && !self.paused;
        let idle = !active || self.is_past_finish();
        self.finish_at.is_some() && idle && !self.is_in_flight()
    }

    fn is_past_finish(&self) -> bool {
        if self.has_batches() {
            return self.finish_at.is_some() && self.has_no_samples();
        }
        self.finish_at.is_some_and(|at| self.step >= at && self.streams[0].due > self.step)
    }

    /// Whether a contribution waits for its block.
    pub fn is_in_flight(&self) -> bool {
        self.streams.iter().any(|stream| !stream.in_flight.is_empty() || stream.encoding.is_some())
    }

    /// Stops training after a failure, so that none of its results leave the peer.
    pub fn stop(&mut self, why: Waiting) {
        self.stopped = Some(why);
    }

    /// A rollback voids the updates in flight, and replaces the parameters that may have made training fail.
    pub(super) fn rolled_back(&mut self) {
        self.streams.iter_mut().for_each(|stream| stream.in_flight.clear());
        self.stopped.take_if(|why| *why == Waiting::Stopped);
    }

    /// Records the members selected for each open slot, stream 0 first.
    pub fn set_draws(&mut self, draws: &[(u32, Vec<PeerKey>)]) {
        self.contributors = draws.first().map_or(1, |(_, drawn)| drawn.len().max(1) as u32);
        let mine = draws.iter().filter(|(_, drawn)| drawn.binary_search(&self.me).is_ok());
        let rested = self.drawn.is_empty();
        self.drawn = mine.map(|(ordinal, _)| *ordinal).collect();
        if rested {
            self.begin_turn();
        }
    }

    fn tokens_per_step(&self) -> u64 {
        self.samples_per_step() * self.charter.tokens_per_sample()
    }
}
