//! Copies values to, from and on the GPU, in pieces that bound the memory for staging.

use super::{Array, Gpu, GpuError};
use std::ops::Range;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

/// The most values of one piece: 16 MiB. At most two are staged for writing, and one for reading.
const PIECE: usize = 1 << 22;

impl Gpu {
    /// Overwrites values from `offset` on, before whatever is submitted next.
    pub(crate) fn write<T: bytemuck::Pod>(&self, array: &Array, offset: usize, values: &[T]) {
        let bytes: &[u8] = bytemuck::cast_slice(values);
        let range = offset..offset + bytes.len() / 4;
        assert!(array.bytes(1) == 4 && range.end <= array.len(), "values beyond their array");
        if self.has_placeholders() {
            return;
        }
        for piece in array.pieces(range, PIECE) {
            let (buffer, at) = array.locate(piece.start);
            self.queue.write_buffer(buffer, at, &bytes[4 * (piece.start - offset)..4 * (piece.end - offset)]);
            // The driver keeps a copy until a submission has finished.
            if self.staged.fetch_add(piece.len(), Ordering::Relaxed) + piece.len() >= PIECE {
                self.staged.store(0, Ordering::Relaxed);
                self.queue.submit([]);
                // The next call that waits for a result reports a failure.
                let _ = self.wait();
            }
        }
    }

    /// Copies an array to another of the same length on the GPU.
    pub(crate) fn copy(&self, from: &Array, to: &Array) {
        self.copy_parts(from, to, [[0, 0, from.len()]]);
    }

    /// Copies values on the GPU. Each part is its offset in `from`, its offset in `to` and its length.
    pub(crate) fn copy_parts(&self, from: &Array, to: &Array, parts: impl IntoIterator<Item = [usize; 3]>) {
        let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
        for [there, here, len] in parts {
            for source in from.pieces(there..there + len, PIECE) {
                let start = here + source.start - there;
                for piece in to.pieces(start..start + source.len(), PIECE) {
                    let (from, there) = from.locate(source.start + piece.start - start);
                    let (to, here) = to.locate(piece.start);
                    encoder.copy_buffer_to_buffer(from, there, to, here, 4 * piece.len() as u64);
                }
            }
        }
        self.queue.submit([encoder.finish()]);
    }

    /// Waits for everything submitted, and copies values out.
    pub(crate) fn read<T: bytemuck::Pod>(
        &self,
        array: &Array,
        range: Range<usize>,
        into: &mut [T],
    ) -> Result<(), GpuError> {
        self.read_parts(array, std::iter::once(range), into)
    }

    /// Like [`Gpu::read`] for several ranges, whose values are concatenated.
    pub(crate) fn read_parts<T: bytemuck::Pod>(
        &self,
        array: &Array,
        ranges: impl Iterator<Item = Range<usize>>,
        into: &mut [T],
    ) -> Result<(), GpuError> {
        debug_assert!(array.bytes(1) == 4);
        let mut rest: &mut [u8] = bytemuck::cast_slice_mut(into);
        let mut pieces = ranges.flat_map(|range| array.pieces(range, PIECE)).peekable();
        while pieces.peek().is_some() {
            let (mut some, mut len) = (Vec::new(), 0);
            while let Some(piece) = pieces.next_if(|piece| len + piece.len() <= PIECE) {
                len += piece.len();
                some.push(piece);
            }
            let (into, behind) = rest.split_at_mut(4 * len);
            self.read_at_once(array, &some, into)?;
            rest = behind;
        }
        self.check()
    }

    /// Also checks that the GPU has finished every submission.
    fn read_at_once(&self, array: &Array, pieces: &[Range<usize>], into: &mut [u8]) -> Result<(), GpuError> {
        let usage = wgpu::BufferUsages::MAP_READ | wgpu::BufferUsages::COPY_DST;
        let size = into.len() as u64 + 4;
        let descriptor =
            wgpu::BufferDescriptor { label: Some("read"), size, usage, mapped_at_creation: false };
        let unused = || self.staging.lock().unwrap_or_else(PoisonError::into_inner);
        let staging = unused().take().filter(|staging| staging.size() >= size);
        let staging = staging.unwrap_or_else(|| self.device.create_buffer(&descriptor));
        let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
        let (counter, mut at) = (self.counter(), 0);
        let pieces = pieces.iter().map(|piece| (array.locate(piece.start), 4 * piece.len() as u64));
        for ((buffer, offset), size) in pieces.chain([(counter.finished.locate(0), 4)]) {
            encoder.copy_buffer_to_buffer(buffer, offset, &staging, at, size);
            at += size;
        }
        let expected = {
            let submitted = counter.submitted();
            self.queue.submit([encoder.finish()]);
            *submitted
        };
        staging.map_async(wgpu::MapMode::Read, ..size, |_| ());
        self.wait()?;
        let mapped = staging.get_mapped_range(..size).map_err(|error| self.lost(&error.to_string()))?;
        let (values, finished) = mapped.split_at(into.len());
        if finished != expected.to_le_bytes() {
            return Err(self.lost("the driver ended some work before it was finished"));
        }
        into.copy_from_slice(values);
        drop(mapped);
        staging.unmap();
        *unused() = Some(staging);
        Ok(())
    }
}
