//! Candidate states of the next height, computed one at a time off the session's thread.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::agreed::block::{Attempt, Block, CertifiedBlock, Height, Item};
use crate::agreed::state::State;
use crate::agreed::transition::{CandidateJob, Plan};
use crate::basics::holdings::{Tell, tell};
use crate::basics::identity::Hash;
use crate::basics::time::Time;
use crate::method::one_byte::Audit;
use crate::session::collect::slots::Slots;
use crate::session::context::{Context, MAX_CHECKING};
use crate::session::event::Output;
use crate::session::machines::batch::Batch;

/// Candidate states that are kept.
const MAX_READY: usize = 4;

/// What a candidate state is for.
#[derive(Debug)]
pub(in crate::session) enum Purpose {
    /// To propose a block with these items.
    Propose { height: Height, attempt: Attempt, items: Vec<Item> },
    /// To vote on a proposal.
    Check(Proposed),
    /// To apply a certified block.
    Apply(CertifiedBlock),
}

/// A proposal that is being judged.
#[derive(Debug)]
pub(in crate::session) struct Proposed {
    pub block: Block,
    pub plan: Plan,
    /// Since when nothing but this peer's own work stands between it and a vote.
    pub since: Option<Time>,
}

/// Candidate states of the next height.
#[derive(Debug, Default)]
pub(in crate::session) struct Candidates {
    next_id: u64,
    running: Option<(u64, Purpose)>,
    /// States whose digest matched, by block hash.
    ready: BTreeMap<Hash, State>,
    /// Proposals waiting for their blobs or their turn.
    pub checking: VecDeque<Proposed>,
}

impl Candidates {
    /// Whatever was under way rests on a state that is wrong.
    pub fn give_up(&mut self) {
        self.running = None;
        self.ready.clear();
        self.checking.clear();
    }

    /// What a job was for, unless another took its place.
    pub fn finished(&mut self, id: u64) -> Option<Purpose> {
        self.running.take_if(|(running, _)| *running == id).map(|(_, purpose)| purpose)
    }

    /// The state after a block that was proposed or checked here.
    pub fn take(&mut self, block: &Hash) -> Option<State> {
        self.ready.remove(block)
    }

    pub fn is_applying(&self) -> bool {
        matches!(self.running, Some((_, Purpose::Apply(_))))
    }

    /// Lets a proposal wait to be judged; returns the one that has to go for it, if so.
    pub fn wait(&mut self, proposed: Proposed) -> Option<Proposed> {
        let gone = self.is_full().then(|| self.checking.pop_front()).flatten();
        self.checking.push_back(proposed);
        gone
    }

    /// Lets the one wait again that had waited longest; returns it if there is no room.
    pub fn wait_again(&mut self, proposed: Proposed) -> Option<Proposed> {
        if self.is_full() {
            return Some(proposed);
        }
        self.checking.push_front(proposed);
        None
    }

    fn is_full(&self) -> bool {
        self.checking.len() >= MAX_CHECKING
    }

    pub fn holdings(&self, to: Tell<'_>) {
        tell(to, "candidate states", self.ready.len(), MAX_READY);
        tell(to, "proposals being validated", self.checking.len(), MAX_CHECKING);
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub fn is_proposing(&self) -> bool {
        matches!(self.running, Some((_, Purpose::Propose { .. })))
    }

    pub fn evaluate(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        slots: &Slots,
        purpose: Purpose,
        plan: Plan,
    ) {
        let id = self.next_id;
        self.next_id += 1;
        let audits = audits(now, cx, open_batch, slots, &purpose, &plan);
        let job = CandidateJob::new(id, cx.charter.clone(), cx.state.clone(), plan).with_audits(audits);
        self.running = Some((id, purpose));
        cx.outputs.push_back(Output::Evaluate(job));
    }

    pub fn keep(&mut self, hash: Hash, state: State) {
        if self.ready.len() >= MAX_READY {
            self.ready.pop_first();
        }
        self.ready.insert(hash, state);
    }
}

/// What the contributions of a candidate state have to agree with: what was certified is beyond doubt, and what
/// others propose may be doubted for a time only, or a few could stop everything.
fn audits(
    now: Time,
    cx: &Context,
    open_batch: Option<&Batch>,
    slots: &Slots,
    purpose: &Purpose,
    plan: &Plan,
) -> Arc<[Audit]> {
    let Some(batch) = open_batch else { return Arc::default() };
    let doubted = match purpose {
        Purpose::Apply(_) => false,
        Purpose::Propose { .. } => true,
        Purpose::Check(_) => slots.may_object(now, cx.ground(), batch.slot),
    };
    let closes = plan.aggregations.iter().any(|aggregation| aggregation.slot == batch.slot);
    if doubted && closes { batch.found().collect() } else { Arc::default() }
}
