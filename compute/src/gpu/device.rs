//! A wgpu device with its buffers, compiled pipelines and submissions.

use super::adapter::{self, Adapter, AdapterChoice};
use super::matmul::Product;
use super::tiles::Tiles;
use super::{Dispatch, GpuError, Kernel, View};
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// An open device.
pub(crate) struct Gpu {
    pub adapter: Adapter,
    pub limits: wgpu::Limits,
    /// Whether activations are kept in 16 bits.
    f16: bool,
    device: wgpu::Device,
    queue: wgpu::Queue,
    /// Compiled kernels by their text.
    pipelines: Mutex<BTreeMap<String, wgpu::ComputePipeline>>,
    tiles: Mutex<Tiles>,
    /// Bytes and number of the buffers made so far.
    allocated: AtomicU64,
    allocations: AtomicU64,
    /// The first error. The driver reports it to a callback, and callers that wait for results find it here.
    failure: Arc<Mutex<Option<String>>>,
}

/// f32 values, or other numbers of four bytes, on the device; or activations in 16 bits, which only kernels read and write.
#[derive(Clone, Debug)]
pub(crate) struct Array {
    buffer: wgpu::Buffer,
    len: usize,
    f16: bool,
}

impl Array {
    /// Values between two places that can be bound: 256 bytes, the most that any adapter asks for.
    pub(crate) const ALIGNMENT: usize = 64;

    /// Number of values.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Whether its values have 16 bits.
    pub(crate) fn is_f16(&self) -> bool {
        self.f16
    }

    /// Bytes of so many of its values.
    pub(crate) fn bytes(&self, values: usize) -> u64 {
        bytes_of(values, self.f16)
    }
}

fn bytes_of(values: usize, f16: bool) -> u64 {
    values as u64 * if f16 { 2 } else { 4 }
}

/// The floating-point operations per submission: a fifth of a second on the slowest useful GPU.
const MOST_FLOPS: f64 = 1e11;

impl Gpu {
    /// Opens a GPU with its full limits, and with subgroup operations if it has them. `tiles` is the file for
    /// [`Tiles`], and `f16` stores activations in 16 bits.
    pub(crate) fn open(
        choice: &AdapterChoice,
        tiles: Option<&Path>,
        f16: bool,
    ) -> Result<Arc<Gpu>, GpuError> {
        let (found, adapter) = adapter::choose(choice)?;
        let limits = found.limits();
        let descriptor = wgpu::DeviceDescriptor {
            label: Some("driftless"),
            required_features: found.features() & wgpu::Features::SUBGROUP,
            required_limits: limits.clone(),
            ..wgpu::DeviceDescriptor::default()
        };
        let (device, queue) = pollster::block_on(found.request_device(&descriptor)).map_err(|error| {
            GpuError::Refused { adapter: adapter.name.clone(), reason: error.to_string() }
        })?;
        let tiles = Tiles::of(&adapter, f16, tiles);
        Ok(Arc::new(Gpu { f16, ..Gpu::of(device, queue, adapter, limits, tiles) }))
    }

    fn of(
        device: wgpu::Device,
        queue: wgpu::Queue,
        adapter: Adapter,
        limits: wgpu::Limits,
        tiles: Tiles,
    ) -> Gpu {
        let failure = Arc::new(Mutex::new(None));
        let (of_errors, of_loss) = (Arc::clone(&failure), Arc::clone(&failure));
        device.on_uncaptured_error(Arc::new(move |error| note(&of_errors, &error.to_string())));
        device.set_device_lost_callback(move |reason, message| {
            if reason != wgpu::DeviceLostReason::Destroyed {
                note(&of_loss, &message);
            }
        });
        Gpu {
            adapter,
            limits,
            f16: false,
            device,
            queue,
            pipelines: Mutex::default(),
            tiles: Mutex::new(tiles),
            allocated: AtomicU64::new(0),
            allocations: AtomicU64::new(0),
            failure,
        }
    }

