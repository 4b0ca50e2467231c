//! Reports the size of each of a session's maps and queues together with its bound, so that a driver can
//! check that memory use is bounded.
//!
//! A bound follows from constants and the manifest, never from the contents; each part of the session
//! reports the bound that it enforces. Two things are not reported: records loaded from disk, which are
//! released as they are replayed, and the hashes of the contributions counted since the oldest snapshot,
//! which are as many as the contributions kept on disk.

/// The size and bound of one map or queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holding {
    /// What the collection contains.
    pub name: &'static str,
    /// The number of entries. Of several maps of one kind, the largest is reported.
    pub length: usize,
    /// The largest allowed number of entries.
    pub bound: usize,
}

/// A callback that receives each [`Holding`].
pub type Tell<'a> = &'a mut dyn FnMut(Holding);

/// Reports one collection to the callback.
pub(crate) fn report_size(to: Tell<'_>, name: &'static str, length: usize, bound: usize) {
    to(Holding { name, length, bound });
}
