//! The forward and backward passes of a multilayer perceptron with ReLU.

use super::ensemble::{Heads, keep_blocks};
use super::matmul::{Matrix, Write, multiply};
use super::reduce::{add_bias, add_column_sums};
use super::transpose::transpose;
use super::{Buffer, Gradients, Score, Values, cross_entropy, squared_error};
use crate::model::{Dense, MlpShape};

/// A multilayer perceptron with the buffers of one thread.
pub(crate) struct Mlp {
    layers: Vec<Dense>,
    /// (R, out) of each layer after its ReLU, the logits last; a backward pass leaves their gradients.
    outputs: Vec<Buffer>,
    /// The members of an ensemble, or 1.
    members: usize,
    /// (R, widest): the gradient between two layers.
    running: Buffer,
    transposed: Transposed,
}

/// Space for a transposed copy of a layer's weight. With few rows, the matrix library would transpose it once per row.
pub(crate) struct Transposed(Buffer);

impl Transposed {
    /// Space for the largest of `layers`.
    pub(crate) fn new(layers: &[Dense]) -> Transposed {
        Transposed(Buffer::zeros(layers.iter().map(|layer| layer.weight.len()).max().unwrap_or(0)))
    }
}

impl Mlp {
    /// Buffers for `rows` rows.
    pub(crate) fn new(shape: &MlpShape, members: usize, rows: usize) -> Mlp {
        let layers = shape.table().1;
        let outputs = layers.iter().map(|layer| Buffer::zeros(rows * layer.outputs)).collect();
        Mlp {
            outputs,
            members,
            running: Buffer::zeros(rows * shape.hidden),
            transposed: Transposed::new(&layers),
            layers,
        }
    }

    fn forward(&mut self, values: Values<'_>, features: &[f32], rows: usize) {
        for (index, layer) in self.layers.iter().enumerate() {
            let (before, after) = self.outputs.split_at_mut(index);
            let input = before.last().map_or(features, |input| input);
            let out = &mut after[0][..rows * layer.outputs];
            layer.forward(values, input, rows, out, &mut self.transposed);
            if index + 1 < self.layers.len() {
                relu(out);
            }
        }
    }

    /// The number of outputs per row.
    fn given(&self) -> usize {
        self.layers.last().map_or(0, |layer| layer.outputs)
    }

    /// The model's outputs (R, classes) for these rows.
    pub(crate) fn predict(&mut self, values: Values<'_>, features: &[f32], rows: usize) -> &[f32] {
        self.forward(values, features, rows);
        let given = rows * self.given();
        self.outputs.last().map_or(&[], |outputs| &outputs[..given])
    }

    /// The loss and accuracy on these rows.
    pub(crate) fn score(&mut self, values: Values<'_>, features: &[f32], labels: &[u32]) -> Score {
        let classes = self.given();
        let given = self.predict(values, features, labels.len());
        match classes {
            1 => Score { nats: squared_error::loss_only(given, labels), ..Score::default() },
            _ => Score::of_logits(given, classes, labels),
        }
    }

    /// The gradients of the summed loss times `scale`; returns the sum.
    pub(crate) fn gradient(
        &mut self,
        values: Values<'_>,
        features: &[f32],
        labels: &[u32],
        scale: f32,
        gradients: &mut Gradients<'_, '_>,
    ) -> f64 {
        let rows = labels.len();
        self.forward(values, features, rows);
        let mut nats = 0.0;
        for (index, layer) in self.layers.iter().enumerate().rev() {
            let (before, after) = self.outputs.split_at_mut(index);
            let out = &mut after[0][..rows * layer.outputs];
            if index + 1 == self.layers.len() {
                if let Some(input) = before.last_mut().filter(|_| self.members > 1) {
                    let (input, heads) = (
                        &mut input[..rows * layer.inputs],
                        Heads { layer, members: self.members, labels, scale },
                    );
                    nats = heads.gradient(values, input, out, &mut self.running, gradients);
                    relu_backward(input, &self.running);
                    continue;
                }
                nats = loss_and_gradient(out, labels, scale);
            }
            match before.last_mut() {
                None => layer.gradient(features, out, rows, gradients),
                Some(input) => {
                    let input = &mut input[..rows * layer.inputs];
                    layer.gradient_of_blocks(input, out, (rows, self.members), gradients);
                    layer.backward(values, out, rows, &mut self.running);
                    relu_backward(input, &self.running);
                }
            }
        }
        nats
    }
}

