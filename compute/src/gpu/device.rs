//! An open wgpu device, with its compiled pipelines and its failures.

use super::adapter::{self, Adapter};
use super::array::{BLOCK, Memory};
use super::cooperative::{self, Cooperative};
use super::matmul::Product;
use super::submission::{Counter, MOST_FLOPS};
use super::tiles::{self, Tiles, Tiling};
use super::{Array, Dispatch, GpuError, GpuOptions, Kernel};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

/// An open device.
pub(crate) struct Gpu {
    pub adapter: Adapter,
    /// Whether its memory is the system's.
    pub(super) is_shared: bool,
    /// The limits that arrays and bindings are cut to. Tests lower them.
    pub(super) limits: wgpu::Limits,
    pub(super) most_flops: f64,
    /// Whether activations are kept in 16 bits.
    pub(super) f16: bool,
    /// The matrix units that products may use.
    pub(super) cooperative: Option<Cooperative>,
    /// The tiling of all products, in the place of tuning.
    pub(super) fixed_tiling: Option<Tiling>,
    /// The fraction of the GPU's time to use, and how to wait for the rest.
    pub(super) share: f32,
    pub(super) sleep: fn(Duration),
    /// The scratch space of products with a split depth.
    pub(super) partial_sums: Mutex<[Option<Array>; 2]>,
    pub(super) device: wgpu::Device,
    pub(super) queue: wgpu::Queue,
    /// Compiled kernels by their text.
    pipelines: Arc<Mutex<BTreeMap<String, wgpu::ComputePipeline>>>,
    tiles: Mutex<Tiles>,
    pub(super) memory: Mutex<Memory>,
    /// The values that were written since writing last waited for the GPU.
    pub(super) staged: AtomicUsize,
    /// The buffer in the host's pinned memory through which values were last read.
    pub(super) staging: Mutex<Option<wgpu::Buffer>>,
    pub(super) counter: OnceLock<Counter>,
    /// The first error. The driver reports it to a callback, and callers that wait for results find it here.
    failure: Arc<Mutex<Option<String>>>,
    #[cfg(test)]
    compiler: Option<Arc<Compiler>>,
}

/// Gives the text that a faulty driver makes of a kernel.
#[cfg(test)]
type Compiler = dyn Fn(&Kernel) -> String + Send + Sync;

impl Gpu {
    /// Opens a GPU with its full limits, and with subgroup operations if it has them. A device for a trial refuses
    /// more memory than its driver reports as available.
    pub(crate) fn open(
        on: &GpuOptions,
        with_matrix_units: bool,
        is_trial: bool,
    ) -> Result<Arc<Gpu>, GpuError> {
        let (found, adapter) = adapter::choose(&on.adapter, is_trial)?;
        let cooperative = Cooperative::of(&found).filter(|_| with_matrix_units);
        let (required_features, experimental_features) = match cooperative {
            // SAFETY: the experimental feature is used by one kernel of this program, which keeps to its own workgroup memory.
            Some(_) => (cooperative::FEATURES, unsafe { wgpu::ExperimentalFeatures::enabled() }),
            None => (found.features() & wgpu::Features::SUBGROUP, wgpu::ExperimentalFeatures::disabled()),
        };
        let descriptor = wgpu::DeviceDescriptor {
            label: Some("driftless"),
            required_features,
            experimental_features,
            required_limits: found.limits(),
            memory_hints: wgpu::MemoryHints::Manual { suballocated_device_memory_block_size: BLOCK..BLOCK },
            ..wgpu::DeviceDescriptor::default()
        };
        let (device, queue) = pollster::block_on(found.request_device(&descriptor)).map_err(|error| {
            GpuError::Refused { adapter: adapter.name.clone(), reason: error.to_string() }
        })?;
        let is_shared =
            matches!(found.get_info().device_type, wgpu::DeviceType::IntegratedGpu | wgpu::DeviceType::Cpu);
        let (share, failure) = (on.share, watch(&device));
        let gpu =
            Gpu { f16: on.f16, cooperative, share, is_shared, ..Gpu::of(device, queue, adapter, failure) };
        Ok(Arc::new(Gpu { tiles: Mutex::new(Tiles::of(&gpu, on.tiles.as_deref())), ..gpu }))
    }

    fn of(
        device: wgpu::Device,
        queue: wgpu::Queue,
        adapter: Adapter,
        failure: Arc<Mutex<Option<String>>>,
    ) -> Gpu {
        Gpu {
            adapter,
            is_shared: false,
            limits: device.limits(),
            most_flops: MOST_FLOPS,
            f16: false,
            cooperative: None,
            fixed_tiling: None,
            share: 1.0,
            sleep: std::thread::sleep,
            partial_sums: Mutex::default(),
            device,
            queue,
            pipelines: Arc::default(),
            tiles: Mutex::default(),
            memory: Mutex::default(),
            staged: AtomicUsize::new(0),
            staging: Mutex::default(),
            counter: OnceLock::new(),
            failure,
            #[cfg(test)]
            compiler: None,
        }
    }

