//! Arrays of a fragment's size that are used again, since new memory takes longer to get than to fill.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An exchange or an outer step needs this many at a time.
const KEPT: usize = 2;
/// A longer array is most of a large model, whose memory is needed for other things between exchanges.
const MAX_VALUES: usize = 1 << 26;

/// A pool of arrays, which its clones share.
#[derive(Debug, Clone, Default)]
pub struct Buffers(Arc<Mutex<Vec<Vec<f32>>>>);

impl Buffers {
    /// An array of this length, with any values.
    pub(crate) fn take(&self, length: usize) -> Vec<f32> {
        let Some(mut buffer) = self.unused().pop() else { return vec![0.0; length] };
        buffer.reserve_exact(length.saturating_sub(buffer.len()));
        buffer.resize(length, 0.0);
        buffer
    }

    pub(crate) fn give_back(&self, buffer: Vec<f32>) {
        let mut unused = self.unused();
        if unused.len() < KEPT && buffer.capacity() <= MAX_VALUES {
            unused.push(buffer);
        }
    }

    fn unused(&self) -> MutexGuard<'_, Vec<Vec<f32>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
