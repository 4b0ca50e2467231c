//! A small CNN for square images: two convolutions, each with ReLU and 2 x 2 max pooling, then a dense layer.

use super::convolution::{Scratch, Stage};
use super::mlp::Transposed;
use super::{Buffer, Gradients, Score, Values, cross_entropy};
use crate::model::{CnnShape, Dense};

/// A convolutional network with the buffers of one thread.
pub(crate) struct Cnn {
    stages: [Stage; 2],
    dense: Dense,
    /// (R, classes), then its gradient.
    logits: Buffer,
    scratch: Scratch,
    transposed: Transposed,
}

impl Cnn {
    /// Buffers for `rows` images.
    pub(crate) fn new(shape: &CnnShape, rows: usize) -> Cnn {
        let layout = shape.table().1;
        Cnn {
            logits: Buffer::zeros(rows * shape.classes),
            scratch: Scratch::new(&layout.convolutions),
            stages: layout.convolutions.map(|layer| Stage::new(layer, rows)),
            transposed: Transposed::new(std::slice::from_ref(&layout.dense)),
            dense: layout.dense,
        }
    }

    fn forward(&mut self, values: Values<'_>, features: &[f32], rows: usize) {
        let [first, second] = &mut self.stages;
        first.forward(values, features, rows, &mut self.scratch);
        second.forward(values, &first.pooled, rows, &mut self.scratch);
        let logits = &mut self.logits[..rows * self.dense.outputs];
        self.dense.forward(values, &second.pooled, rows, logits, &mut self.transposed);
    }

    /// The images' logits: (R, classes).
    pub(crate) fn predict(&mut self, values: Values<'_>, features: &[f32], rows: usize) -> &[f32] {
        self.forward(values, features, rows);
        &self.logits[..rows * self.dense.outputs]
    }

    /// The loss and accuracy on these images.
    pub(crate) fn score(&mut self, values: Values<'_>, features: &[f32], labels: &[u32]) -> Score {
        let classes = self.dense.outputs;
        Score::of_logits(self.predict(values, features, labels.len()), classes, labels)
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
        let Cnn { stages: [first, second], dense, logits, scratch, .. } = self;
        let logits = &mut logits[..rows * dense.outputs];
        let nats = cross_entropy::loss_and_gradient(logits, dense.outputs, labels, scale);
        dense.gradient(&second.pooled, logits, rows, gradients);
        dense.backward(values, logits, rows, &mut second.gradient);
        second.backward(values, &first.pooled, Some(&mut first.gradient), rows, scratch, gradients);
        first.backward(values, features, None, rows, scratch, gradients);
        nats
    }
}
