//! An open wgpu device, with its settings and its failures.

use super::adapter::{self, Adapter};
use super::array::{BLOCK, Memory};
use super::cooperative::{self, Cooperative};
use super::pipelines::{Pipelines, Rehearsal};
use super::speed::Speed;
use super::submission::Counter;
use super::tuner::Tuner;
use super::{Array, GpuError, GpuOptions};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// An open device.
pub(crate) struct Gpu {
    pub adapter: Adapter,
    /// Whether its memory is the system's.
    pub(super) is_shared: bool,
    /// The limits that arrays and bindings are cut to. Tests lower them.
    pub(super) limits: wgpu::Limits,
    pub(super) speed: Speed,
    /// The seconds that a submission should take.
    pub(super) submission: f64,
    /// Whether products read their operands in f16.
    pub(super) f16: bool,
    /// The matrix units, which need such operands.
    pub(super) cooperative: Option<Cooperative>,
    /// The fraction of the GPU's time to use, and how to wait for the rest.
    pub(super) share: f32,
    pub(super) sleep: fn(Duration),
    /// The scratch space of products with a split depth.
    pub(super) partial_sums: Mutex<[Option<Array>; 2]>,
    pub(super) device: wgpu::Device,
    pub(super) queue: wgpu::Queue,
    pub(super) pipelines: Arc<Pipelines>,
    /// Without it, every kernel is the default variant.
    pub(super) tuner: Option<Arc<Mutex<Tuner>>>,
    /// Present if buffers and kernels are only noted.
    pub(super) rehearsal: Option<Mutex<Rehearsal>>,
    pub(super) memory: Mutex<Memory>,
    /// The values that were written since writing last waited for the GPU.
    pub(super) staged: AtomicUsize,
    /// The buffer in the host's pinned memory through which values were last read.
    pub(super) staging: Mutex<Option<wgpu::Buffer>>,
    pub(super) counter: OnceLock<Counter>,
    /// The first error. The driver reports it to a callback, and callers that wait for results find it here.
    failure: Arc<Mutex<Option<String>>>,
    #[cfg(test)]
    pub(super) compiler: Option<Arc<Compiler>>,
}

/// Gives the text that a faulty driver makes of a kernel.
#[cfg(test)]
pub(super) type Compiler = dyn Fn(&super::Kernel) -> String + Send + Sync;

impl Gpu {
    /// Opens a GPU with its full limits, and with subgroup operations if it has them. A device for a trial refuses
    /// more memory than its driver reports as available, and runs nothing.
    pub(crate) fn open(on: &GpuOptions, is_trial: bool) -> Result<Arc<Gpu>, GpuError> {
        let (found, adapter) = adapter::choose(&on.adapter, is_trial)?;
        let cooperative = Cooperative::of(&found).filter(|_| on.allows_matrix_units());
        let (required_features, experimental_features) = match cooperative {
            // SAFETY: the experimental feature is used only by this program's kernels, and only on their own workgroup memory.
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
        let (f16, submission) = (on.uses_f16(cooperative.is_some()), on.submission.as_secs_f64());
        let mut gpu = Gpu {
            f16,
            cooperative,
            share,
            submission,
            is_shared,
            ..Gpu::of(device, queue, adapter, failure)
        };
        if !is_trial {
            gpu.cooperative = cooperative.map(|reported| gpu.again().probe(reported)).transpose()?;
        }
        // Times on a software renderer mean nothing, and it has no time limit.
        if !is_trial && !gpu.adapter.software {
            let tuner = Tuner::of(&gpu, on.tiles.as_deref())?;
            (gpu.speed, gpu.tuner) = (tuner.speed(), Some(Arc::new(tuner.into())));
        }
        Ok(Arc::new(gpu))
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
            speed: Speed::ASSUMED,
            submission: GpuOptions::SUBMISSION.as_secs_f64(),
            f16: false,
            cooperative: None,
            share: 1.0,
            sleep: std::thread::sleep,
            partial_sums: Mutex::default(),
            device,
            queue,
            pipelines: Arc::default(),
            tuner: None,
            rehearsal: None,
            memory: Mutex::default(),
            staged: AtomicUsize::new(0),
            staging: Mutex::default(),
            counter: OnceLock::new(),
            failure,
            #[cfg(test)]
            compiler: None,
        }
    }

    /// The same device, without this one's arrays, tuner and share of the time.
    pub(super) fn again(&self) -> Gpu {
        Gpu {
            is_shared: self.is_shared,
            limits: self.limits.clone(),
            speed: self.speed,
            submission: self.submission,
            f16: self.f16,
            cooperative: self.cooperative,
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

    /// The same device, with operands in f16.
    #[cfg(test)]
    pub(crate) fn with_f16(&self) -> Arc<Gpu> {
        self.with(|gpu| gpu.f16 = true)
    }

    /// The same device with a driver that compiles another text for each kernel.
    #[cfg(test)]
    pub(super) fn compiling(
        &self,
        text_of: impl Fn(&super::Kernel) -> String + Send + Sync + 'static,
    ) -> Arc<Gpu> {
        self.with(|gpu| gpu.compiler = Some(Arc::new(text_of)))
    }

    /// Whether kernels may use subgroup operations.
    pub(super) fn has_subgroups(&self) -> bool {
        self.device.features().contains(wgpu::Features::SUBGROUP)
    }

    /// Waits until everything submitted is done.
    pub(crate) fn wait(&self) -> Result<(), GpuError> {
        self.wait_for(None)
    }

    /// Waits until a submission and all before it are done.
    pub(crate) fn wait_for(&self, submission: Option<wgpu::SubmissionIndex>) -> Result<(), GpuError> {
        let poll = wgpu::PollType::Wait { submission_index: submission, timeout: None };
        // wgpu panics if the driver reports that the GPU is lost. It holds no lock at that point.
        match catch_unwind(AssertUnwindSafe(|| self.device.poll(poll))) {
            Ok(polled) => polled.map_err(|error| self.lost(&error.to_string()))?,
            Err(_) => return Err(self.lost("the driver reported that the GPU was lost")),
        };
        self.check()
    }

    /// Whether anything went wrong since the device was opened.
    pub(crate) fn check(&self) -> Result<(), GpuError> {
        match &*self.failure.lock().unwrap_or_else(PoisonError::into_inner) {
            None => self.fault().map_or(Ok(()), |fault| Err(self.failed(&fault.to_string()))),
            Some(reason) => Err(self.lost(reason)),
        }
    }

    pub(super) fn lost(&self, reason: &str) -> GpuError {
        GpuError::Lost { adapter: self.adapter.name.clone(), reason: reason.to_owned() }
    }

    pub(super) fn failed(&self, reason: &str) -> GpuError {
        GpuError::Failed { adapter: self.adapter.name.clone(), reason: reason.to_owned() }
    }

    /// Runs `make`, and also returns the first thing that wgpu or the driver refused on this thread.
    pub(super) fn validating<T>(&self, make: impl FnOnce() -> T) -> (T, Option<String>) {
        let outer = self.device.push_error_scope(wgpu::ErrorFilter::Validation);
        let inner = self.device.push_error_scope(wgpu::ErrorFilter::Internal);
        let made = make();
        let [internal, invalid] = [inner, outer].map(|scope| pollster::block_on(scope.pop()));
        (made, internal.or(invalid).map(|error| error.to_string()))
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
