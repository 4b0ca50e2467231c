//! Allocates all GPU buffers and dispatches that training needs.

use super::*;
use crate::gpu::passes::{Keep, PassBuilder};
use crate::gpu::places::{Model, obstacle};
use crate::gpu::samples::{Rows, Texts};
use crate::gpu::{mlp, muon};
use crate::optimizer::muon::blocks;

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
            GpuEngine::allocate(
                Arc::clone(gpu),
                trained,
                &model,
                arrangement,
                base,
                options,
                (sequences, keep),
            )
        })?;
        Ok(engine)
    }

    fn allocate(
        gpu: Arc<Gpu>,
        trained: TrainedShape,
        model: &Model,
        arrangement: Arrangement,
        base: Option<Base>,
        options: EngineOptions,
        (sequences, keep): (usize, Keep),
    ) -> GpuEngine {
        let (shape, buffers) = (*trained.shape(), model.buffers(&gpu, &arrangement));
        let array =
            |name, needed| if needed { gpu.spread(name, buffers.clone()) } else { gpu.array(name, 0) };
        let (trains, moments) = (keep != Keep::Latest, options.optimizer.has_moments());
        let (parameters, gradients) = (array("parameters", true), array("gradients", trains));
        let (first, second) = (array("first moments", moments), array("second moments", moments));
        let outcomes = Outcomes::new(&gpu, &parameters);
        let arrays = [&parameters, &gradients];
        let (samples, passes) = passes(&gpu, model, arrays, base.as_ref(), &outcomes, sequences, keep);
        let parts = (trains && sequences < options.batch).then(|| Parts::new(&gpu, &gradients, &passes.nats));
        let (summed, nats) =
            parts.as_ref().map_or((&gradients, &passes.nats), |parts| (&parts.gradients, &parts.nats));
        let mut update = outcomes.measure(&gpu, summed, nats.all(), sequences * shape.predictions());
        let arrays = [&parameters, &first, &second, summed];
        update.extend(optimizer(&gpu, &shape, options.optimizer, model, &arrangement, &outcomes, arrays));
        let exchange = Exchange::new(&gpu, if trains { arrangement.len } else { 0 });
        let perturbed = (!trains).then(|| Perturbed::new(&gpu, &arrangement, &parameters));
        GpuEngine {
            tensors: trained.tensors(),
            trained,
            gpu,
            options,
            cooperative_fault: None,
            arrangement,
            parameters,
            base,
            perturbed,
            first,
            second,
            gradients,
            samples,
            outcomes,
            passes,
            exchange,
            parts,
            sequences,
            update,
            steps: 0,
            ramp: 0,
            pending: 0,
            done: Vec::new(),
            under_way: VecDeque::new(),
            monitor: None,
            memory: GpuMemory::default(),
        }
    }
}

/// Allocates the sample buffers, and builds the passes over the parameters and gradients.
fn passes(
    gpu: &Gpu,
    model: &Model,
    [parameters, gradients]: [&Array; 2],
    base: Option<&Base>,
    outcomes: &Outcomes,
    sequences: usize,
    keep: Keep,
) -> (Samples, Passes) {
    let numbers = outcomes.numbers();
    match model {
        Model::Text(places, _) => {
            let texts = Texts::new(gpu, sequences, places.context);
            let inputs = &texts.inputs;
            let trained = parameters;
            let builder =
                PassBuilder { gpu, places, trained, gradients, base, inputs, numbers, sequences, keep };
            let passes = builder.passes();
            (Samples::Texts(texts), passes)
        }
        Model::Mlp(shape, layers) => {
            let rows = Rows::new(gpu, shape, sequences);
            let builder = mlp::PassBuilder { gpu, layers, parameters, gradients, rows: &rows, numbers, keep };
            let passes = builder.passes();
            (Samples::Rows(rows), passes)
        }
    }
}

/// The optimizer's dispatches, over parameters, first and second moments and gradients.
fn optimizer(
    gpu: &Gpu,
    shape: &Shape,
    optimizer: Optimizer,
    model: &Model,
    arrangement: &Arrangement,
    outcomes: &Outcomes,
    arrays: [&Array; 4],
) -> Vec<Dispatch> {
    let ([parameters, first, _, gradients], decayed) = (arrays, arrangement.decayed);
    let all = 0..arrangement.len;
    match optimizer {
        Optimizer::None => Vec::new(),
        Optimizer::AdamW(_) => outcomes.adamw(gpu, arrays, all, decayed),
        Optimizer::Sgd(_) => outcomes.sgd(gpu, [parameters, gradients], all, decayed),
        Optimizer::Muon { muon, .. } => {
            let (blocks, own) = (blocks(shape), [parameters, first, gradients]);
            let mut dispatches = muon::dispatches(gpu, &blocks, arrangement, outcomes, muon.momentum, own);
            dispatches.extend(outcomes.adamw(gpu, arrays, model.end_of_blocks()..all.end, decayed));
            dispatches
        }
    }
}