    /// The same device, without this one's arrays and tuning.
    pub(super) fn again(&self) -> Gpu {
        Gpu {
            is_shared: self.is_shared,
            limits: self.limits.clone(),
            most_flops: self.most_flops,
            f16: self.f16,
            cooperative: self.cooperative,
            fixed_tiling: self.fixed_tiling,
            pipelines: Arc::clone(&self.pipelines),
            #[cfg(test)]
            compiler: self.compiler.clone(),
            ..Gpu::of(self.device.clone(), self.queue.clone(), self.adapter.clone(), self.failure.clone())
        }
    }

    /// A no-op device that only validates kernels, bindings and limits.
    pub(crate) fn checking(limits: wgpu::Limits, features: wgpu::Features) -> Arc<Gpu> {
        let descriptor = wgpu::DeviceDescriptor {
            required_limits: limits,
            required_features: features,
            ..wgpu::DeviceDescriptor::default()
        };
        let (device, queue) = wgpu::Device::noop(&descriptor);
        let adapter = Adapter { number: 0, name: "nothing".into(), backend: "noop".into(), software: true };
        let failure = watch(&device);
        Arc::new(Gpu::of(device, queue, adapter, failure))
    }

    /// The same device with other settings.
    pub(super) fn with(&self, change: impl FnOnce(&mut Gpu)) -> Arc<Gpu> {
        let mut gpu = self.again();
        change(&mut gpu);
        Arc::new(gpu)
    }

    /// The same device with a lower limit on the size of a binding.
    #[cfg(test)]
    pub(crate) fn binding(&self, bytes: u64) -> Arc<Gpu> {
        self.with(|gpu| gpu.limits.max_storage_buffer_binding_size = bytes)
    }

    /// The same device, with activations in 16 bits.
    #[cfg(test)]
    pub(crate) fn with_f16(&self) -> Arc<Gpu> {
        self.with(|gpu| gpu.f16 = true)
    }

    /// The same device with a driver that compiles another text for each kernel.
    #[cfg(test)]
    pub(super) fn compiling(&self, text_of: impl Fn(&Kernel) -> String + Send + Sync + 'static) -> Arc<Gpu> {
        self.with(|gpu| gpu.compiler = Some(Arc::new(text_of)))
    }

    /// Whether kernels may use subgroup operations.
    pub(super) fn has_subgroups(&self) -> bool {
        self.device.features().contains(wgpu::Features::SUBGROUP)
    }

    /// The fastest tiling for a product, if this GPU is worth tuning.
    pub(super) fn tiling(&self, product: &Product, dispatch: impl Fn(Tiling) -> Dispatch) -> Option<Tiling> {
        if crate::ending::is_near() {
            self.stop_allocating("the program is stopping".into());
        }
        self.fixed_tiling
            .or_else(|| self.tiles().tiling(self, product, |tiling| tiles::time(self, &dispatch(tiling))))
    }

    pub(super) fn tiles(&self) -> MutexGuard<'_, Tiles> {
        self.tiles.lock().unwrap_or_else(PoisonError::into_inner)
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

    pub(super) fn lost(&self, reason: &str) -> GpuError {
        GpuError::Lost { adapter: self.adapter.name.clone(), reason: reason.to_owned() }
    }

    pub(super) fn pipeline(&self, kernel: &Kernel) -> wgpu::ComputePipeline {
        #[cfg(test)]
        let kernel = &self
            .compiler
            .as_ref()
            .map_or(kernel.clone(), |text_of| Kernel::new(kernel.name, &[&text_of(kernel)]));
        #[cfg(test)]
        let kernel = &super::testing::emulated_if_needed(kernel, self);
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

/// Where a device's first error will be.
fn watch(device: &wgpu::Device) -> Arc<Mutex<Option<String>>> {
    let failure = Arc::new(Mutex::new(None));
    let (of_errors, of_loss) = (Arc::clone(&failure), Arc::clone(&failure));
    device.on_uncaptured_error(Arc::new(move |error| note(&of_errors, &error.to_string())));
    device.set_device_lost_callback(move |reason, message| {
        if reason != wgpu::DeviceLostReason::Destroyed {
            note(&of_loss, &message);
        }
    });
    failure
}

fn note(failure: &Mutex<Option<String>>, message: &str) {
    let mut failure = failure.lock().unwrap_or_else(PoisonError::into_inner);
    failure.get_or_insert_with(|| message.to_owned());
}
