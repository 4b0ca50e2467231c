//! Checks that the state equals a replay of the chain: every certified block is applied again from
//! genesis by the protocol's own transition, and its digest and position are verified.

use std::sync::Arc;

use driftless_protocol::agreed::block::{CertifiedBlock, Height};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::State;
use driftless_protocol::agreed::transition::{self, Aggregation, CandidateJob, Parent};
use driftless_protocol::basics::identity::Hash;

/// The fold of all blocks seen so far.
#[derive(Debug)]
pub(crate) struct Fold {
    charter: Arc<Charter>,
    state: State,
    head: Hash,
    aggregations: Arc<[Aggregation]>,
}

impl Fold {
    /// Starts at genesis.
    #[must_use]
    pub(crate) fn new(charter: Arc<Charter>, genesis: State) -> Fold {
        Fold { head: charter.session, charter, state: genesis, aggregations: Arc::new([]) }
    }

    /// Its height.
    #[must_use]
    pub(crate) fn height(&self) -> Height {
        self.state.control.height
    }

    /// The folded state.
    #[must_use]
    pub(crate) fn state(&self) -> &State {
        &self.state
    }

    /// The contributions that the last block aggregated, with their weights.
    #[must_use]
    pub(crate) fn aggregations(&self) -> &[Aggregation] {
        &self.aggregations
    }

    /// A certified block; those at or below the fold's height are known already.
    ///
    /// # Errors
    /// If it does not continue the chain, or leads to another digest.
    pub(crate) fn observe(
        &mut self,
        certified: &CertifiedBlock,
        read: &mut dyn FnMut(&Hash) -> Result<Vec<u8>, String>,
    ) -> Result<(), String> {
        let block = &certified.block;
        if block.height <= self.height() {
            return Ok(());
        }
        let parent = Parent { state: &self.state, hash: self.head };
        transition::continues(parent, block).map_err(|error| error.to_string())?;
        let plan =
            transition::check(&self.charter, parent, &block.items).map_err(|error| error.to_string())?;
        let aggregations = plan.aggregations.clone();
        let job = CandidateJob::new(0, self.charter.clone(), self.state.clone(), plan);
        let computed = job.clone().compute(read).map_err(|error| error.to_string())?;
        if computed.roots() != block.result() {
            return Err("the block's result is not the encoded mean of its contributions".into());
        }
        let state = match block.result() {
            [] => computed.state,
            _ => job.applying_result(block).run(read).map_err(|error| error.to_string())?,
        };
        if state.digest() != block.digest {
            return Err(format!(
                "replaying the chain gives digest {}, not {}",
                state.digest().short(),
                block.digest.short()
            ));
        }
        self.state = state;
        self.head = block.hash();
        self.aggregations = aggregations;
        Ok(())
    }
}
