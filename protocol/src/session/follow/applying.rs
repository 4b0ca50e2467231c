//! Applies the next certified block: fetches its blobs, computes the resulting state, and compares its
//! digest with the certified one.

use super::Follow;
use crate::agreed::block::{CertifiedBlock, Height, Slot};
use crate::agreed::state::State;
use crate::agreed::transition::{CandidateError, Plan};
use crate::basics::identity::Hash;
use crate::basics::mutant::Mutant;
use crate::basics::time::Time;
use crate::session::collect::Collect;
use crate::session::context::Context;
use crate::session::decide::candidates::{Candidates, Purpose};
use crate::session::machines::batch::Batch;

/// A certified block and the state after it; or its height, and why this peer's state does not lead to it.
pub(in crate::session) type Applied = Result<(CertifiedBlock, State), (Height, String)>;

/// Where the block after the head comes from.
#[derive(Clone, Copy)]
pub(in crate::session) enum Source<'a> {
    /// The disk is being replayed, and has this block next.
    Disk(Option<&'a CertifiedBlock>),
    /// Other peers send it.
    Peers,
}

/// A certified block that is being applied.
#[derive(Debug)]
pub(in crate::session) struct Applying {
    pub certified: CertifiedBlock,
    hash: Hash,
    /// Made once: checking a block costs a signature per contribution.
    plan: Option<Plan>,
    /// A blob that is being fetched and blocks all progress.
    lacks: Option<Hash>,
}

impl Applying {
    pub(crate) fn new(certified: CertifiedBlock) -> Applying {
        Applying { hash: certified.block.hash(), certified, plan: None, lacks: None }
    }
}

impl Follow {
    /// Consensus decided the next block. If another route already applies this height, that is the same block.
    pub(crate) fn decided(&mut self, certified: CertifiedBlock) {
        self.applying = Some(Applying::new(certified));
    }

    /// The state on which the next block was to be applied is not the head any more.
    pub(crate) fn give_up(&mut self) {
        self.applying = None;
        self.swarm.give_up();
    }

    /// The pieces of the next block's result, with their slot.
    pub(crate) fn awaited_pieces(&self) -> impl Iterator<Item = (Slot, Hash)> {
        let block = self.applying.as_ref().map(|applying| &applying.certified.block);
        let slots =
            block.into_iter().flat_map(|block| block.closings().map(move |closing| (closing.slot, block)));
        slots.flat_map(|(slot, block)| block.result().iter().map(move |root| (slot, *root)))
    }

    /// Whether this blob may have been the last one missing.
    pub(crate) fn may_advance_with(&self, root: &Hash) -> bool {
        let lacks = self.applying.as_ref().and_then(|applying| applying.lacks);
        lacks.is_none_or(|lacks| lacks == *root)
    }

    /// The next block whose certificate is at hand.
    fn next_certified(&mut self, cx: &Context, source: Source<'_>) -> Option<CertifiedBlock> {
        if let Source::Disk(next) = source {
            return next.cloned();
        }
        let next = self.catch_up.next_block(cx.height())?.clone();
        // A block does not show by itself that the owner who reset the voters was still the owner.
        let is_usurped = next.block.reset().is_some_and(|reset| !cx.may_reset(reset.by));
        if next.block.parent != cx.head || is_usurped {
            self.conflict = (!is_usurped).then(|| cx.height());
            self.catch_up.drop_block(next.block.height);
            return None;
        }
        Some(next)
    }

    /// Fetches and computes what the next certified block needs. Returns what came of it, once that is known.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        cx: &mut Context,
        source: Source<'_>,
        open_batch: Option<&Batch>,
        collect: &mut Collect,
        candidates: &mut Candidates,
    ) -> Option<Applied> {
        if self.applying.is_none() {
            self.applying = self.next_certified(cx, source).map(Applying::new);
        }
        let Applying { certified, hash, plan, lacks } = self.applying.as_mut()?;
        self.swarm.review(now, cx, &mut collect.blobs);
        if self.swarm.is_waiting(now, &collect.blobs)
            || lacks.is_some_and(|root| collect.blobs.is_on_its_way(&root))
        {
            return None;
        }
        if let Some(state) = candidates.take(hash) {
            return Some(Ok((certified.clone(), state)));
        }
        if candidates.is_applying() {
            return None;
        }
        let (block, height) = (&certified.block, certified.block.height);
        let plan = match plan {
            Some(plan) => plan,
            None => match cx.plan(block) {
                Ok(checked) => plan.insert(checked),
                Err(invalid) => {
                    let found = format!(
                        "the certified block at height {height} is not valid on this peer's state \
                         ({invalid})"
                    );
                    return Some(Err((height, found)));
                }
            },
        };
        collect.take_listed(cx, open_batch, block);
        let mut missing = collect.blobs.missing_blobs(cx, block);
        // A voter that has all contributions computes the result instead of downloading it.
        let from_result = !missing.is_empty() && !block.result().is_empty();
        if from_result {
            missing = collect.blobs.missing_pieces(cx, block);
        }
        let Some((root, ..)) = missing.first() else {
            let purpose = Purpose::Apply { certified: certified.clone(), from_result };
            candidates.evaluate(now, cx, open_batch, collect, purpose, plan.clone());
            return None;
        };
        if matches!(source, Source::Disk(_))
            || !self.swarm.begin(now, cx, &mut collect.blobs, &self.catch_up, block)
        {
            *lacks = Some(*root);
            collect.blobs.fetch_all(now, cx, missing);
        }
        None
    }

    /// Handles a failed fetch. If the next block needs the blob, a snapshot may have to replace it.
    pub(crate) fn blob_failed(&mut self, cx: &Context, root: Hash) {
        self.catch_up.page_failed(&root);
        self.swarm.failed(&root);
        let names = |applying: &Applying| applying.certified.block.blobs().any(|named| named == root);
        if self.applying.as_ref().is_some_and(names) {
            self.catch_up.blob_failed(cx.height(), cx.charter.manifest.snapshot_every);
        }
    }
}

/// Compares this peer's digest with the certified one.
pub(in crate::session) fn compare_digests(
    certified: CertifiedBlock,
    computed: Result<State, CandidateError>,
) -> Applied {
    let (height, digest) = (certified.block.height, certified.block.digest);
    let found = match computed {
        Ok(state) if state.digest() == digest || Mutant::KeepsWrongState.lives() => {
            return Ok((certified, state));
        }
        Ok(state) => {
            let (own, certified) = (state.digest().short(), digest.short());
            format!("this peer computed digest {own} for height {height}, but a quorum certified {certified}")
        }
        Err(error) => format!("the certified block at height {height} cannot be applied ({error})"),
    };
    Err((height, format!("this peer's state is wrong: {found}")))
}
