//! What taking a slot's mean has shown about its updates. None of it is replicated.

use crate::agreed::block::Slot;
use crate::agreed::plan::Aggregation;
use crate::basics::identity::PeerKey;
use crate::method::{Aggregate, Contribution, full_weights};

/// An update is reported as clipped if it has kept less than this share of its weight.
const CLIPPED: f32 = 0.99;

#[derive(Debug, Clone)]
pub(crate) struct UpdateSizes {
    pub slot: Slot,
    /// The weighted mean of the clipped updates' norms.
    pub norm: f32,
    /// The member that has the largest part in that.
    pub largest: PeerKey,
    /// The most tokens in one update.
    pub tokens: u64,
    pub clipped: Vec<PeerKey>,
    /// The members whose updates were all but empty.
    pub empty: Vec<PeerKey>,
    /// The members whose gradients were bounded by their length.
    pub long_gradients: Vec<PeerKey>,
}

impl UpdateSizes {
    /// Returns `None` for a slot without updates.
    pub(super) fn of(
        aggregation: &Aggregation,
        contributions: &[Contribution],
        mean: &Aggregate,
    ) -> Option<UpdateSizes> {
        let (Aggregation { slot, parts, .. }, Aggregate { norms, weights }) = (aggregation, mean);
        let (all, member) = (0..parts.len(), |at: usize| parts[at].member);
        let share = |at: &usize| weights[*at] * norms[*at];
        let per_token = |at: usize| weights[at] / contributions[at].tokens as f32;
        let unclipped = all.clone().map(per_token).fold(0.0, f32::max);
        let is_clipped = |at: &usize| share(at) > 0.0 && per_token(*at) < CLIPPED * unclipped;
        Some(UpdateSizes {
            slot: *slot,
            norm: mean.mean_norm(),
            largest: member(all.clone().max_by(|one, other| share(one).total_cmp(&share(other)))?),
            tokens: parts.iter().map(|part| part.tokens).max()?,
            clipped: all.filter(is_clipped).map(member).collect(),
            empty: full_weights::empty(contributions, norms).map(member).collect(),
            long_gradients: Vec::new(),
        })
    }
}
