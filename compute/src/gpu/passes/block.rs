//! The forward and backward dispatches of one transformer block.

use super::values::{BlockValues, UnrotatedValues};
use super::{PassBuilder, Values};
use crate::gpu::attention::Passed;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::heads::{Heads, Unrotated};
use crate::gpu::places::{BlockPlaces, Dense, Form};
use crate::gpu::{Array, Dispatch, View};

impl PassBuilder<'_> {
    /// From stage 2l to stage 2l + 2.
    pub(super) fn block_forward(&self, values: &Values, layer: usize) -> Vec<Dispatch> {
        let (contract, active) = (&self.places.blocks[layer].contract, &values.blocks[layer].active);
        let mut all = self.until_activation(values, layer);
        all.extend(self.branch(values, contract, active, 2 * layer + 2));
        all
    }

    /// From stage 2l to the activation of the feed-forward part.
    fn until_activation(&self, values: &Values, layer: usize) -> Vec<Dispatch> {
        let (places, block) = (&self.places.blocks[layer], &values.blocks[layer]);
        let [before, between] = [0, 1].map(|stage| &values.stages[2 * layer + stage]);
        let (unrotated, angles) = (self.unrotated(places, block), self.angles_of(values, places));
        let into = unrotated.map_or(block.qkv.all(), |unrotated| unrotated.values);
        let qkv = match (self.bias(&places.qkv), angles) {
            (Some(bias), _) => Epilogue::Bias { into, bias },
            (None, Some(angles)) if unrotated.is_none() => {
                Epilogue::Rotary { into, angles, heads: self.attention() }
            }
            (None, _) => Epilogue::Replace { into, scale: 1.0 },
        };
        let rope = unrotated.zip(angles);
        let rope = rope
            .map(|(unrotated, angles)| self.heads().forward(self.gpu, unrotated, angles, block.qkv.all()));
        let (expanded, active) = (block.expanded.all(), block.active.all());
        let expanded = match self.bias(&places.expand) {
            Some(bias) => Epilogue::Gelu { expanded, bias, active },
            None => Epilogue::SwiGlu { expanded, active },
        };
        let (attended, logarithms) = (block.attended.all(), block.logarithms.all());
        let mut all = self.apply(values, &places.qkv, before.normed.all(), qkv);
        all.extend(rope);
        all.push(self.attention().forward(
            self.gpu,
            block.qkv.all(),
            self.inputs.firsts(),
            attended,
            logarithms,
        ));
        all.extend(self.branch(values, &places.projection, &block.attended, 2 * layer + 1));
        all.extend(self.apply(values, &places.expand, between.normed.all(), expanded));
        all
    }

    /// The last product of a branch, which is added to the residual stream to give `stage`, and that stage's norm.
    fn branch(&self, values: &Values, dense: &Dense, from: &Array, stage: usize) -> Vec<Dispatch> {
        let [before, into] = [stage - 1, stage].map(|stage| values.stages[stage].residual.all());
        let mut all = self.apply(
            values,
            dense,
            from.all(),
            Epilogue::Residual { into, bias: self.bias(dense), before },
        );
        all.push(self.norm_forward(values, stage));
        all
    }

    /// Recomputes the activations that [`PassBuilder::block_backward`] needs, from the block's residual stream.
    pub(super) fn block_again(&self, values: &Values, layer: usize) -> Vec<Dispatch> {
        let mut again = vec![self.norm_forward(values, 2 * layer)];
        again.extend(self.until_activation(values, layer));
        again
    }

    /// From the gradient of stage 2l + 2 in `running` to that of stage 2l.
    pub(super) fn block_backward(&self, values: &Values, layer: usize) -> Vec<Dispatch> {
        let (places, block) = (&self.places.blocks[layer], &values.blocks[layer]);
        let [before, between] = [0, 1].map(|stage| &values.stages[2 * layer + stage]);
        let (running, wide, narrow) = (values.running_operand.all(), values.wide.all(), values.narrow.all());
        let to_narrow = Epilogue::Replace { into: narrow, scale: 1.0 };
        let (expanded, active) = (block.expanded.all(), block.active.all());
        let activation_backward = match places.expand.form {
            Form::Biased(_) => Epilogue::GeluBackward { into: wide, expanded },
            Form::Transposed { .. } => Epilogue::SwiGluBackward { into: wide, expanded, active },
        };
        let passed = Passed {
            qkv: block.qkv.all(),
            firsts: self.inputs.firsts(),
            ends: self.inputs.ends(),
            outputs: block.attended.all(),
            logarithms: block.logarithms.all(),
            output_gradients: narrow,
        };
        let (angles, means) = (self.angles_of(values, places), values.means.all());
        let attention = self.attention().backward(self.gpu, passed, angles, means, wide);
        let of_gains =
            places.head_gains.filter(|_| self.base.is_none()).map(|gains| gains.of(self.gradients));
        let unrotated = self.unrotated(places, block);
        let heads = unrotated.map(|unrotated| self.heads().backward(self.gpu, unrotated, wide, of_gains));
        let mut all = self.apply_backward(values, &places.contract, [active, running], activation_backward);
        all.extend(self.apply_backward(values, &places.expand, [between.normed.all(), wide], to_narrow));
        all.push(self.norm_backward(values, 2 * layer + 1));
        all.extend(self.apply_backward(
            values,
            &places.projection,
            [block.attended.all(), running],
            to_narrow,
        ));
        all.extend(attention);
        all.extend(heads.into_iter().flatten());
        all.extend(self.apply_backward(values, &places.qkv, [before.normed.all(), wide], to_narrow));
        all.push(self.norm_backward(values, 2 * layer));
        all
    }

    fn heads(&self) -> Heads {
        Heads { attention: self.attention(), epsilon: self.places.epsilon }
    }

    /// The inputs of the separate RoPE kernel, if the block has one.
    fn unrotated<'a>(&'a self, places: &BlockPlaces, block: &'a BlockValues) -> Option<Unrotated<'a>> {
        let UnrotatedValues { values, inverses } = block.unrotated.as_ref()?;
        let gains = places.head_gains.map(|gains| gains.of(self.parameters()));
        Some(Unrotated { values: values.all(), inverses: inverses.all(), gains })
    }

    /// The RoPE angles of a block.
    fn angles_of<'a>(&self, values: &'a Values, places: &BlockPlaces) -> Option<View<'a>> {
        let angles = if places.uses_rope { &values.angles } else { &values.still };
        angles.as_ref().map(Array::all)
    }
}
