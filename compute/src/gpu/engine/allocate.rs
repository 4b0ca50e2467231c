//! Allocates all GPU buffers and dispatches that training needs.

use super::*;

impl GpuEngine {
    /// Like [`GpuEngine::new`] on an open device, with micro-batches of `sequences` samples that keep the activations
    /// in `keep`.
    pub(super) fn in_parts(
        gpu: &Arc<Gpu>,
        shape: impl Into<TrainedShape>,
        options: EngineOptions,
        sequences: usize,
        keep: Keep,
    ) -> Result<GpuEngine, EngineError> {
        GpuEngine::with_base(gpu, shape.into(), options, sequences, keep, None)
    }

    /// As [`GpuEngine::in_parts`], with the frozen model of LoRA adapters.
    pub(super) fn with_base(
        gpu: &Arc<Gpu>,
        trained: TrainedShape,
        options: EngineOptions,
        sequences: usize,
        keep: Keep,
        base: Option<&MappedModel>,
    ) -> Result<GpuEngine, EngineError> {
        let mut engine = GpuEngine::allocated_for(gpu, trained, options, sequences, keep, base)?;
        base.into_iter().for_each(|base| engine.map_base(base));
        Ok(engine)
    }

    /// As [`GpuEngine::with_base`], without copying the frozen weights.
    pub(super) fn allocated_for(
        gpu: &Arc<Gpu>,
        trained: TrainedShape,
        options: EngineOptions,
        sequences: usize,
        keep: Keep,
        base: Option<&MappedModel>,
    ) -> Result<GpuEngine, EngineError> {
        let shape = *trained.shape();
        if let Some(reason) = obstacle(&shape) {
            let adapter = gpu.adapter.name.clone();
            return Err(GpuError::Unfit { adapter, reason: reason.into() }.into());
        }
        let mut arrangement = Arrangement::default();
        let model = Model::new(&trained, &mut arrangement);
        let model = model.ok_or(EngineError::NotOnGpu { model: shape.name() })?;
        let engine = gpu.allocating(|| {
            let base = match &model {
                Model::Text(places, Some(of_base)) => Some(Base::new(gpu, places, of_base, base)),
                _ => None,
            };
            let buffers = model.buffers(gpu, &arrangement);
            let array =
                |name, needed| if needed { gpu.spread(name, buffers.clone()) } else { gpu.array(name, 0) };
            let (trains, moments) = (keep != Keep::Latest, options.optimizer.has_moments());
            let (parameters, gradients) = (array("parameters", true), array("gradients", trains));
            let (first, second) = (array("first moments", moments), array("second moments", moments));
            let outcomes = Outcomes::new(gpu, &parameters);
            let state = State { model, arrangement, parameters, base, first, second, gradients, outcomes };
            GpuEngine {
                gpu: Arc::clone(gpu),
                tensors: trained.tensors(),
                trained,
                options,
                program: state.program(gpu, &shape, options, sequences, keep),
                exchange: Exchange::new(gpu, if trains { state.arrangement.len } else { 0 }),
                perturbed: (!trains).then(|| Perturbed::new(gpu, &state.arrangement, &state.parameters)),
                state,
                steps: 0,
                ramp: 0,
                started: Started::default(),
                loss_scale: LossScale::INITIAL,
                may_widen: true,
                has_widened: false,
                monitor: None,
                memory: GpuMemory::default(),
            }
        })?;
        Ok(engine)
    }
}
