//! Arrays on the GPU, which may be spread over several buffers, and the accounting of their memory.

use super::{Gpu, GpuError};
use std::ops::Range;
use std::sync::{Arc, MutexGuard, PoisonError};

/// f32 values, or other numbers of four bytes, on the device; or activations in 16 bits, which only kernels read and write.
#[derive(Clone, Debug)]
pub(crate) struct Array {
    /// Ranges of its values in ascending order, each with its buffer. Values between them do not exist.
    buffers: Arc<[(Range<usize>, wgpu::Buffer)]>,
    f16: bool,
}

impl Array {
    /// Values between two places that can be bound: 256 bytes, the most that any adapter asks for.
    pub(crate) const ALIGNMENT: usize = 64;

    /// Number of values.
    pub(crate) fn len(&self) -> usize {
        self.buffers.last().map_or(0, |(range, _)| range.end)
    }

    /// Whether its values have 16 bits.
    pub(crate) fn is_f16(&self) -> bool {
        self.f16
    }

    /// Bytes of so many of its values.
    pub(crate) fn bytes(&self, values: usize) -> u64 {
        bytes_of(values, self.f16)
    }

    /// The values of each buffer.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<usize>> {
        self.buffers.iter().map(|(range, _)| range.clone())
    }

    /// Splits a range into pieces that lie in one buffer and have at most `most` values.
    pub(super) fn pieces(&self, range: Range<usize>, most: usize) -> impl Iterator<Item = Range<usize>> {
        self.ranges().flat_map(move |own| {
            let end = own.end.min(range.end);
            (own.start.max(range.start)..end).step_by(most).map(move |start| start..end.min(start + most))
        })
    }

    /// The buffer that holds a value, and its offset there in bytes.
    pub(super) fn locate(&self, value: usize) -> (&wgpu::Buffer, u64) {
        let after = self.buffers.partition_point(|(range, _)| range.start <= value);
        let (range, buffer) = &self.buffers[after - 1];
        (buffer, self.bytes(value - range.start))
    }
}

fn bytes_of(values: usize, f16: bool) -> u64 {
    values as u64 * if f16 { 2 } else { 4 }
}

/// What has been allocated on a device.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// The most bytes, for a device whose driver would not refuse in time.
    budget: Option<u64>,
    bytes: u64,
    buffers: u64,
    /// The first thing that did not fit. Later buffers are only placeholders.
    excess: Option<String>,
}

impl Memory {
    pub(super) fn within(budget: Option<u64>) -> Memory {
        Memory { budget, ..Memory::default() }
    }
}

fn megabytes(bytes: u64) -> u64 {
    bytes.div_ceil(1_000_000)
}

impl Gpu {
    /// An array of `len` zeros in one buffer.
    pub(crate) fn array(&self, name: &str, len: usize) -> Array {
        self.array_of(name, std::iter::once(0..len), false)
    }

    /// An array of zeros with a buffer for each of these ranges.
    pub(super) fn spread(&self, name: &str, ranges: impl IntoIterator<Item = Range<usize>>) -> Array {
        self.array_of(name, ranges, false)
    }

    /// An array for `len` activations that a backward pass needs.
    pub(crate) fn activations(&self, name: &str, len: usize) -> Array {
        self.array_of(name, std::iter::once(0..len), self.f16)
    }

    /// Two arrays of at least these lengths, which all products share.
    pub(super) fn partial_sums(&self, lengths: [usize; 2]) -> [Array; 2] {
        let mut shared = self.partial_sums.lock().unwrap_or_else(PoisonError::into_inner);
        [0, 1].map(|index| {
            shared[index].take_if(|array| array.len() < lengths[index]);
            shared[index]
                .get_or_insert_with(|| self.array("partial sums", lengths[index].next_power_of_two()))
                .clone()
        })
    }

    fn array_of(&self, name: &str, ranges: impl IntoIterator<Item = Range<usize>>, f16: bool) -> Array {
        let buffers = ranges.into_iter().map(|range| {
            // Vectors of four are read whole.
            let len = range.len().next_multiple_of(4).max(4);
            (range.start..range.start + len, self.buffer(name, bytes_of(len, f16)))
        });
        Array { buffers: buffers.collect(), f16 }
    }

    fn buffer(&self, name: &str, size: u64) -> wgpu::Buffer {
        self.check_size(name, size, self.device.limits().max_buffer_size);
        let mut memory = self.memory();
        memory.bytes += size;
        memory.buffers += 1;
        if let Some(budget) = memory.budget.filter(|budget| memory.bytes > *budget) {
            let reason = format!("it may use {} MB of the system's memory", megabytes(budget));
            memory.excess.get_or_insert(reason);
        }
        let size = if memory.excess.is_some() { 16 } else { size };
        let usage = wgpu::BufferUsages::STORAGE | wgpu::BufferUsages::COPY_SRC | wgpu::BufferUsages::COPY_DST;
        let descriptor = wgpu::BufferDescriptor { label: Some(name), size, usage, mapped_at_creation: false };
        self.device.create_buffer(&descriptor)
    }

    /// Notes a buffer or a binding that is larger than the driver allows.
    pub(super) fn check_size(&self, name: &str, size: u64, most: u64) {
        if size > most {
            let (size, most) = (megabytes(size), megabytes(most));
            let reason = format!("\"{name}\" needs {size} MB in one piece, and the driver allows {most} MB");
            self.memory().excess.get_or_insert(reason);
        }
    }

    /// Whether everything so far has kept to the budget and the driver's limits.
    pub(super) fn fits(&self) -> bool {
        self.memory().excess.is_none()
    }

    /// Runs `make`, and reports an error if what it makes does not fit or is invalid.
    pub(crate) fn allocating<T>(&self, make: impl FnOnce() -> T) -> Result<T, GpuError> {
        let memory = self.device.push_error_scope(wgpu::ErrorFilter::OutOfMemory);
        let validation = self.device.push_error_scope(wgpu::ErrorFilter::Validation);
        self.counter();
        let made = make();
        let [invalid, exhausted] = [validation, memory].map(|scope| pollster::block_on(scope.pop()));
        let adapter = self.adapter.name.clone();
        // A failed allocation causes validation errors too.
        match (exhausted.map(|error| error.to_string()).or(self.memory().excess.clone()), invalid) {
            (Some(reason), _) => Err(GpuError::TooSmall { adapter, reason }),
            (None, Some(error)) => Err(GpuError::Unfit { adapter, reason: error.to_string() }),
            (None, None) => Ok(made),
        }
    }

    /// Number and bytes of the buffers made so far.
    pub(crate) fn allocations(&self) -> (u64, u64) {
        let memory = self.memory();
        (memory.buffers, memory.bytes)
    }

    /// The most f32 values that a kernel can see in one binding.
    pub(super) fn most_bound(&self) -> usize {
        let bytes = self.limits.max_storage_buffer_binding_size.min(self.limits.max_buffer_size);
        bytes as usize / 4 / Array::ALIGNMENT * Array::ALIGNMENT
    }

    /// Splits a range of an array into pieces that can be bound.
    pub(super) fn bindable(&self, array: &Array, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        array.pieces(range, self.most_bound())
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
