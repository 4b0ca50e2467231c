//! The dispatches of a training step with their scratch space: the part of an engine that depends on the number type.

use super::*;
use crate::gpu::passes::PassBuilder;
use crate::gpu::samples::{Rows, Texts};
use crate::gpu::{mlp, muon};
use crate::optimizer::muon::blocks;

/// The part of an engine that stays when its [`Program`] is replaced.
pub(super) struct State {
    pub model: Model,
    pub arrangement: Arrangement,
    pub parameters: Array,
    /// The frozen base model, if the parameters are LoRA adapters.
    pub base: Option<Base>,
    pub first: Array,
    pub second: Array,
    pub gradients: Array,
    pub outcomes: Outcomes,
}

pub(super) struct Program {
    pub samples: Samples,
    pub passes: Passes,
    /// Present if a batch is split into micro-batches.
    pub parts: Option<Parts>,
    /// The number of samples in one pass.
    pub sequences: usize,
    pub keep: Keep,
    /// Norm, outcome and optimizer: what a step does after its backward pass.
    pub update: Vec<Dispatch>,
}

impl State {
    /// Makes the program for micro-batches of `sequences` samples that keep the activations in `keep`.
    pub(super) fn program(
        &self,
        gpu: &Gpu,
        shape: &Shape,
        options: EngineOptions,
        sequences: usize,
        keep: Keep,
    ) -> Program {
        let (samples, passes) = self.passes(gpu, sequences, keep);
        let is_split = keep != Keep::Latest && sequences < options.batch;
        let parts = is_split.then(|| Parts::new(gpu, &self.gradients, &passes.nats));
        let (summed, nats) =
            parts.as_ref().map_or((&self.gradients, &passes.nats), |parts| (&parts.gradients, &parts.nats));
        let mut update = self.outcomes.measure(gpu, summed, nats.all(), sequences * shape.predictions());
        update.extend(self.optimizer(gpu, shape, options.optimizer, summed));
        Program { samples, passes, parts, sequences, keep, update }
    }

    /// Allocates the sample buffers, and builds the passes over the parameters and gradients.
    fn passes(&self, gpu: &Gpu, sequences: usize, keep: Keep) -> (Samples, Passes) {
        let (State { parameters, gradients, .. }, numbers) = (self, self.outcomes.numbers());
        match &self.model {
            Model::Text(places, _) => {
                let texts = Texts::new(gpu, sequences, places.context);
                let (inputs, trained, base) = (&texts.inputs, parameters, self.base.as_ref());
                let builder =
                    PassBuilder { gpu, places, trained, gradients, base, inputs, numbers, sequences, keep };
                let passes = builder.passes();
                (Samples::Texts(texts), passes)
            }
            Model::Mlp(shape, layers) => {
                let rows = Rows::new(gpu, shape, sequences);
                let builder =
                    mlp::PassBuilder { gpu, layers, parameters, gradients, rows: &rows, numbers, keep };
                let passes = builder.passes();
                (Samples::Rows(rows), passes)
            }
        }
    }

    fn optimizer(&self, gpu: &Gpu, shape: &Shape, optimizer: Optimizer, gradients: &Array) -> Vec<Dispatch> {
        let State { model, arrangement, parameters, first, second, outcomes, .. } = self;
        let (arrays, all, decayed) =
            ([parameters, first, second, gradients], 0..arrangement.len, arrangement.decayed);
        match optimizer {
            Optimizer::None => Vec::new(),
            Optimizer::AdamW(_) => outcomes.adamw(gpu, arrays, all, decayed),
            Optimizer::Sgd(_) => outcomes.sgd(gpu, [parameters, gradients], all, decayed),
            Optimizer::Muon { muon, .. } => {
                let (blocks, own) = (blocks(shape), [parameters, first, gradients]);
                let mut dispatches =
                    muon::dispatches(gpu, &blocks, arrangement, outcomes, muon.momentum, own);
                dispatches.extend(outcomes.adamw(gpu, arrays, model.end_of_blocks()..all.end, decayed));
                dispatches
            }
        }
    }
}

impl Program {
    /// The forward pass and then the `rest`, without the blocks of the head that the samples which were sent last do not need.
    pub(super) fn pass<'a>(&'a self, rest: &'a [Dispatch]) -> impl Iterator<Item = &'a Dispatch> + Clone {
        let learned = if let Samples::Texts(texts) = &self.samples { texts.inputs.learned } else { 0 };
        self.passes.forward.iter().chain(rest).filter(move |dispatch| dispatch.least_rows <= learned)
    }

    /// The dispatches of a training step whose samples fit into one pass.
    pub(super) fn step(&self) -> impl Iterator<Item = &Dispatch> {
        self.passes.prepare.iter().chain(self.pass(&self.passes.backward)).chain(&self.update)
    }

    /// Frees the activations, which only the dispatches hold.
    pub(super) fn release(&mut self) {
        let Passes { prepare, forward, score, backward, .. } = &mut self.passes;
        [prepare, forward, score, backward, &mut self.update].into_iter().for_each(Vec::clear);
        self.parts = None;
    }
}
