//! Accumulates a batch's gradient in one buffer. The shards add to each tensor in a fixed order, so more threads need
//! no more memory and give the same bits.

use super::reduce::add;
use super::tasks;
use crate::model::Tensor;
use std::ops::{Deref, DerefMut, Range};
use std::sync::{Condvar, Mutex, PoisonError};

/// Threads share a tensor's sum in rows of this length.
const ROW: usize = 2048;

/// A batch's gradient.
pub(crate) struct Sum<'v>(Vec<TensorSum<'v>>);

/// One tensor's gradient.
struct TensorSum<'v> {
    start: usize,
    /// The shard that adds next, and the sum so far.
    sum: Mutex<(usize, &'v mut [f32])>,
    added: Condvar,
}

impl<'v> Sum<'v> {
    /// Splits `values` into the gradients of `tensors`. Its previous content is overwritten.
    pub(crate) fn new(tensors: &[Tensor], values: &'v mut [f32]) -> Sum<'v> {
        let mut rest = values;
        let sums = tensors.iter().map(|tensor| {
            let (own, behind) = std::mem::take(&mut rest).split_at_mut(tensor.range().len());
            rest = behind;
            TensorSum { start: tensor.offset, sum: Mutex::new((0, own)), added: Condvar::new() }
        });
        Sum(sums.collect())
    }

    /// The tensors from offset `start` on.
    fn tensors_from(&self, start: usize) -> &[TensorSum<'v>] {
        &self.0[self.0.partition_point(|tensor| tensor.start < start)..]
    }

    /// Lends a tensor's sum to the first shard, which then needs no copy. A range of several tensors gives `None`.
    fn lend(&self, range: &Range<usize>) -> Option<&'v mut [f32]> {
        let mut sum =
            self.tensors_from(range.start).first()?.sum.lock().unwrap_or_else(PoisonError::into_inner);
        (sum.1.len() == range.len()).then(|| std::mem::take(&mut sum.1))
    }

    fn take_back(&self, start: usize, values: &'v mut [f32]) {
        let tensor = &self.tensors_from(start)[0];
        *tensor.sum.lock().unwrap_or_else(PoisonError::into_inner) = (1, values);
        tensor.added.notify_all();
    }

    /// Waits for the earlier shards, then adds this shard's gradients of adjacent tensors from offset `start` on.
    fn add(&self, part: usize, start: usize, mut gradients: &[f32]) {
        let mut tensors = self.tensors_from(start).iter();
        while !gradients.is_empty()
            && let Some(tensor) = tensors.next()
        {
            let sum = tensor.sum.lock().unwrap_or_else(PoisonError::into_inner);
            let sum = tensor.added.wait_while(sum, |(next, _)| *next != part);
            let mut sum = sum.unwrap_or_else(PoisonError::into_inner);
            let (next, values) = &mut *sum;
            let (own, behind) = gradients.split_at(values.len());
            tasks::by_rows((own, ROW), (values, ROW), |own, values| match part {
                0 => values.copy_from_slice(own),
                _ => add(values, own),
            });
            *next += 1;
            tensor.added.notify_all();
            gradients = behind;
        }
    }
}

/// Where one part of a batch leaves its gradients.
pub(crate) struct Gradients<'s, 'v> {
    pub sum: &'s Sum<'v>,
    pub part: usize,
    /// Scratch space as long as the trained parameters. Only as much as the largest tensor needs is ever touched.
    pub scratch_space: &'s mut [f32],
    /// Whether the model is frozen, as with LoRA. Gradients of its vectors are then discarded, and those of its
    /// matrices are not computed.
    pub is_frozen: bool,
}

impl<'v> Gradients<'_, 'v> {
    /// Space for the gradients of one or more adjacent trained tensors, which the caller overwrites.
    pub(crate) fn of(&mut self, range: &Range<usize>) -> Part<'_, 'v> {
        let into = Some((self.sum, self.part, range.start));
        let lent = if self.part == 0 { self.sum.lend(range) } else { None };
        Part { values: &mut self.scratch_space[..range.len()], lent, into }
    }

    /// The same for one of the model's matrices, or `None` if it is frozen.
    pub(crate) fn of_matrix(&mut self, range: &Range<usize>) -> Option<Part<'_, 'v>> {
        if self.is_frozen { None } else { Some(self.of(range)) }
    }

    /// Zeroed space to which the gradients of the model's vectors are added.
    pub(crate) fn of_vectors<const N: usize>(&mut self, ranges: [&Range<usize>; N]) -> [Part<'_, 'v>; N] {
        let mut rest = &mut *self.scratch_space;
        ranges.map(|range| {
            let (values, behind) = std::mem::take(&mut rest).split_at_mut(range.len());
            rest = behind;
            values.fill(0.0);
            Part { values, lent: None, into: (!self.is_frozen).then_some((self.sum, self.part, range.start)) }
        })
    }
}

/// Gradients that are added to the batch's when this is dropped.
pub(crate) struct Part<'s, 'v> {
    values: &'s mut [f32],
    /// The tensor's sum itself, if it is written in the place of `values`.
    lent: Option<&'v mut [f32]>,
    /// The sum, which part this is, and where its tensor begins.
    into: Option<(&'s Sum<'v>, usize, usize)>,
}

impl Deref for Part<'_, '_> {
    type Target = [f32];

    fn deref(&self) -> &[f32] {
        self.lent.as_deref().unwrap_or(self.values)
    }
}

impl DerefMut for Part<'_, '_> {
    fn deref_mut(&mut self) -> &mut [f32] {
        self.lent.as_deref_mut().unwrap_or(self.values)
    }
}

impl Drop for Part<'_, '_> {
    fn drop(&mut self) {
        if let Some((sum, part, start)) = self.into {
            match self.lent.take() {
                Some(lent) => sum.take_back(start, lent),
                None => sum.add(part, start, self.values),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::MlpShape;

    /// In f32, 1e8 + 1 is 1e8, so another order would give another sum.
    #[test]
    fn parts_add_in_their_order_whichever_thread_is_first() {
        let tensors = MlpShape { inputs: 2, hidden: 3, layers: 1, classes: 2 }.tensors();
        let mut values = vec![f32::NAN; 17];
        let sum = Sum::new(&tensors, &mut values);
        std::thread::scope(|scope| {
            for (part, value) in [1e8, 1.0, -1e8, 0.25].into_iter().enumerate().rev() {
                let sum = &sum;
                scope.spawn(move || {
                    let mut scratch_space = vec![9.0; 17];
                    let mut own =
                        Gradients { sum, part, scratch_space: &mut scratch_space, is_frozen: false };
                    // The last layer comes first, as in a backward pass, and two adjacent tensors are added at once.
                    own.of(&(9..17)).fill(value);
                    own.of_vectors([&(0..6), &(6..9)]).iter_mut().for_each(|vector| {
                        vector.iter_mut().for_each(|gradient| *gradient += value);
                    });
                });
            }
        });
        assert_eq!(values, [0.25; 17]);
    }
}
