//! Opens a GPU for training: finds the size of a pass that fits, and runs the self-test.

use super::*;
use crate::gpu::adapter;
use crate::gpu::cooperative::{self, Cooperative};
use crate::gpu::device::Budget;
use crate::gpu::tiles::Tile;

/// A pass of this many tokens times the model's width should fill the largest GPUs. This has not been measured.
const PASS_VALUES: usize = 8192 * 768;
/// With fewer tokens than this, reading the weights and adding up the gradients would slow a pass down.
const MIN_PASS_TOKENS: usize = 2048;

/// The samples per pass if memory is plentiful. The passes of a batch are as even as possible.
pub(super) fn samples_per_pass(shape: &Shape, batch: usize) -> usize {
    let Some(model) = shape.language() else { return batch };
    let most = (PASS_VALUES / model.family.width()).max(MIN_PASS_TOKENS) / model.window;
    batch.div_ceil(batch.div_ceil(most.max(1)))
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
    #[doc(hidden)]
    pub fn open(
        shape: TrainedShape,
        options: EngineOptions,
        on: &GpuOptions,
        base: Option<&MappedModel>,
        system_memory: Option<u64>,
    ) -> Result<GpuEngine, EngineError> {
        if !(on.share > 0.0 && on.share <= 1.0) {
            return Err(EngineError::Option("the GPU share must be above 0 and at most 1"));
        }
        // Zeroth-order methods subtract losses, which needs f32.
        let is_wanted = cooperative::is_allowed()
            && options.optimizer != Optimizer::None
            && shape.shape().language().is_some();
        let is_tried = is_wanted && Cooperative::of(&adapter::choose(&on.adapter, false)?.0).is_some();
        GpuEngine::with_fallback(is_tried, |with_units| {
            let open =
                |is_trial: bool| Gpu::open(on, with_units, is_trial.then_some(Budget { system_memory }));
            GpuEngine::fitting(open, &shape, options, base)
        })
    }

    /// Makes an engine with matrix units if asked to, and one without them if the GPU then fails.
    pub(super) fn with_fallback(
        with_units: bool,
        make: impl Fn(bool) -> Result<GpuEngine, EngineError>,
    ) -> Result<GpuEngine, EngineError> {
        match make(with_units) {
            Err(EngineError::Gpu(fault)) if with_units => {
                Ok(GpuEngine { cooperative_fault: Some(fault), ..make(false)? })
            }
            made => made,
        }
    }

    /// Free memory can only be found by trying. This halves the micro-batch until it fits, and uses activation
    /// checkpointing if one sample is too much. A device that ran out of memory may be unusable, so each attempt opens it
    /// again. `open` gives a device with a memory budget for such a trial, and one without for training, during which the budget may fall.
    pub(super) fn fitting(
        open: impl Fn(bool) -> Result<Arc<Gpu>, GpuError>,
        shape: &TrainedShape,
        options: EngineOptions,
        base: Option<&MappedModel>,
    ) -> Result<GpuEngine, EngineError> {
        let mut keep = if options.optimizer == Optimizer::None { Keep::Latest } else { Keep::Everything };
        shape.check()?;
        options.check(shape.shape())?;
        let mut sequences = samples_per_pass(shape.shape(), options.batch);
        loop {
            let gpu = open(true)?;
            match GpuEngine::allocated_for(&gpu, shape.clone(), options, sequences, keep, base) {
                Err(EngineError::Gpu(GpuError::TooSmall { .. })) if sequences > 1 => {
                    sequences = sequences.div_ceil(2);
                }
                Err(EngineError::Gpu(GpuError::TooSmall { .. })) if keep == Keep::Everything => {
                    keep = Keep::Blocks;
                }
                made => break made.map(|_| gpu.keep_tiles())?,
            }
        }
        let gpu = open(false)?;
        let monitor = Some(Box::new(self_test::run(&gpu, shape, options.optimizer)?));
        Ok(GpuEngine {
            monitor,
            ..GpuEngine::with_base(&gpu, shape.clone(), options, sequences, keep, base)?
        })
    }

    /// Says in words whether cooperative matrices are used, or why not.
    #[doc(hidden)]
    #[must_use]
    pub fn cooperative_matrices(&self) -> String {
        let products = self.step().filter(|dispatch| dispatch.name == Tile::Cooperative.name()).count();
        match (self.gpu.cooperative, &self.cooperative_fault) {
            (Some(Cooperative { unit, .. }), _) => format!("{unit} x {unit}, used for {products} products"),
            (None, Some(fault)) => format!("not used, after this error with them: {fault}"),
            (None, None) if cooperative::is_allowed() => "not available for this GPU or session".into(),
            (None, None) => "turned off".into(),
        }
    }
}
