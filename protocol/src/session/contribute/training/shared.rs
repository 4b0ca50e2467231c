//! What all schedules have in common: this peer's leases, pauses and counters.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::Training;
use super::steps::Merge;
use crate::agreed::block::Work as ClaimedWork;
use crate::agreed::charter::Charter;
use crate::agreed::membership::{ControlPage, Lease, MAX_LEASE_PIECES};
use crate::agreed::state::{Array, State};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::basics::positions::Positions;
use crate::session::event::Waiting;
use crate::session::machines::speeds::Speeds;
use crate::session::machines::worker::Work;

/// The limit on pending changes per fragment. A counted contribution is merged before the next is taken,
/// and uncounted work before and after needs one rebase each. With two open slots, theta moves to the
/// next slot, and the two previous contributions may be put back.
const MAX_CHANGES: usize = 3;

#[derive(Debug)]
pub(super) struct Shared {
    pub charter: Arc<Charter>,
    pub me: PeerKey,
    pub certified: Certified,
    /// The speeds of the members that are present, in a session with growing leases.
    pub speeds: Speeds,
    /// Open ordinals for which this peer is selected.
    pub drawn: BTreeSet<u32>,
    pub contributors: u32,
    pub step: u64,
    /// Microseconds per step, smoothed; 0 before the first measurement.
    pub step_time: u64,
    pub streams: Vec<Stream>,
    pub samples: SampleUse,
    pub engine: EngineState,
    /// The number of rows that this site declares.
    pub rows: u32,
    /// The fewest samples from which an update may leave this site.
    pub least_samples: u64,
    /// Theta must be replaced by the outer parameters before anything else.
    pub reset: bool,
    /// The residual must be cleared too, because it does not belong to the last counted contribution.
    pub forget: bool,
    /// This peer restarted in a running session and has not contributed since, so it is out of phase
    /// with the others.
    pub adrift: bool,
    paused_by_user: bool,
    /// Why training stopped itself.
    pub stopped: Option<Waiting>,
    /// The local step of the last contribution before leaving.
    pub finish_at: Option<u64>,
}

/// What the latest certified state says about this peer and the session.
#[derive(Debug, Default)]
pub(super) struct Certified {
    pub is_member: bool,
    pub leases: Vec<Lease>,
    /// The slots of stream 0 that have closed without this member since it was last counted.
    pub missed: u16,
    /// The batches that this member may take per step.
    group_size: u16,
    /// The next ordinal of stream 0 to close.
    pub closed: u32,
    pub counted_tokens: u64,
    /// The period, if the owner has set one.
    pub period: Option<u32>,
    pub largest_claim: u64,
    pub schedule_tokens: u64,
    pub end: Option<u64>,
    pub rate_factor: f32,
}

/// How far the leased samples are used up.
#[derive(Debug, Default)]
pub(super) struct SampleUse {
    /// Those behind work that is neither counted nor in flight.
    pub used: Positions,
    /// Those that the engine trains on now.
    pub in_use: Positions,
    /// The number of closed slots when those were chosen.
    pub chosen_at: Option<u32>,
}

#[derive(Debug)]
pub(super) struct EngineState {
    /// The batches that the trainer can take per step; 0 without a trainer.
    ranks: u16,
    /// The factor on its learning rates.
    pub rate_factor: f32,
    /// With FedHyper: whether it has the last round's history.
    pub follows: bool,
}

/// The local state of one fragment.
#[derive(Debug, Clone, Default)]
pub(super) struct Stream {
    /// Local step of the next contribution.
    pub due: u64,
    /// Steps and tokens that are in theta but neither counted nor in flight.
    pub steps: u32,
    pub tokens: u64,
    /// The contributions in flight, oldest first.
    pub in_flight: VecDeque<InFlight>,
    pub encoding: Option<Encoding>,
    /// The local step of its latest encoding, which may have left this peer even if it was not counted.
    pub encoded_at: u64,
    pub changes: VecDeque<Change>,
    /// The outer parameters that theta is, or after `changes` will be, relative to.
    pub base: Array,
}

/// A contribution that was announced and not yet decided.
#[derive(Debug, Clone)]
pub(super) struct InFlight {
    pub ordinal: u32,
    /// The local step at which it was taken.
    pub at: u64,
    pub work: ClaimedWork,
    /// Taken from disk after a restart: theta may be older than it.
    pub restored: bool,
}

/// A contribution that is being encoded from a copy of theta. Steps that are taken meanwhile belong to the next one.
#[derive(Debug, Clone)]
pub(super) struct Encoding {
    /// The local step of the copy.
    pub at: u64,
    /// The work in the copy, unless theta has been replaced since.
    pub work: Option<ClaimedWork>,
}

/// A change to a fragment of theta that waits for the engine.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Immediate(Work),
    Merge(Merge),
}

impl Shared {
    pub(super) fn new(charter: Arc<Charter>, me: PeerKey) -> Shared {
        Shared {
            streams: vec![Stream::default(); charter.manifest.method.fragments().into()],
            charter,
            me,
            certified: Certified::default(),
            speeds: Speeds::default(),
            drawn: BTreeSet::new(),
            contributors: 1,
            step: 0,
            step_time: 0,
            samples: SampleUse::default(),
            engine: EngineState { ranks: 1, rate_factor: 1.0, follows: false },
            rows: 0,
            least_samples: 0,
            reset: true,
            forget: true,
            adrift: false,
            paused_by_user: false,
            stopped: None,
            finish_at: None,
        }
    }

