//! The identifier of a slot, which is one exchange of updates on one stream.

use bincode::{Decode, Encode};

/// The identity of one exchange: announcement, lease use, signature and evidence all name it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub struct Slot {
    /// Which stream: a fragment, or the whole model where the method has one stream.
    pub stream: u16,
    /// Position in that stream.
    pub ordinal: u32,
}
