//! Chooses the size of a pass from the memory that its buffers would take. Nothing is compiled for that.

use super::*;
use crate::gpu::array::footprint;

/// A pass of this many tokens times the model's width should fill the largest GPUs. This has not been measured.
const PASS_VALUES: usize = 8192 * 768;
/// With fewer tokens than this, reading the weights and adding up the gradients would slow a pass down.
const MIN_PASS_TOKENS: usize = 2048;
/// Buffers that come later: three for staging, four for the partial sums of tuned products, and one for the self-test.
const RESERVE: [u64; 8] = [16 << 20; 8];

/// The bytes of the system's memory that a GPU may use if it has none of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedBudget {
    preferred: u64,
    limit: u64,
}

impl SharedBudget {
    /// No restriction.
    pub const UNLIMITED: SharedBudget = SharedBudget { preferred: u64::MAX, limit: u64::MAX };

    /// Only the smallest pass may exceed `preferred`, and none may exceed `limit`.
    #[must_use]
    pub fn new(preferred: u64, limit: u64) -> SharedBudget {
        SharedBudget { preferred, limit }
    }

    /// Whether an engine keeps to the limit.
    #[must_use]
    pub fn allows(self, memory: GpuMemory) -> bool {
        !memory.is_shared || memory.bytes <= self.limit
    }
}

/// The bytes that an engine takes from its GPU's driver at most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GpuMemory {
    /// Whether they are the system's memory.
    pub is_shared: bool,
    /// With the chosen pass.
    pub bytes: u64,
    /// With the smallest pass.
    pub least: u64,
    /// With the pass that plentiful memory would allow.
    pub ample: u64,
}

/// One way to run a batch.
pub(super) struct Size {
    pub sequences: usize,
    pub keep: Keep,
    /// The bytes of each buffer.
    pub buffers: Vec<u64>,
    /// The number of jobs for the tuner.
    pub jobs: usize,
    pub memory: GpuMemory,
}

/// The samples per pass if memory is plentiful. The passes of a batch are as even as possible.
pub(super) fn samples_per_pass(shape: &Shape, batch: usize) -> usize {
    let Some(model) = shape.language() else { return batch };
    let most = (PASS_VALUES / model.family.width()).max(MIN_PASS_TOKENS) / model.window;
    batch.div_ceil(batch.div_ceil(most.max(1)))
}

/// The next pass that needs less memory: the micro-batch is halved, and activation checkpointing comes last.
pub(super) fn smaller(sequences: usize, keep: Keep) -> Option<(usize, Keep)> {
    match sequences {
        2.. => Some((sequences.div_ceil(2), keep)),
        _ => (keep == Keep::Everything).then_some((1, Keep::Blocks)),
    }
}

/// The sizes that keep to the driver's limits on buffers, the fastest first. There is at least one.
pub(super) fn sizes(
    gpu: &Gpu,
    shape: &TrainedShape,
    options: EngineOptions,
    base: Option<&MappedModel>,
) -> Result<Vec<Size>, EngineError> {
    shape.check()?;
    options.check(shape.shape())?;
    let keep = if options.optimizer == Optimizer::None { Keep::Latest } else { Keep::Everything };
    let mut next = Some((samples_per_pass(shape.shape(), options.batch), keep));
    let mut sizes = Vec::new();
    while let Some((sequences, keep)) = next {
        next = smaller(sequences, keep);
        let counting = gpu.rehearsing();
        match GpuEngine::allocated_for(&counting, shape.clone(), options, sequences, keep, base) {
            Err(EngineError::Gpu(GpuError::TooSmall { .. })) if next.is_some() => continue,
            counted => drop(counted?),
        }
        let buffers = [counting.buffer_sizes().as_slice(), &RESERVE].concat();
        let memory = GpuMemory { is_shared: gpu.is_shared, bytes: footprint(&buffers), least: 0, ample: 0 };
        let jobs = counting.rehearse(|rehearsal| rehearsal.jobs.len()).unwrap_or(0);
        sizes.push(Size { sequences, keep, buffers, jobs, memory });
    }
    Ok(sizes)
}

/// Keeps the sizes that the budget prefers, or else the smallest.
pub(super) fn preferred(mut sizes: Vec<Size>, budget: SharedBudget) -> Vec<Size> {
    let bytes = || sizes.iter().map(|size| size.memory.bytes);
    let (least, ample) = (bytes().min().unwrap_or(0), bytes().next().unwrap_or(0));
    sizes.retain_mut(|Size { memory, .. }| {
        (memory.least, memory.ample) = (least, ample);
        !memory.is_shared || memory.bytes <= budget.preferred.min(budget.limit).max(least)
    });
    sizes
}

impl Size {
    /// Checks it against the budget, and then allocates its buffers, since only the driver knows what is free.
    pub(super) fn try_on(&self, gpu: &Gpu, budget: SharedBudget) -> Result<(), GpuError> {
        let needed = self.memory.bytes.div_ceil(1_000_000);
        let reason = if !budget.allows(self.memory) {
            format!(
                "it needs {needed} MB of the system's memory, and this machine or `driftless set --memory` leaves it {} MB",
                budget.limit / 1_000_000
            )
        } else if gpu.can_allocate(&self.buffers) {
            return Ok(());
        } else {
            format!("it needs {needed} MB, and its driver reports that less is free")
        };
        Err(GpuError::TooSmall { adapter: gpu.adapter.name.clone(), reason })
    }
}

impl GpuEngine {
    /// The memory that [`GpuEngine::start`] would take on a GPU without memory of its own. No driver is used. `base_bytes`
    /// is the size of the frozen model's file, with LoRA.
    ///
    /// # Errors
    /// Fails if the model is invalid or unsupported.
    pub fn estimate_shared(
        shape: &TrainedShape,
        options: EngineOptions,
        f16: bool,
        base_bytes: Option<u64>,
        budget: SharedBudget,
    ) -> Result<GpuMemory, EngineError> {
        let most = (1 << 31) - 256;
        let limits = wgpu::Limits {
            max_buffer_size: most,
            max_storage_buffer_binding_size: most,
            ..wgpu::Limits::default()
        };
        let gpu =
            Gpu::checking(limits, wgpu::Features::empty()).with(|gpu| (gpu.f16, gpu.is_shared) = (f16, true));
        let mut sizes = sizes(&gpu, shape, options, None)?;
        // The frozen model was counted in f32.
        let saved = base_bytes.map_or(0, |file| (4 * shape.shape().base_count() as u64).saturating_sub(file));
        sizes.iter_mut().for_each(|size| size.memory.bytes = size.memory.bytes.saturating_sub(saved));
        Ok(preferred(sizes, budget)[0].memory)
    }

    /// The memory that this engine was given.
    #[must_use]
    pub fn memory(&self) -> GpuMemory {
        self.memory
    }
}
