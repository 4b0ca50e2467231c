//! The forward and backward dispatches of one transformer block.

use super::values::{BlockValues, UnrotatedValues};
use super::{PassBuilder, Values};
use crate::gpu::attention::Passed;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::heads::{Heads, Unrotated};
use crate::gpu::matmul::Product;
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
        let mut all = self.apply(&places.qkv, &before.normed, qkv);
        all.extend(rope);
        all.push(self.attention().forward(
            self.gpu,
            block.qkv.all(),
            self.inputs.firsts(),
            attended,
            logarithms,
        ));
        all.extend(self.branch(values, &places.projection, &block.attended, 2 * layer + 1));
        all.extend(self.apply(&places.expand, &between.normed, expanded));
        all
    }

    /// The last product of a branch, which is added to the residual stream to give `stage`, and that stage's norm.
    fn branch(&self, values: &Values, dense: &Dense, from: &Array, stage: usize) -> Vec<Dispatch> {
        let [before, into] = [stage - 1, stage].map(|stage| values.stages[stage].residual.all());
        let mut all = self.apply(dense, from, Epilogue::Residual { into, bias: self.bias(dense), before });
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
        let (running, wide, narrow) = (values.running.all(), values.wide.all(), values.narrow.all());
        let to_narrow = Epilogue::Replace { into: narrow, scale: 1.0 };
        let (expanded, active) = (block.expanded.all(), block.active.all());
        let activation_backward = match places.expand.form {
            Form::Biased(_) => Epilogue::GeluBackward { into: wide, expanded },
            Form::Transposed { .. } => Epilogue::SwiGluBackward { into: wide, expanded, active },
        };
        let passed = Passed {
            qkv: block.qkv.all(),
            firsts: self.inputs.firsts(),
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
        let mut all = self.apply_backward(&places.contract, running, activation_backward);
        all.extend(self.weights_backward(values, &places.contract, &block.active, running));
        all.extend(self.weights_backward(values, &places.expand, &between.normed, wide));
        all.extend(self.apply_backward(&places.expand, wide, to_narrow));
        all.push(self.norm_backward(values, 2 * layer + 1));
        all.extend(self.weights_backward(values, &places.projection, &block.attended, running));
        all.extend(self.apply_backward(&places.projection, running, to_narrow));
        all.extend(attention);
        all.extend(heads.into_iter().flatten());
        all.extend(self.weights_backward(values, &places.qkv, &before.normed, wide));
        all.extend(self.apply_backward(&places.qkv, wide, to_narrow));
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

    fn bias(&self, dense: &Dense) -> Option<View<'_>> {
        match dense.form {
            Form::Biased(bias) | Form::Transposed { bias: Some(bias), .. } => {
                Some(bias.of(self.parameters()))
            }
            Form::Transposed { bias: None, .. } => None,
        }
    }

    /// (R, outputs) of `from` (R, inputs).
    fn apply(&self, dense: &Dense, from: &Array, epilogue: Epilogue<'_>) -> Vec<Dispatch> {
        let product = Product::new(self.rows(), dense.outputs, dense.inputs);
        let product = match dense.form {
            Form::Biased(_) => product,
            Form::Transposed { pairs, .. } => product.b_transposed().paired(pairs),
        };
        self.multiply(product, from.all(), dense, epilogue)
    }

    /// From the gradient of the outputs, `from` (R, outputs), that of the inputs.
    fn apply_backward(&self, dense: &Dense, from: View<'_>, epilogue: Epilogue<'_>) -> Vec<Dispatch> {
        let product = Product::new(self.rows(), dense.inputs, dense.outputs);
        let product = match dense.form {
            Form::Biased(_) => product.b_transposed(),
            Form::Transposed { .. } => product,
        };
        self.multiply(product, from, dense, epilogue)
    }

    /// A product with a matrix of weights. A frozen one is first widened and merged with its adapters.
    fn multiply(
        &self,
        product: Product,
        from: View<'_>,
        dense: &Dense,
        epilogue: Epilogue<'_>,
    ) -> Vec<Dispatch> {
        let (mut all, weights) = match self.base {
            Some(base) => base.merge(self.gpu, dense, self.trained),
            None => (Vec::new(), dense.weights.of(self.trained)),
        };
        all.push(product.dispatch(self.gpu, from, weights, epilogue));
        all
    }

    /// The gradients of weights and bias, or of their adapters, from `inputs` and the gradient of the outputs.
    fn weights_backward(
        &self,
        values: &Values,
        dense: &Dense,
        inputs: &Array,
        from: View<'_>,
    ) -> Vec<Dispatch> {
        let Some(base) = self.base else { return vec![self.matrix_backward(dense, inputs, from)] };
        base.gradients(
            self.gpu,
            dense,
            [self.trained, self.gradients],
            [inputs.all(), from, values.low.all()],
        )
    }

    fn bias_gradient(&self, dense: &Dense) -> Option<View<'_>> {
        match dense.form {
            Form::Biased(bias) | Form::Transposed { bias: Some(bias), .. } => Some(bias.of(self.gradients)),
            Form::Transposed { bias: None, .. } => None,
        }
    }

    fn matrix_backward(&self, dense: &Dense, inputs: &Array, from: View<'_>) -> Dispatch {
        let (into, bias) = (dense.weights.of(self.gradients), self.bias_gradient(dense));
        let (i, o, inputs) = (dense.inputs, dense.outputs, inputs.all());
        let plain = Epilogue::Replace { into, scale: 1.0 };
        match dense.form {
            Form::Biased(_) => {
                let epilogue = bias.map_or(plain, |sums| Epilogue::WithSums { into, sums });
                Product::new(i, o, self.rows()).a_transposed().dispatch(self.gpu, inputs, from, epilogue)
            }
            Form::Transposed { .. } => {
                let epilogue = bias.map_or(plain, |sums| Epilogue::WithRowSums { into, sums });
                Product::new(o, i, self.rows()).a_transposed().dispatch(self.gpu, from, inputs, epilogue)
            }
        }
    }
}
