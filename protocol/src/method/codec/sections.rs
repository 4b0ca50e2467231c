//! Cuts payloads into sections that are payloads themselves.

use std::ops::Range;

use super::Codec;

/// Consecutive values, and the bytes of a payload that encode them.
pub(crate) struct Section {
    pub values: Range<usize>,
    pub bytes: Range<usize>,
}

impl Codec {
    /// The sections of a payload of `values` values. All but the last have `length` values, which must be a multiple of
    /// 4,096 or cover all. A top-k or rand-k payload is one section.
    pub(crate) fn sections(&self, values: usize, length: usize) -> Vec<Section> {
        let length = if matches!(self, Codec::TopK(_) | Codec::RandK(_)) { usize::MAX } else { length };
        let section = |start: usize| {
            let end = values.min(start.saturating_add(length));
            let first = if start == 0 { 0 } else { self.encoded_len(start) as usize };
            Section { values: start..end, bytes: first..self.encoded_len(end) as usize }
        };
        (0..values).step_by(length).map(section).collect()
    }
}
