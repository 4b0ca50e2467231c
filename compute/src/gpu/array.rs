//! Arrays on the GPU, which may be spread over several buffers, and the accounting of their memory.

use super::{Gpu, GpuError};
use crate::huggingface::{self, LEVELS, Packing};
use std::ops::Range;
use std::sync::{Arc, MutexGuard, PoisonError};

/// Values of one number type on the device. Integers of four bytes count as f32. The host reads and writes other types as
/// [`Array::words`].
#[derive(Clone, Debug)]
pub(crate) struct Array {
    /// Ranges of its values in ascending order, each with its buffer. Values between them do not exist.
    buffers: Arc<[(Range<usize>, wgpu::Buffer)]>,
    packing: Packing,
}

impl Array {
    /// Values between two places that can be bound: 256 bytes, the most that any adapter asks for.
    pub(crate) const ALIGNMENT: usize = 64;
    /// The same for values in f16.
    pub(super) const F16_ALIGNMENT: usize = 2 * Array::ALIGNMENT;

    /// Number of values.
    pub(crate) fn len(&self) -> usize {
        self.buffers.last().map_or(0, |(range, _)| range.end)
    }

    /// Its number type.
    pub(super) fn packing(&self) -> Packing {
        self.packing
    }

    pub(crate) fn is_f16(&self) -> bool {
        self.packing == Packing::F16
    }

    /// The offset in bytes of a value.
    pub(crate) fn bytes(&self, values: usize) -> u64 {
        (values * self.packing.bits() / 8) as u64
    }

    /// The bytes that a binding of so many values needs. A quantized array is bound whole.
    pub(super) fn size(&self, values: usize) -> u64 {
        size_of(values.next_multiple_of(4), self.packing)
    }

    /// The words at which the scales and the levels of a quantized array begin. They follow its codes.
    pub(super) fn tables(&self) -> [usize; 2] {
        let Packing::Quantized(_) = self.packing else { return [0; 2] };
        let scales = self.len() * self.packing.bits() / 32;
        [scales, scales + self.len() / huggingface::BLOCK]
    }

    /// The same memory as words of four bytes, if it is in one buffer.
    pub(super) fn words(&self) -> Array {
        let words = (0..self.size(self.len()) as usize / 4, self.buffers[0].1.clone());
        Array { buffers: [words].into(), packing: Packing::F32 }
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

fn size_of(values: usize, packing: Packing) -> u64 {
    let tables =
        if let Packing::Quantized(_) = packing { values / huggingface::BLOCK + LEVELS.len() } else { 0 };
    (values * packing.bits() / 8 + 4 * tables) as u64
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
    /// The bytes of each buffer.
    sizes: Vec<u64>,
    /// Why allocating has stopped: usually the first thing that did not fit.
    fault: Option<GpuError>,
}

fn megabytes(bytes: u64) -> u64 {
    bytes.div_ceil(1_000_000)
}

impl Gpu {
    /// An array of `len` zeros in one buffer.
    pub(crate) fn array(&self, name: &str, len: usize) -> Array {
        self.array_of(name, std::iter::once(0..len), Packing::F32)
    }

    /// An array of zeros with a buffer for each of these ranges.
    pub(super) fn spread(&self, name: &str, ranges: impl IntoIterator<Item = Range<usize>>) -> Array {
        self.array_of(name, ranges, Packing::F32)
    }

    /// An array of `len` zeros in the number type that this device's products read.
    pub(crate) fn operands(&self, name: &str, len: usize) -> Array {
        self.array_of(name, std::iter::once(0..len), if self.f16 { Packing::F16 } else { Packing::F32 })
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

    /// As [`Gpu::spread`], with any number type.
    pub(super) fn array_of(
        &self,
        name: &str,
        ranges: impl IntoIterator<Item = Range<usize>>,
        packing: Packing,
    ) -> Array {
        let buffers = ranges.into_iter().map(|range| {
            // Vectors of four are read whole.
            let len = range.len().next_multiple_of(4).max(4);
            (range.start..range.start + len, self.buffer(name, size_of(len, packing)))
        });
        Array { buffers: buffers.collect(), packing }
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
            self.stop_allocating(
                self.too_small(format!("its driver refused {} MB for \"{name}\"", megabytes(size))),
            );
        }
        buffer
    }

    /// Whether the driver gives buffers of all these sizes at once.
    pub(super) fn can_allocate(&self, sizes: &[u64]) -> bool {
        let _held: Vec<_> = sizes.iter().map(|size| self.buffer("a trial", *size)).collect();
        !self.has_placeholders()
    }

    /// Makes [`Gpu::allocating`] fail, and the rest of its work quick.
    pub(super) fn stop_allocating(&self, fault: GpuError) {
        self.memory().fault.get_or_insert(fault);
    }

    fn too_small(&self, reason: String) -> GpuError {
        GpuError::TooSmall { adapter: self.adapter.name.clone(), reason }
    }

    /// Notes a buffer or a binding that is larger than the driver allows.
    pub(super) fn check_size(&self, name: &str, size: u64, most: u64) {
        if size > most {
            let (size, most) = (megabytes(size), megabytes(most));
            let reason = format!("\"{name}\" needs {size} MB in one piece, and the driver allows {most} MB");
            self.stop_allocating(self.too_small(reason));
        }
    }

    /// Whether new buffers and dispatches are placeholders, for which nothing is compiled or written.
    pub(super) fn has_placeholders(&self) -> bool {
        self.rehearsal.is_some() || self.fault().is_some()
    }

    /// Why allocating has stopped, unless [`Gpu::allocating`] has reported it.
    pub(super) fn fault(&self) -> Option<GpuError> {
        self.memory().fault.clone()
    }

    /// Runs `make`, and reports an error if what it makes does not fit or is invalid.
    pub(crate) fn allocating<T>(&self, make: impl FnOnce() -> T) -> Result<T, GpuError> {
        let memory = self.device.push_error_scope(wgpu::ErrorFilter::OutOfMemory);
        let (made, invalid) = self.validating(|| {
            self.counter();
            make()
        });
        let exhausted = pollster::block_on(memory.pop()).map(|error| self.too_small(error.to_string()));
        let invalid = invalid.map(|reason| GpuError::Unfit { adapter: self.adapter.name.clone(), reason });
        // A failed allocation causes validation errors too.
        exhausted.or(self.memory().fault.take()).or(invalid).map_or(Ok(made), Err)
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

    /// Splits a range of an array into pieces that can be bound, also in f16, and that an optimizer updates within one submission.
    pub(super) fn bindable(&self, array: &Array, range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        let quick = ((self.speed.bytes * self.submission / 32.0) as usize).max(1 << 20);
        array.pieces(range, self.most_bound().min(quick) / Array::F16_ALIGNMENT * Array::F16_ALIGNMENT)
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
