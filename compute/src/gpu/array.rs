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

/// The allocator takes blocks of this many bytes from the driver, and a larger buffer gets a block of its own size. With
/// wgpu's default of up to 256 MiB, the unused parts of blocks could not be predicted.
pub(super) const BLOCK: u64 = 4 << 20;

/// The bytes that the driver gives for buffers of these sizes. Each goes into the latest block that has room.
pub(super) fn footprint(buffers: &[u64]) -> u64 {
    let (mut total, mut gaps) = (0, Vec::<u64>::new());
    for size in buffers.iter().map(|size| size.next_multiple_of(256)) {
        if let Some(gap) = gaps.iter_mut().rfind(|gap| **gap >= size) {
            *gap -= size;
        } else {
            total += size.max(BLOCK);
            gaps.extend(BLOCK.checked_sub(size));
        }
    }
    total
}

/// What has been allocated on a device.
#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Whether buffers are only counted.
    is_counting: bool,
    /// The bytes of each buffer.
    sizes: Vec<u64>,
    /// Why allocating has stopped: usually the first thing that did not fit.
    excess: Option<String>,
}

impl Memory {
    pub(super) fn counting() -> Memory {
        Memory { is_counting: true, ..Memory::default() }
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
        self.memory().sizes.push(size);
        let size = if self.has_placeholders() { 16 } else { size };
        let usage = wgpu::BufferUsages::STORAGE | wgpu::BufferUsages::COPY_SRC | wgpu::BufferUsages::COPY_DST;
        let descriptor = wgpu::BufferDescriptor { label: Some(name), size, usage, mapped_at_creation: false };
        let scope = self.device.push_error_scope(wgpu::ErrorFilter::OutOfMemory);
        let buffer = self.device.create_buffer(&descriptor);
        if pollster::block_on(scope.pop()).is_some() {
            self.stop_allocating(format!("its driver refused {} MB for \"{name}\"", megabytes(size)));
        }
        buffer
    }

    /// Whether the driver gives buffers of all these sizes at once.
    pub(super) fn can_allocate(&self, sizes: &[u64]) -> bool {
        let _held: Vec<_> = sizes.iter().map(|size| self.buffer("a trial", *size)).collect();
        !self.has_placeholders()
    }

    /// Makes [`Gpu::allocating`] fail, and the rest of its work quick.
    pub(super) fn stop_allocating(&self, reason: String) {
        self.memory().excess.get_or_insert(reason);
    }

    /// Notes a buffer or a binding that is larger than the driver allows.
    pub(super) fn check_size(&self, name: &str, size: u64, most: u64) {
        if size > most {
            let (size, most) = (megabytes(size), megabytes(most));
            let reason = format!("\"{name}\" needs {size} MB in one piece, and the driver allows {most} MB");
            self.stop_allocating(reason);
        }
    }

    /// Whether new buffers and dispatches are placeholders, for which nothing is compiled, tuned or written.
    pub(super) fn has_placeholders(&self) -> bool {
        let memory = self.memory();
        memory.is_counting || memory.excess.is_some()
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
        (memory.sizes.len() as u64, memory.sizes.iter().sum())
    }

    /// The bytes of each buffer made so far.
    pub(super) fn buffer_sizes(&self) -> Vec<u64> {
        self.memory().sizes.clone()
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