/// Returns the summed loss of the outputs (R, classes), and replaces them by its gradient times `scale`.
pub(super) fn loss_and_gradient(out: &mut [f32], labels: &[u32], scale: f32) -> f64 {
    match out.len() / labels.len().max(1) {
        1 => squared_error::loss_and_gradient(out, labels, scale),
        classes => cross_entropy::loss_and_gradient(out, classes, labels, scale),
    }
}

impl Dense {
    /// `out` (R, out) = `input` (R, in) times the transposed weight, plus the bias.
    pub(crate) fn forward(
        &self,
        values: Values<'_>,
        input: &[f32],
        rows: usize,
        out: &mut [f32],
        Transposed(transposed): &mut Transposed,
    ) {
        let input = Matrix::new(input, rows, self.inputs, self.inputs);
        let weight = &values.parameters[self.weight.clone()];
        transpose(weight, self.outputs, self.inputs, self.inputs, transposed, self.outputs);
        let transposed = Matrix::new(transposed, self.inputs, self.outputs, self.outputs);
        multiply(out, self.outputs, Write::Replace, 1.0, input, transposed);
        add_bias(out, &values.parameters[self.bias.clone()]);
    }

    /// The gradients of weight and bias, given that of the output.
    pub(crate) fn gradient(
        &self,
        input: &[f32],
        out: &[f32],
        rows: usize,
        gradients: &mut Gradients<'_, '_>,
    ) {
        self.gradient_of_blocks(input, out, (rows, 1), gradients);
    }

    /// The same for a layer that connects units only within each of so many `members`.
    fn gradient_of_blocks(
        &self,
        input: &[f32],
        out: &[f32],
        (rows, members): (usize, usize),
        gradients: &mut Gradients<'_, '_>,
    ) {
        let input = Matrix::new(input, rows, self.inputs, self.inputs);
        let transposed = Matrix::new(out, rows, self.outputs, self.outputs).transposed();
        let mut weight = gradients.of(&self.weight);
        multiply(&mut weight, self.inputs, Write::Replace, 1.0, transposed, input);
        if members > 1 {
            keep_blocks(&mut weight, self.inputs, members);
        }
        drop(weight);
        let [mut bias] = gradients.of_vectors([&self.bias]);
        add_column_sums(out, &mut bias);
    }

    /// `into` (R, in) = the gradient of the input, given that of the output.
    pub(crate) fn backward(&self, values: Values<'_>, out: &[f32], rows: usize, into: &mut [f32]) {
        let out = Matrix::new(out, rows, self.outputs, self.outputs);
        let weight = &values.parameters[self.weight.clone()];
        let weight = Matrix::new(weight, self.outputs, self.inputs, self.inputs);
        multiply(into, self.inputs, Write::Replace, 1.0, out, weight);
    }
}

vectorised! {
    /// ReLU, which preserves NaN.
    pub(crate) fn relu(x: &mut [f32]) {
        let _ = FMA;
        for value in x {
            *value = if *value < 0.0 { 0.0 } else { *value };
        }
    }
}

vectorised! {
    /// Replaces a ReLU's output `x` by the gradient of its input, given that of `x`.
    pub(crate) fn relu_backward(x: &mut [f32], gradient: &[f32]) {
        let _ = FMA;
        for (value, gradient) in x.iter_mut().zip(gradient) {
            *value = if *value > 0.0 { *gradient } else { 0.0 };
        }
    }
}
