//! The on-disk format of a session's chain, shared by the store that writes it and by tools that read a
//! folder directly.
//!
//! A chain file is a header followed by one record per block, and is named after the height of its first
//! block.

mod header;
mod record;
mod segment;

pub use header::{HEADER, HeaderError, Kind, header, is_whole, parse};
pub use record::{LARGEST, PREFIX, Prefix, encode, whole_record_in};
pub use segment::{AFTER_GAP, CONTINUES, Segment, SegmentError, read_segment};
