//! A multilayer perceptron on the GPU: its memory layout and its passes.

use super::arrangement::{Arrangement, Place};
use super::cross_entropy::CrossEntropy;
use super::epilogue::Epilogue;
use super::matmul::Product;
use super::passes::{Keep, Passes};
use super::samples::Rows;
use super::{Array, Dispatch, Gpu, View};
use crate::model::MlpShape;

/// A dense layer, padded with zeros to multiples of four. The padding's gradients are zero, so it stays zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layer {
    /// (outputs, inputs)
    weights: Place,
    bias: Place,
    inputs: usize,
    outputs: usize,
}

/// Arranges a multilayer perceptron.
pub(super) fn layers(shape: &MlpShape, arrangement: &mut Arrangement) -> Vec<Layer> {
    let layers = shape.table().1;
    let weights: Vec<Place> =
        layers.iter().map(|layer| arrangement.place_matrix(&layer.weight, layer.inputs)).collect();
    arrangement.end_of_matrices();
    let placed = layers.iter().zip(weights).map(|(layer, weights)| {
        let [inputs, outputs] = [layer.inputs, layer.outputs].map(|width| width.next_multiple_of(4));
        Layer { weights, bias: arrangement.place(&layer.bias, outputs), inputs, outputs }
    });
    placed.collect()
}

/// Builds the dispatches of the passes.
pub(super) struct PassBuilder<'a> {
    pub gpu: &'a Gpu,
    pub layers: &'a [Layer],
    pub parameters: &'a Array,
    pub gradients: &'a Array,
    pub rows: &'a Rows,
    /// The hyperparameters that [`Outcomes::begin`](super::update::Outcomes::begin) uploads.
    pub numbers: View<'a>,
    pub keep: Keep,
}

impl PassBuilder<'_> {
    /// Allocates what the passes need, and makes their dispatches.
    pub(super) fn passes(&self) -> Passes {
        let &PassBuilder { gpu, layers, rows, .. } = self;
        // What each layer reads, the logits last; a backward pass leaves their gradients.
        let hidden = layers[1..].iter().map(|layer| gpu.array("hidden", rows.count * layer.inputs));
        let values: Vec<Array> =
            [rows.features.clone()].into_iter().chain(hidden).chain([rows.logits.clone()]).collect();
        let nats = gpu.array("nats", rows.count);
        let forward = (0..layers.len()).map(|layer| self.forward(&values, layer)).collect();
        if self.keep == Keep::Latest {
            return Passes { prepare: Vec::new(), forward, score: Vec::new(), backward: Vec::new(), nats };
        }
        let slice = rows.classes.next_multiple_of(4);
        let cross_entropy =
            CrossEntropy { rows: rows.count, vocabulary: rows.classes, columns: slice, slice };
        let (logits, labels) = (rows.logits.all(), rows.labels.all());
        let mut backward = vec![cross_entropy.dispatch(gpu, logits, labels, nats.all(), self.numbers, true)];
        for layer in (0..layers.len()).rev() {
            backward.push(self.weights_backward(&values, layer));
            if layer > 0 {
                backward.push(self.backward(&values, layer));
            }
        }
        // Without a gradient, `Rows::score` computes the loss from the logits.
        Passes { prepare: Vec::new(), forward, score: Vec::new(), backward, nats }
    }

    /// A layer's forward pass.
    fn forward(&self, values: &[Array], layer: usize) -> Dispatch {
        let Layer { weights, bias, inputs, outputs } = self.layers[layer];
        let (into, bias) = (values[layer + 1].all(), bias.of(self.parameters));
        let epilogue = if layer + 1 == self.layers.len() {
            Epilogue::Bias { into, bias }
        } else {
            Epilogue::Relu { into, bias }
        };
        let product = Product::new(self.rows.count, outputs, inputs).b_transposed();
        product.dispatch(self.gpu, values[layer].all(), weights.of(self.parameters), epilogue)
    }

    /// From the gradient of a layer's output those of its weights and bias.
    fn weights_backward(&self, values: &[Array], layer: usize) -> Dispatch {
        let Layer { weights, bias, inputs, outputs } = self.layers[layer];
        let epilogue =
            Epilogue::WithRowSums { into: weights.of(self.gradients), sums: bias.of(self.gradients) };
        let product = Product::new(outputs, inputs, self.rows.count).a_transposed();
        product.dispatch(self.gpu, values[layer + 1].all(), values[layer].all(), epilogue)
    }

    /// Computes the gradient of the previous layer's output, in place of that output.
    fn backward(&self, values: &[Array], layer: usize) -> Dispatch {
        let Layer { weights, inputs, outputs, .. } = self.layers[layer];
        let epilogue = Epilogue::ReluBackward { active: values[layer].all() };
        let product = Product::new(self.rows.count, inputs, outputs);
        product.dispatch(self.gpu, values[layer + 1].all(), weights.of(self.parameters), epilogue)
    }
}
