//! Compiles kernels. A rehearsal finds out which ones are needed, so that they can be compiled side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{Gpu, Kernel};

/// The most kernels that are compiled at once. A driver's compiler takes about 100 MB for each.
const MAX_COMPILERS: usize = 8;

/// Compiled kernels by their text.
#[derive(Default)]
pub(super) struct Pipelines(Mutex<BTreeMap<String, Result<wgpu::ComputePipeline, String>>>);

impl Pipelines {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Result<wgpu::ComputePipeline, String>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What has been asked of a device that only makes placeholders.
#[derive(Default)]
pub(super) struct Rehearsal {
    pub kernels: BTreeSet<Kernel>,
    /// The names of the jobs that have several variants.
    pub jobs: BTreeSet<String>,
}

impl Gpu {
    /// The same device for a rehearsal.
    pub(super) fn rehearsing(&self) -> Arc<Gpu> {
        self.with(|gpu| (gpu.rehearsal, gpu.tuner) = (Some(Mutex::default()), self.tuner.clone()))
    }

    /// Reads or changes the rehearsal, if this is one.
    pub(super) fn rehearse<T>(&self, with: impl FnOnce(&mut Rehearsal) -> T) -> Option<T> {
        Some(with(&mut self.rehearsal.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    /// Compiles the kernels that `make` would need, on several threads. One that is refused is left for its first use to report.
    pub(super) fn precompile<T, E>(&self, make: impl FnOnce(&Arc<Gpu>) -> Result<T, E>) -> Result<(), E> {
        let rehearsing = self.rehearsing();
        make(&rehearsing)?;
        let compile = || {
            while let Some(kernel) = rehearsing.rehearse(|rehearsal| rehearsal.kernels.pop_first()).flatten()
            {
                if crate::ending::is_near() {
                    return;
                }
                drop(self.pipeline(&kernel));
            }
        };
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_COMPILERS);
        std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(compile))));
        Ok(())
    }

    /// Compiles a kernel if it is new. The error is wgpu's or the driver's.
    pub(super) fn pipeline(&self, kernel: &Kernel) -> Result<wgpu::ComputePipeline, String> {
        #[cfg(test)]
        let kernel = &super::testing::as_compiled(kernel, self);
        if let Some(known) = self.pipelines.lock().get(&kernel.source) {
            return known.clone();
        }
        let (pipeline, refusal) = self.validating(|| {
            self.device.create_compute_pipeline(&wgpu::ComputePipelineDescriptor {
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
            })
        });
        let compiled = refusal.map_or(Ok(pipeline), Err);
        self.pipelines.lock().insert(kernel.source.clone(), compiled.clone());
        compiled
    }

    fn module(&self, kernel: &Kernel) -> wgpu::ShaderModule {
        let source = wgpu::ShaderSource::Wgsl(kernel.unrolled().into());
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