    pub(super) fn adopt(&mut self, control: &ControlPage) {
        let member = control.member(&self.me);
        self.certified = Certified {
            is_member: member.is_some(),
            leases: member.map(|member| member.leases.clone()).unwrap_or_default(),
            missed: member.map_or(0, |member| member.missed[0]),
            group_size: control.group_size(&self.me),
            closed: control.closed[0],
            counted_tokens: control.scheduled_tokens(),
            period: control.changed_periods().next(),
            largest_claim: self.charter.largest_claim(control),
            schedule_tokens: self.charter.schedule_tokens(control),
            end: self.charter.stop_at(control),
            rate_factor: control.rate_factor(),
        };
        self.compare_speeds(control);
    }

    pub(super) fn compare_speeds(&mut self, control: &ControlPage) {
        if self.charter.features.growing_leases {
            self.speeds = Speeds::new(&self.charter, control, Some((self.me, self.speed())));
        }
    }

    pub(super) fn speed(&self) -> u32 {
        1_000_000_000_u64.checked_div(self.step_time).unwrap_or(0) as u32
    }

    /// The steps between two of this peer's contributions to a stream.
    pub(super) fn period(&self) -> u32 {
        self.certified.period.unwrap_or_else(|| self.charter.steps_for(self.speed()))
    }

    /// The batches of one step. A trainer with more ranks than its invitation allows divides these among them.
    pub(super) fn batches_per_step(&self) -> u64 {
        self.engine.ranks.clamp(1, self.certified.group_size).into()
    }

    pub(super) fn samples_per_step(&self) -> u64 {
        u64::from(self.charter.manifest.training.batch) * self.batches_per_step()
    }

    pub(super) fn tokens_per_step(&self) -> u64 {
        self.samples_per_step() * self.charter.tokens_per_sample()
    }

    /// Whether the user has paused training, or there is no trainer.
    pub(super) fn is_paused(&self) -> bool {
        self.paused_by_user || self.engine.ranks == 0
    }

    pub(super) fn halted(&self) -> Option<Waiting> {
        self.stopped.or(self.is_paused().then_some(Waiting::Paused))
    }

    /// Whether this member is selected for an open slot.
    pub(super) fn has_turn(&self) -> bool {
        self.certified.is_member && !self.drawn.is_empty()
    }

    pub(super) fn why_wait(&self) -> Option<Waiting> {
        let has_finished =
            self.finish_at.is_some_and(|at| self.step >= at && self.streams[0].due > self.step);
        self.halted().or((!self.has_turn() || has_finished).then_some(Waiting::Turn))
    }
}

impl Training {
    /// Reports the sizes and bounds of its collections.
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        let Shared { charter, certified, drawn, streams, .. } = &self.shared;
        let changes = streams.iter().map(|stream| stream.changes.len()).max().unwrap_or(0);
        report_size(to, "changes of theta", changes, MAX_CHANGES);
        report_size(to, "own leases", certified.leases.len(), MAX_LEASE_PIECES);
        let open = streams.len() * charter.manifest.method.window() as usize;
        report_size(to, "slots this peer is selected for", drawn.len(), open);
    }

    /// Local steps so far.
    pub fn step(&self) -> u64 {
        self.shared.step
    }

    /// Steps in 1000 seconds; 0 before the first measurement.
    pub(crate) fn speed(&self) -> u32 {
        self.shared.speed()
    }

    pub(in crate::session) fn samples_per_step(&self) -> u64 {
        self.shared.samples_per_step()
    }

    /// Whether this peer is selected for an open slot.
    pub(crate) fn is_drawn(&self) -> bool {
        !self.shared.drawn.is_empty()
    }

    /// Sets this site's number of rows, which may determine the weight of its updates.
    pub(crate) fn declare(&mut self, rows: u32) {
        self.shared.rows = rows;
    }

    /// Lets no update leave from fewer new samples than this.
    pub(in crate::session) fn require_samples(&mut self, samples: u64) {
        self.shared.least_samples = samples;
    }

    /// Records that this peer is back in a session that ran without it.
    pub(crate) fn come_back(&mut self) {
        self.shared.adrift = true;
    }

    /// Replaces the trainer by one with this many ranks, or by none. The parameters of the previous one are lost.
    pub(in crate::session) fn set_ranks(&mut self, ranks: u16, state: &State) {
        self.shared.engine.ranks = ranks;
        // The new trainer may not have the fault that stopped the last one, and its speed is unknown.
        self.shared.stopped.take_if(|_| ranks > 0);
        self.shared.step_time = 0;
        self.align(state);
        self.shared.adrift = state.control.closed.iter().any(|closed| *closed > 0);
    }

    pub(in crate::session) fn has_trainer(&self) -> bool {
        self.shared.engine.ranks > 0
    }

    /// Stops or resumes computing at the user's command.
    ///
    /// Training that stopped itself begins again from the outer parameters: theta is not to be trusted.
    pub(crate) fn set_paused(&mut self, paused: bool, state: &State) {
        self.shared.paused_by_user = paused;
        if !paused && self.shared.stopped.take().is_some() {
            self.start_over(state);
        }
    }

    /// Stops training after a failure, so that none of its results leave the peer.
    pub(crate) fn stop(&mut self, why: Waiting) {
        self.shared.stopped = Some(why);
    }

    /// Why training is halted, if it stopped itself, the user paused it or there is no trainer.
    pub(in crate::session) fn halted(&self) -> Option<Waiting> {
        self.shared.halted()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.halted().is_some()
    }

    /// A rollback voids the updates in flight, and replaces the parameters that may have made training fail.
    pub(in crate::session) fn rolled_back(&mut self) {
        self.shared.streams.iter_mut().for_each(|stream| stream.in_flight.clear());
        self.shared.stopped.take_if(|why| *why == Waiting::Stopped);
    }
}
