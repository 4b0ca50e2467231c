//! The products of one matrix of weights, forward and backward. With LoRA's scale s, a frozen matrix W and its adapters give
//!
//! ```text
//! low = s x A^T;    y = x W^T + low B^T
//! d_low = s dy B;   dx = dy W + d_low A;   dA = d_low^T x;   dB = dy^T low
//! ```

use super::{PassBuilder, Values};
use crate::gpu::adapters::AdapterPlace;
use crate::gpu::arrangement::Place;
use crate::gpu::epilogue::Epilogue;
use crate::gpu::matmul::{Product, Thin};
use crate::gpu::places::{Dense, Form};
use crate::gpu::{Dispatch, View};

/// The operands of a matrix's adapters.
struct Adapted<'a> {
    place: AdapterPlace,
    scale: f32,
    a: View<'a>,
    b: View<'a>,
    low: View<'a>,
}

impl PassBuilder<'_> {
    /// A matrix or a slice of a token table, as products read it.
    pub(super) fn matrix<'a>(&'a self, values: &'a Values, place: Place) -> View<'a> {
        self.base.map_or_else(|| place.of(&values.weights), |base| base.matrix(place))
    }

    pub(super) fn bias(&self, dense: &Dense) -> Option<View<'_>> {
        dense.bias().map(|bias| bias.of(self.parameters()))
    }

    fn adapted<'a>(&self, values: &'a Values, dense: &Dense) -> Option<Adapted<'a>> {
        let (place, own) = (dense.adapters?, values.adapters.get(&dense.weights.offset)?);
        let b = own.spread.as_ref().map_or_else(|| place.b.of(&values.weights), |spread| spread.all());
        Some(Adapted {
            place,
            scale: self.base?.scale,
            a: place.a.of(&values.weights),
            b,
            low: own.low.all(),
        })
    }

    /// (R, outputs) of `from` (R, inputs).
    pub(super) fn apply(
        &self,
        values: &Values,
        dense: &Dense,
        from: View<'_>,
        epilogue: Epilogue<'_>,
    ) -> Vec<Dispatch> {
        let product = Product::new(self.rows(), dense.outputs, dense.inputs);
        let product = match dense.form {
            Form::Biased(_) => product,
            Form::Transposed { pairs, .. } => product.b_transposed().paired(pairs),
        };
        let weights = self.matrix(values, dense.weights);
        let Some(Adapted { place, scale, a, b, low }) = self.adapted(values, dense) else {
            return vec![product.dispatch(self.gpu, from, weights, epilogue)];
        };
        let depth = place.blocks.width();
        let (down, thin) = (
            Product::new(self.rows(), depth, dense.inputs),
            Thin { operands: [low, b], depth, b_transposed: true },
        );
        vec![
            down.b_transposed().dispatch(self.gpu, from, a, Epilogue::Replace { into: low, scale }),
            product.dispatch_plus(self.gpu, [from, weights], Some(thin), epilogue),
        ]
    }

    /// From the gradient of the outputs, `from` (R, outputs), that of the `inputs` for the epilogue, and then those of the weights
    /// and the bias or of their adapters. The epilogue may recompute the inputs.
    pub(super) fn apply_backward(
        &self,
        values: &Values,
        dense: &Dense,
        [inputs, from]: [View<'_>; 2],
        epilogue: Epilogue<'_>,
    ) -> Vec<Dispatch> {
        let (gpu, rows, weights) = (self.gpu, self.rows(), self.matrix(values, dense.weights));
        let product = Product::new(rows, dense.inputs, dense.outputs);
        let product = match dense.form {
            Form::Biased(_) => product.b_transposed(),
            Form::Transposed { .. } => product,
        };
        let Some(Adapted { place, scale, a, b, low }) = self.adapted(values, dense) else {
            return vec![
                product.dispatch(gpu, from, weights, epilogue),
                self.weights_backward(dense, inputs, from),
            ];
        };
        let (depth, low_gradient) = (place.blocks.width(), values.low_gradient.part(0, low.len));
        let thin = Thin { operands: [low_gradient, a], depth, b_transposed: false };
        let of_a = Epilogue::Replace { into: place.a.of(self.gradients), scale: 1.0 };
        let of_b = Epilogue::Diagonal { into: place.b.of(self.gradients), blocks: place.blocks };
        vec![
            Product::new(rows, depth, dense.outputs).dispatch(
                gpu,
                from,
                b,
                Epilogue::Replace { into: low_gradient, scale },
            ),
            Product::new(dense.outputs, depth, rows).a_transposed().dispatch(gpu, from, low, of_b),
            product.dispatch_plus(gpu, [from, weights], Some(thin), epilogue),
            Product::new(depth, dense.inputs, rows).a_transposed().dispatch(gpu, low_gradient, inputs, of_a),
        ]
    }

    fn weights_backward(&self, dense: &Dense, inputs: View<'_>, from: View<'_>) -> Dispatch {
        let (into, bias) =
            (dense.weights.of(self.gradients), dense.bias().map(|bias| bias.of(self.gradients)));
        let (i, o, plain) = (dense.inputs, dense.outputs, Epilogue::Replace { into, scale: 1.0 });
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
