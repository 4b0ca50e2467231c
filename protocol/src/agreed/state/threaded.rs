//! Copies and hashes the pages of an array on several threads.

use super::{Array, PAGE_VALUES, Page};
use crate::basics::identity::Hash;
use crate::method::buffers::Buffers;
use crate::method::threads::Threads;

impl Array {
    /// As [`Array::to_vec`], on several threads and into one of the `buffers`.
    pub(crate) fn to_vec_on(&self, threads: Threads, buffers: &Buffers) -> Vec<f32> {
        let mut values = buffers.take(self.len());
        let pages = self.pages.iter().zip(values.chunks_mut(PAGE_VALUES)).collect();
        threads.map(pages, |(page, values)| values.copy_from_slice(&page.values));
        values
    }

    /// As [`Array::new`], on several threads and in pages from the `buffers`. `None` if a value is NaN or infinite.
    pub(crate) fn finite(threads: Threads, values: &[f32], buffers: &Buffers) -> Option<Array> {
        let page = |values: &[f32]| {
            // Without an early exit, many values are tested at a time.
            let is_finite = values.iter().fold(true, |all, value| all & value.is_finite());
            is_finite.then(|| Page {
                hash: Hash::of(bytemuck::cast_slice(values)),
                values: buffers.page_of(values),
            })
        };
        let pages = threads.map(values.chunks(PAGE_VALUES).collect(), page);
        Some(Array { pages: pages.into_iter().collect::<Option<_>>()? })
    }

    /// Offers the memory of replaced `arrays` to the next outer step.
    pub(crate) fn retire(arrays: Vec<Array>, buffers: &Buffers) {
        let pages = arrays.into_iter().flat_map(|array| array.pages).map(|page| page.values);
        buffers.retire(pages.filter(|values| values.len() == PAGE_VALUES).collect());
    }

    /// The first page that no longer has its hash.
    pub(crate) fn damaged_page(&self, threads: Threads) -> Option<usize> {
        let whole = threads.map(self.pages.iter().collect(), |page| Hash::of(page.bytes()) == page.hash);
        whole.iter().position(|is_whole| !is_whole)
    }
}
