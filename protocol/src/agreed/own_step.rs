//! Lets the simulator replace the mean and the outer step. Neither a manifest nor a message can ask for that, so real nodes never do.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;

use super::plan::Aggregation;
use crate::method::Contribution;
use crate::method::codec::Codec;

/// Takes the place of the aggregation and the outer optimizer, in a session that sends the exact mean of parameter differences.
pub trait OwnOuterStep: Debug + Send + Sync + RefUnwindSafe {
    /// Moves a fragment's `outer` parameters by a slot's `updates`, of which there is at least one. They are valid in this `codec`,
    /// and in the order of the aggregation's parts. Every peer asks for the result, perhaps again later, and all must get the same.
    fn step(&self, aggregation: &Aggregation, codec: Codec, updates: &[Contribution], outer: &mut [f32]);
}