    /// A no-op device that only validates kernels, bindings and limits.
    #[cfg(test)]
    pub(crate) fn checking(limits: wgpu::Limits, features: wgpu::Features) -> Arc<Gpu> {
        let descriptor = wgpu::DeviceDescriptor {
            required_limits: limits.clone(),
            required_features: features,
            ..wgpu::DeviceDescriptor::default()
        };
        let (device, queue) = wgpu::Device::noop(&descriptor);
        let adapter = Adapter { number: 0, name: "nothing".into(), backend: "noop".into(), software: true };
        Arc::new(Gpu::of(device, queue, adapter, limits, Tiles::default()))
    }

    /// The same device with a lower limit on the size of a binding.
    #[cfg(test)]
    pub(crate) fn binding(&self, bytes: u64) -> Arc<Gpu> {
        let limits = wgpu::Limits { max_storage_buffer_binding_size: bytes, ..self.limits.clone() };
        Arc::new(Gpu { limits, ..self.again() })
    }

    /// The same device, with activations in 16 bits.
    #[cfg(test)]
    pub(crate) fn with_f16(&self) -> Arc<Gpu> {
        Arc::new(Gpu { f16: true, ..self.again() })
    }

    #[cfg(test)]
    fn again(&self) -> Gpu {
        Gpu {
            adapter: self.adapter.clone(),
            limits: self.limits.clone(),
            f16: self.f16,
            device: self.device.clone(),
            queue: self.queue.clone(),
            pipelines: Mutex::default(),
            tiles: Mutex::default(),
            allocated: AtomicU64::new(0),
            allocations: AtomicU64::new(0),
            failure: Arc::clone(&self.failure),
        }
    }

    /// Whether kernels may use subgroup operations.
    pub(super) fn has_subgroups(&self) -> bool {
        self.device.features().contains(wgpu::Features::SUBGROUP)
    }

    /// An array of `len` zeros.
    pub(crate) fn array(&self, name: &str, len: usize) -> Array {
        self.array_of(name, len, false)
    }

    /// An array for `len` activations that a backward pass needs.
    pub(crate) fn activations(&self, name: &str, len: usize) -> Array {
        self.array_of(name, len, self.f16)
    }

    fn array_of(&self, name: &str, len: usize, f16: bool) -> Array {
        // Vectors of four are read whole.
        let len = len.next_multiple_of(4).max(4);
        let size = bytes_of(len, f16);
        self.allocated.fetch_add(size, Ordering::Relaxed);
        self.allocations.fetch_add(1, Ordering::Relaxed);
        let usage = wgpu::BufferUsages::STORAGE | wgpu::BufferUsages::COPY_SRC | wgpu::BufferUsages::COPY_DST;
        let descriptor = wgpu::BufferDescriptor { label: Some(name), size, usage, mapped_at_creation: false };
        Array { buffer: self.device.create_buffer(&descriptor), len, f16 }
    }

    /// Runs `make`, and reports an error if the GPU runs out of memory.
    pub(crate) fn allocating<T>(&self, make: impl FnOnce() -> T) -> Result<T, GpuError> {
        let memory = self.device.push_error_scope(wgpu::ErrorFilter::OutOfMemory);
        let limits = self.device.push_error_scope(wgpu::ErrorFilter::Validation);
        let made = make();
        let errors = [pollster::block_on(limits.pop()), pollster::block_on(memory.pop())];
        match errors.into_iter().flatten().next() {
            None => Ok(made),
            Some(error) => {
                Err(GpuError::TooSmall { adapter: self.adapter.name.clone(), reason: error.to_string() })
            }
        }
    }

    /// The tuned tile size for a product, if this GPU is worth tuning.
    pub(super) fn side(
        &self,
        product: &Product,
        candidates: impl FnOnce() -> [Dispatch; 3],
    ) -> Option<usize> {
        self.tiles.lock().unwrap_or_else(PoisonError::into_inner).side(self, product, candidates)
    }

