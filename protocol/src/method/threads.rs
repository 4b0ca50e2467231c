//! Divides the work on a slot's updates among the threads that a driver lends. This crate starts none itself.
//!
//! Every value is still summed in the order of the updates, so the number of threads changes no bit.

use super::codec::{Codec, CodecError, Section};

/// Part of a job, which depends on no other part.
pub type Task<'a> = Box<dyn FnOnce() + Send + 'a>;

/// The values that are summed at a time. They stay in the second-level cache while all updates are added.
const SECTION: usize = 1 << 16;

/// A number of threads, and the function that runs one task on each and waits for all.
#[derive(Debug, Clone, Copy)]
pub struct Threads {
    /// The most tasks at a time.
    pub count: usize,
    /// Runs the tasks.
    pub run: fn(Vec<Task<'_>>),
}

impl Threads {
    /// The calling thread alone.
    pub const ONE: Threads = Threads { count: 1, run: |tasks| tasks.into_iter().for_each(|task| task()) };

    /// As many of them as are useful for a fragment of this many values.
    pub(crate) fn useful_for(self, values: usize) -> Threads {
        match self.count.min(values / SECTION) {
            0 | 1 => Threads::ONE,
            count => Threads { count, ..self },
        }
    }

    /// The results of `each`, in the order of the items.
    pub(crate) fn map<T: Send, R: Send>(self, items: Vec<T>, each: impl Fn(T) -> R + Sync) -> Vec<R> {
        let share = items.len().div_ceil(self.count).max(1);
        let mut places: Vec<(Option<T>, Option<R>)> =
            items.into_iter().map(|item| (Some(item), None)).collect();
        let each = &each;
        let tasks = places.chunks_mut(share).map(|places| -> Task<'_> {
            Box::new(move || places.iter_mut().for_each(|(item, result)| *result = item.take().map(each)))
        });
        (self.run)(tasks.collect());
        places.into_iter().map(|(_, result)| result.expect("every task has run")).collect()
    }

    /// Calls `add` with each section of a codec's payloads, and the sums of its values.
    pub(crate) fn sum(self, codec: Codec, sums: &mut [f32], add: impl Fn(&Section, &mut [f32]) + Sync) {
        let sections = codec.sections(sums.len(), SECTION);
        let length = sections.first().map_or(1, |section| section.values.len());
        self.map(sections.iter().zip(sums.chunks_mut(length)).collect(), |(section, sums)| {
            add(section, sums)
        });
    }

    /// What [`Codec::encode`] gives.
    pub(crate) fn encode(self, codec: Codec, values: &[f32], key: u64) -> Result<Vec<u8>, CodecError> {
        // Stochastic rounding depends on a value's position in the whole.
        let length = if matches!(codec, Codec::Uniform { .. }) { usize::MAX } else { SECTION };
        let payloads = self.map(codec.sections(values.len(), length), |section| {
            let mut payload = Vec::new();
            codec.encode(&values[section.values], key, &mut payload).map(|()| payload)
        });
        Ok(payloads.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
    }
}

#[cfg(test)]
mod tests;
