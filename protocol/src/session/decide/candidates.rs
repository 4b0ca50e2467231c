//! Computes candidate states for the next height, one at a time and off the session's thread.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::agreed::block::{Attempt, Block, CertifiedBlock, Height, Item};
use crate::agreed::state::State;
use crate::agreed::transition::{CandidateJob, Plan};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::Hash;
use crate::basics::time::Time;
use crate::method::one_byte::Audit;
use crate::session::collect::Collect;
use crate::session::collect::slots::Slots;
use crate::session::collect::spot_checks::Check;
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
    /// To apply a certified block, from its contributions or from its result.
    Apply { certified: CertifiedBlock, from_result: bool },
}

/// A proposal that is being validated.
#[derive(Debug)]
pub(in crate::session) struct Proposed {
    pub block: Block,
    pub plan: Plan,
    /// Since when the vote has waited only for this peer's own computation.
    pub since: Option<Time>,
}

/// Candidate states of the next height.
#[derive(Debug, Default)]
pub(in crate::session) struct Candidates {
    next_id: u64,
    running: Option<(u64, Purpose)>,
    /// The spot check whose blob the running job returns.
    pub check: Option<Check>,
    /// States whose digest matched, by block hash.
    ready: BTreeMap<Hash, State>,
    /// Proposals waiting for their blobs or their turn.
    pub checking: VecDeque<Proposed>,
}

impl Candidates {
    /// Abandons all work in progress, because it rests on a wrong state.
    pub(crate) fn give_up(&mut self) {
        self.running = None;
        self.ready.clear();
        self.checking.clear();
    }

    /// What a job was for, unless another took its place.
    pub(crate) fn finished(&mut self, id: u64) -> Option<Purpose> {
        self.running.take_if(|(running, _)| *running == id).map(|(_, purpose)| purpose)
    }

    /// The state after a block that was proposed or checked here.
    pub(crate) fn take(&mut self, block: &Hash) -> Option<State> {
        self.ready.remove(block)
    }

    pub(crate) fn is_applying(&self) -> bool {
        matches!(self.running, Some((_, Purpose::Apply { .. })))
    }

    /// Queues a proposal for validation. Returns the one that is evicted for it, if any.
    pub(crate) fn wait(&mut self, proposed: Proposed) -> Option<Proposed> {
        let gone = self.is_full().then(|| self.checking.pop_front()).flatten();
        self.checking.push_back(proposed);
        gone
    }

    /// Requeues the oldest proposal, or returns it if there is no room.
    pub(crate) fn wait_again(&mut self, proposed: Proposed) -> Option<Proposed> {
        if self.is_full() {
            return Some(proposed);
        }
        self.checking.push_front(proposed);
        None
    }

    fn is_full(&self) -> bool {
        self.checking.len() >= MAX_CHECKING
    }

    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "candidate states", self.ready.len(), MAX_READY);
        report_size(to, "proposals being validated", self.checking.len(), MAX_CHECKING);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn is_proposing(&self) -> bool {
        matches!(self.running, Some((_, Purpose::Propose { .. })))
    }

    pub(crate) fn evaluate(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        collect: &Collect,
        purpose: Purpose,
        plan: Plan,
    ) {
        let id = self.next_id;
        self.next_id += 1;
        let audits = audits(now, cx, open_batch, &collect.slots, &purpose, &plan);
        self.check = plan.aggregations.first().and_then(|closed| collect.choose_check(now, cx, closed.slot));
        let job = CandidateJob::new(id, cx.charter.clone(), cx.state.clone(), plan).with_audits(audits);
        let job = job.with_sample(self.check.as_ref().map(|check| check.root));
        let job = match &purpose {
            Purpose::Apply { certified, from_result: true } => job.applying_result(&certified.block),
            _ => job,
        };
        self.running = Some((id, purpose));
        cx.outputs.push_back(Output::Evaluate(job));
    }

    pub(crate) fn keep(&mut self, hash: Hash, state: State) {
        if self.ready.len() >= MAX_READY {
            self.ready.pop_first();
        }
        self.ready.insert(hash, state);
    }
}

/// The audits that a candidate state's contributions must pass. A certified block is never audited, and
/// others' proposals only for a limited time, or a few voters could halt the session.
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
        Purpose::Apply { .. } => false,
        Purpose::Propose { .. } => true,
        Purpose::Check(_) => slots.may_object(now, cx.ground(), batch.slot),
    };
    let closes = plan.aggregations.iter().any(|aggregation| aggregation.slot == batch.slot);
    if doubted && closes { batch.found().collect() } else { Arc::default() }
}