    /// Saves the tuned tile sizes.
    pub(super) fn keep_tiles(&self) {
        self.tiles.lock().unwrap_or_else(PoisonError::into_inner).keep();
    }

    /// Number and bytes of the arrays made so far.
    pub(crate) fn allocations(&self) -> (u64, u64) {
        (self.allocations.load(Ordering::Relaxed), self.allocated.load(Ordering::Relaxed))
    }

    /// Overwrites values from `offset` on, before whatever is submitted next.
    pub(crate) fn write<T: bytemuck::Pod>(&self, array: &Array, offset: usize, values: &[T]) {
        debug_assert!(!array.f16);
        self.queue.write_buffer(&array.buffer, offset as u64 * 4, bytemuck::cast_slice(values));
    }

    /// Copies an array to another of the same length on the GPU.
    pub(crate) fn copy(&self, from: &Array, to: &Array) {
        let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
        encoder.copy_buffer_to_buffer(&from.buffer, 0, &to.buffer, 0, from.buffer.size());
        self.queue.submit([encoder.finish()]);
    }

    /// Copies values on the GPU. Each part is its offset in `from`, its offset in `to` and its length.
    pub(crate) fn copy_parts(&self, from: &Array, to: &Array, parts: impl IntoIterator<Item = [usize; 3]>) {
        let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
        for part in parts {
            let [there, here, size] = part.map(|values| values as u64 * 4);
            encoder.copy_buffer_to_buffer(&from.buffer, there, &to.buffer, here, size);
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
        debug_assert!(!array.f16);
        if into.is_empty() {
            return self.check();
        }
        let usage = wgpu::BufferUsages::MAP_READ | wgpu::BufferUsages::COPY_DST;
        let size = into.len() as u64 * 4;
        let descriptor =
            wgpu::BufferDescriptor { label: Some("read"), size, usage, mapped_at_creation: false };
        let staging = self.device.create_buffer(&descriptor);
        let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
        let mut at = 0;
        for range in ranges {
            let size = range.len() as u64 * 4;
            encoder.copy_buffer_to_buffer(&array.buffer, range.start as u64 * 4, &staging, at, size);
            at += size;
        }
        self.queue.submit([encoder.finish()]);
        staging.map_async(wgpu::MapMode::Read, .., |_| ());
        self.wait()?;
        let mapped = staging.get_mapped_range(..).map_err(|error| self.lost(&error.to_string()))?;
        bytemuck::cast_slice_mut(into).copy_from_slice(&mapped);
        Ok(())
    }

    /// Binds a kernel to these buffers as bindings 0, 1, 2 and so on, and compiles it if it is new.
    pub(crate) fn dispatch(&self, kernel: &Kernel, buffers: &[View<'_>], groups: [u32; 3]) -> Dispatch {
        let pipeline = self.pipeline(kernel);
        let entries: Vec<_> = (0..)
            .zip(buffers)
            .map(|(binding, view)| wgpu::BindGroupEntry {
                binding,
                resource: wgpu::BindingResource::Buffer(wgpu::BufferBinding {
                    buffer: &view.array.buffer,
                    offset: view.array.bytes(view.offset),
                    size: std::num::NonZeroU64::new(view.array.bytes(view.len.next_multiple_of(4))),
                }),
            })
            .collect();
        let bindings = self.device.create_bind_group(&wgpu::BindGroupDescriptor {
            label: Some(kernel.name),
            layout: &pipeline.get_bind_group_layout(0),
            entries: &entries,
        });
        Dispatch { name: kernel.name, flops: 0.0, pipeline, bindings, groups }
    }

    /// Submits these dispatches in order. Long lists are split into several submissions, so that a slow GPU does not
    /// trigger the driver's hang detection.
    pub(crate) fn run<'a>(
        &self,
        dispatches: impl IntoIterator<Item = &'a Dispatch>,
    ) -> wgpu::SubmissionIndex {
        let mut dispatches = dispatches.into_iter().peekable();
        loop {
            let mut encoder = self.device.create_command_encoder(&wgpu::CommandEncoderDescriptor::default());
            let mut pass = encoder.begin_compute_pass(&wgpu::ComputePassDescriptor::default());
            let mut flops = 0.0;
            while let Some(dispatch) = dispatches.next_if(|_| flops < MOST_FLOPS) {
                let Dispatch { pipeline, bindings, groups: [x, y, z], .. } = dispatch;
                pass.set_pipeline(pipeline);
                pass.set_bind_group(0, bindings, &[]);
                pass.dispatch_workgroups(*x, *y, *z);
                flops += dispatch.flops;
            }
            drop(pass);
            let submission = self.queue.submit([encoder.finish()]);
            if dispatches.peek().is_none() {
                return submission;
            }
        }
    }

    /// Waits until everything submitted is done.
    pub(crate) fn wait(&self) -> Result<(), GpuError> {
        self.wait_for(None)
    }

    /// Waits until a submission and all before it are done.
    pub(crate) fn wait_for(&self, submission: Option<wgpu::SubmissionIndex>) -> Result<(), GpuError> {
        let poll = wgpu::PollType::Wait { submission_index: submission, timeout: None };
        // wgpu 30 panics if the driver reports that the GPU is lost. It holds no lock at that point.
        match catch_unwind(AssertUnwindSafe(|| self.device.poll(poll))) {
            Ok(polled) => polled.map_err(|error| self.lost(&error.to_string()))?,
            Err(_) => return Err(self.lost("the driver reported that the GPU was lost")),
        };
        self.check()
    }

    /// Whether anything went wrong since the device was opened.
    pub(crate) fn check(&self) -> Result<(), GpuError> {
        match &*self.failure.lock().unwrap_or_else(PoisonError::into_inner) {
            None => Ok(()),
            Some(reason) => Err(self.lost(reason)),
        }
    }

    fn lost(&self, reason: &str) -> GpuError {
        GpuError::Lost { adapter: self.adapter.name.clone(), reason: reason.to_owned() }
    }

    fn pipeline(&self, kernel: &Kernel) -> wgpu::ComputePipeline {
        let mut pipelines = self.pipelines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pipeline) = pipelines.get(&kernel.source) {
            return pipeline.clone();
        }
        let pipeline = self.device.create_compute_pipeline(&wgpu::ComputePipelineDescriptor {
            label: Some(kernel.name),
            layout: None,
            module: &self.module(kernel),
            entry_point: Some("main"),
            compilation_options: wgpu::PipelineCompilationOptions {
                // Every kernel writes what it reads of its workgroup's memory.
                zero_initialize_workgroup_memory: false,
                ..wgpu::PipelineCompilationOptions::default()
            },
            cache: None,
        });
        pipelines.insert(kernel.source.clone(), pipeline.clone());
        pipeline
    }

    fn module(&self, kernel: &Kernel) -> wgpu::ShaderModule {
        let source = wgpu::ShaderSource::Wgsl(kernel.source.as_str().into());
        let descriptor = wgpu::ShaderModuleDescriptor { label: Some(kernel.name), source };
        if cfg!(debug_assertions) {
            return self.device.create_shader_module(descriptor);
        }
        // SAFETY: the shaders are part of this program, and tests run every kernel with checks at sizes that are not
        // multiples of its tiles, so no loop is endless and no index is out of bounds. Checks in the inner loop of a
        // matrix product make it up to 64% slower.
        unsafe {
            self.device.create_shader_module_trusted(descriptor, wgpu::ShaderRuntimeChecks::unchecked())
        }
    }
}

fn note(failure: &Mutex<Option<String>>, message: &str) {
    let mut failure = failure.lock().unwrap_or_else(PoisonError::into_inner);
    failure.get_or_insert_with(|| message.to_owned());
}
