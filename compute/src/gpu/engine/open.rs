//! Opens a GPU for training: finds the size of a pass that fits, tunes and compiles its kernels, and runs the self-test.

use super::sizing::{self, Size};
use super::*;
use crate::ending;
use crate::gpu::cooperative::Cooperative;
use crate::gpu::tiles::Tile;

/// What the start of a GPU engine is doing. It is displayed as a phrase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GpuStage {
    /// Finding the size of a pass.
    Sizing,
    /// Checking and timing the variants of one kernel: its number from 1, and the number of such kernels.
    Tuning(usize, usize),
    /// Compiling the kernels that need no tuning.
    Compiling,
    /// Comparing the GPU with the CPU.
    Testing,
    /// Copying the frozen model.
    Loading,
}

impl std::fmt::Display for GpuStage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            GpuStage::Sizing => write!(f, "checking its memory"),
            GpuStage::Tuning(at, all) => write!(f, "tuning kernels, {at} of {all}"),
            GpuStage::Compiling => write!(f, "compiling kernels"),
            GpuStage::Testing => write!(f, "running its self-test"),
            GpuStage::Loading => write!(f, "loading the base model"),
        }
    }
}

impl GpuEngine {
    /// Creates an engine whose parameters are all zero. The caller initializes them.
    ///
    /// # Errors
    /// Fails if there is no such GPU, it fails a self-test, the model is unsupported or does not fit its memory, the shape is invalid, or an
    /// option is out of range.
    pub fn new(
        shape: impl Into<TrainedShape>,
        options: EngineOptions,
        on: &GpuOptions,
    ) -> Result<GpuEngine, EngineError> {
        GpuEngine::open(shape.into(), options, on, None, None)
    }

    /// As [`GpuEngine::new`]. The frozen `base` of LoRA adapters is copied to the GPU in its own precision. A GPU without
    /// memory of its own may use two thirds of `system_memory`, in bytes.
    ///
    /// # Errors
    /// As [`GpuEngine::new`].
    pub fn open(
        shape: TrainedShape,
        options: EngineOptions,
        on: &GpuOptions,
        base: Option<&MappedModel>,
        system_memory: Option<u64>,
    ) -> Result<GpuEngine, EngineError> {
        let most = system_memory.map_or(u64::MAX, |bytes| bytes / 3 * 2);
        GpuEngine::start(&shape, options, on, base, SharedBudget::new(most, most), |_| ())
    }

    /// As [`GpuEngine::open`], within a budget. It may take minutes, and calls `report` as it proceeds.
    ///
    /// # Errors
    /// As [`GpuEngine::new`], and [`EngineError::Ending`] after [`give_up`](crate::give_up).
    pub fn start(
        shape: &TrainedShape,
        options: EngineOptions,
        on: &GpuOptions,
        base: Option<&MappedModel>,
        budget: SharedBudget,
        report: fn(GpuStage),
    ) -> Result<GpuEngine, EngineError> {
        if !(on.share > 0.0 && on.share <= 1.0) {
            return Err(EngineError::Option("the GPU share must be above 0 and at most 1"));
        }
        let on = on.clone().for_training(shape.shape(), options.optimizer);
        let made =
            GpuEngine::fitting(|is_trial| Gpu::open(&on, is_trial), shape, options, base, budget, report);
        // Cancelled work looks like a fault of the GPU.
        ending::check().and(made)
    }

    /// Makes an engine with the fastest size that fits. `open` gives a device that keeps to the driver's memory budget for a
    /// trial, and one that does not for training, during which that budget may fall. Only the latter compiles anything.
    pub(super) fn fitting(
        open: impl Fn(bool) -> Result<Arc<Gpu>, GpuError>,
        shape: &TrainedShape,
        options: EngineOptions,
        base: Option<&MappedModel>,
        budget: SharedBudget,
        report: fn(GpuStage),
    ) -> Result<GpuEngine, EngineError> {
        report(GpuStage::Sizing);
        let mut sizes = sizing::preferred(sizing::sizes(&*open(true)?, shape, options, base)?, budget);
        let Size { sequences, keep, jobs, memory, .. } = loop {
            let size = sizes.remove(0);
            // A device that ran out of memory may be unusable, so each trial has a new one.
            match size.try_on(&*open(true)?, budget) {
                Ok(()) => break size,
                Err(error) if sizes.is_empty() => return Err(error.into()),
                Err(_) => {}
            }
        };
        let gpu = open(false)?;
        gpu.tuner().into_iter().for_each(|mut tuner| tuner.report_to(report, jobs));
        let allocate =
            |gpu: &Arc<Gpu>| GpuEngine::allocated_for(gpu, shape.clone(), options, sequences, keep, base);
        gpu.precompile(|rehearsing| allocate(rehearsing).map(|_| report(GpuStage::Compiling)))?;
        let mut engine = allocate(&gpu)?;
        report(GpuStage::Testing);
        let monitor = Some(Box::new(self_test::run(&gpu, shape, options.optimizer)?));
        if let Some(base) = base {
            report(GpuStage::Loading);
            engine.map_base(base);
        }
        Ok(GpuEngine { monitor, memory, ..engine })
    }

    /// Whether its products read their operands in f16.
    #[must_use]
    pub fn is_f16(&self) -> bool {
        self.gpu.f16
    }

    /// Whether it has gone from f16 to f32, because values were not finite.
    #[must_use]
    pub fn has_widened(&self) -> bool {
        self.has_widened
    }

    /// Says in words whether cooperative matrices are used, or why not.
    #[must_use]
    pub fn cooperative_matrices(&self) -> String {
        let products = self.program.step().filter(|dispatch| dispatch.name == Tile::ON_UNITS).count();
        match self.gpu.cooperative {
            _ if self.has_widened => "not used, because values exceed the range of float16".into(),
            Some(Cooperative { unit, .. }) => format!("{unit} x {unit}, used for {products} products"),
            None => "turned off, or not available for this GPU or session".into(),
        }
    }
}
