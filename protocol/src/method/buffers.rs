//! Arrays of a fragment's size and pages of the state that are used again, since new memory takes longer to get than to fill.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An exchange or an outer step needs this many at a time.
const KEPT: usize = 2;
/// A longer array is most of a large model, whose memory is needed for other things between exchanges.
const MAX_VALUES: usize = 1 << 26;

/// A pool of arrays and pages, which its clones share.
#[derive(Debug, Clone, Default)]
pub struct Buffers(Arc<Mutex<Pool>>);

#[derive(Debug, Default)]
struct Pool {
    arrays: Vec<Vec<f32>>,
    /// The pages that the latest outer step has replaced. Others may still hold them.
    pages: Vec<Arc<[f32]>>,
}

impl Buffers {
    /// An array of this length, with any values.
    pub(crate) fn take(&self, length: usize) -> Vec<f32> {
        let Some(mut buffer) = self.pool().arrays.pop() else { return vec![0.0; length] };
        buffer.reserve_exact(length.saturating_sub(buffer.len()));
        buffer.resize(length, 0.0);
        buffer
    }

    pub(crate) fn give_back(&self, buffer: Vec<f32>) {
        let unused = &mut self.pool().arrays;
        if unused.len() < KEPT && buffer.capacity() <= MAX_VALUES {
            unused.push(buffer);
        }
    }

    /// A copy of these values, in the memory of a retired page if there is one that nothing else holds any more.
    pub(crate) fn page_of(&self, values: &[f32]) -> Arc<[f32]> {
        let retired = self.pool().pages.pop_if(|page| page.len() == values.len());
        let reused = retired.and_then(|mut page| {
            Arc::get_mut(&mut page)?.copy_from_slice(values);
            Some(page)
        });
        reused.unwrap_or_else(|| values.into())
    }

    /// Keeps these `pages`, which have equal lengths, in the place of the earlier ones.
    pub(crate) fn retire(&self, mut pages: Vec<Arc<[f32]>>) {
        if pages.iter().map(|page| page.len()).sum::<usize>() > MAX_VALUES {
            pages.clear();
        }
        self.pool().pages = pages;
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retired_page_is_overwritten_only_if_nothing_else_holds_it() {
        let (buffers, held, free): (_, Arc<[f32]>, Arc<[f32]>) =
            (Buffers::default(), [1.0, 2.0].into(), [3.0, 4.0].into());
        let place = free.as_ptr();
        buffers.retire(vec![free, held.clone()]);

        let [short, first, second] =
            [&[5.0][..], &[6.0, 7.0], &[8.0, 9.0]].map(|values| buffers.page_of(values));
        assert_eq!([&*held, &*short, &*first, &*second], [&[1.0, 2.0][..], &[5.0], &[6.0, 7.0], &[8.0, 9.0]]);
        assert_eq!(second.as_ptr(), place);
    }
}
