//! Validates another voter's proposal. It gets a vote if it omits no contribution unfairly and its
//! digest matches the one computed here.

use super::Decide;
use super::candidates::{Proposed, Purpose};
use crate::agreed::block::Block;
use crate::agreed::state::State;
use crate::agreed::transition::CandidateError;
use crate::basics::identity::Hash;
use crate::basics::mutant::Mutant;
use crate::basics::time::Time;
use crate::session::collect::Collect;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::machines::batch::Batch;

impl Decide {
    /// Handles a proposal: rejects it at once if possible, and otherwise waits for blobs or deadlines.
    pub(crate) fn proposal_to_check(&mut self, now: Time, cx: &mut Context, slots: &Slots, block: Block) {
        match cx.plan(&block) {
            // A proposal with a different reset from the one this voter adopted is invalid.
            Ok(_) if block.reset() != cx.adopted_reset() => {
                self.voting.consensus.validity(now, block.hash(), false);
            }
            Ok(plan) => {
                self.pending.note_contradictions(cx, slots, &block);
                // An evicted proposal is validated again if it is proposed again.
                if let Some(gone) = self.candidates.wait(Proposed { block, plan, since: None }) {
                    self.voting.consensus.validity(now, gone.block.hash(), false);
                }
            }
            Err(invalid) => {
                cx.warn(format!("voting nil at height {}: {invalid}", block.height));
                self.voting.consensus.validity(now, block.hash(), false);
            }
        }
    }

    /// Validates the waiting proposals whose blobs have arrived.
    pub(crate) fn check_proposals(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        collect: &mut Collect,
    ) {
        for proposed in std::mem::take(&mut self.candidates.checking) {
            if let Some(proposed) = self.check_proposal(now, cx, open_batch, collect, proposed) {
                self.candidates.checking.push_back(proposed);
            }
        }
    }

    /// Starts the evaluation of a proposal, or returns it because it has to wait.
    fn check_proposal(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        collect: &mut Collect,
        mut proposed: Proposed,
    ) -> Option<Proposed> {
        let Some(closings) = collect.to_compare(now, cx, &proposed.block) else { return Some(proposed) };
        let objects = collect.slots.objects(now, cx.ground(), &closings);
        let is_backed = || self.voting.consensus.is_backed(proposed.block.hash());
        if objects || collect.slots.omitted(now, &closings, is_backed).is_some() {
            // Not before this voter's own deadline; the attempt's timeout votes nil meanwhile.
            return Some(proposed);
        }
        proposed.since.get_or_insert(now);
        let missing = collect.blobs.missing_blobs(cx, &proposed.block);
        if !missing.is_empty() {
            collect.blobs.fetch_all(now, cx, missing);
            return Some(proposed);
        }
        // An own proposal that is being computed for nothing yields to a check.
        if self.candidates.is_running() && !self.candidates.is_proposing() {
            return Some(proposed);
        }
        let plan = proposed.plan.clone();
        self.candidates.evaluate(now, cx, open_batch, collect, Purpose::Check(proposed), plan);
        None
    }

    /// Handles the computed state of a proposal, which decides this voter's vote.
    pub(crate) fn proposal_checked(
        &mut self,
        now: Time,
        cx: &mut Context,
        proposed: Proposed,
        result: Result<State, CandidateError>,
        pieces: &[Hash],
    ) {
        let (hash, height) = (proposed.block.hash(), proposed.block.height);
        match result {
            Ok(state) => {
                self.voting.took(now, proposed.since);
                let agrees = state.digest() == proposed.block.digest && pieces == proposed.block.result();
                let valid = agrees || Mutant::BelievesProposers.lives();
                if valid {
                    self.candidates.keep(hash, state);
                } else {
                    cx.warn(format!(
                        "the digest or result proposed for height {height} differs from this peer's: voting nil"
                    ));
                }
                self.voting.consensus.validity(now, hash, valid);
            }
            // It waits like one that came before this voter's deadline. If that wait counted as work, it would lengthen
            // the timeouts of the following heights.
            Err(CandidateError::Missing { .. } | CandidateError::Doubted { .. }) => {
                if self.candidates.wait_again(Proposed { since: None, ..proposed }).is_some() {
                    self.voting.consensus.validity(now, hash, false);
                }
            }
            Err(error) => {
                cx.warn(format!("the proposal for height {height} is invalid: {error}"));
                self.voting.consensus.validity(now, hash, false);
            }
        }
    }
}
