//! Uploads batches to the GPU. Each replaces the previous one. If a batch is smaller than a pass, the unused rows are
//! ignored.

use super::cross_entropy::NO_TARGET;
use super::embedding::Inputs;
use super::{Array, Gpu};
use crate::cpu::Score;
use crate::engine::{Batch, EngineError};
use crate::model::MlpShape;

/// Samples of the kind that the model trains on.
#[derive(Debug)]
pub(super) enum Samples {
    Texts(Texts),
    Rows(Rows),
}

impl Samples {
    /// Sends a batch, which the engine has checked.
    pub(super) fn send(&mut self, gpu: &Gpu, batch: Batch<'_>) {
        match (self, batch) {
            (Samples::Texts(texts), Batch::Tokens(tokens)) => texts.inputs.write(gpu, tokens, texts.context),
            (Samples::Rows(rows), Batch::Rows { features, labels }) => rows.send(gpu, features, labels),
            _ => {}
        }
    }
}

/// Texts of T + 1 tokens.
#[derive(Debug)]
pub(super) struct Texts {
    pub inputs: Inputs,
    context: usize,
}

impl Texts {
    pub(super) fn new(gpu: &Gpu, sequences: usize, context: usize) -> Texts {
        Texts { inputs: Inputs::new(gpu, sequences * context), context }
    }
}

/// Table rows and the model's logits, both padded to whole vectors.
#[derive(Debug)]
pub(super) struct Rows {
    pub count: usize,
    pub classes: usize,
    inputs: usize,
    /// (R, inputs)
    pub features: Array,
    /// (R)
    pub labels: Array,
    /// (R, classes)
    pub logits: Array,
    /// The last uploaded features.
    sent_features: Vec<f32>,
    sent_labels: Vec<u32>,
}

impl Rows {
    pub(super) fn new(gpu: &Gpu, shape: &MlpShape, count: usize) -> Rows {
        let &MlpShape { inputs, classes, .. } = shape;
        let features = count * inputs.next_multiple_of(4);
        Rows {
            count,
            classes,
            inputs,
            features: gpu.array("features", features),
            labels: gpu.array("labels", count),
            logits: gpu.array("logits", count * classes.next_multiple_of(4)),
            sent_features: vec![0.0; features],
            sent_labels: vec![0; count],
        }
    }

    fn send(&mut self, gpu: &Gpu, features: &[f32], labels: &[u32]) {
        self.sent_features.fill(0.0);
        let places = self.sent_features.chunks_exact_mut(self.inputs.next_multiple_of(4));
        for (row, place) in features.chunks_exact(self.inputs).zip(places) {
            place[..self.inputs].copy_from_slice(row);
        }
        self.sent_labels.fill(NO_TARGET);
        self.sent_labels[..labels.len()].copy_from_slice(labels);
        gpu.write(&self.features, 0, &self.sent_features);
        gpu.write(&self.labels, 0, &self.sent_labels);
    }

    /// The loss and accuracy after a forward pass. There are few logits, so the CPU reads and scores them.
    pub(super) fn score(&self, gpu: &Gpu) -> Result<Score, EngineError> {
        let width = self.classes.next_multiple_of(4);
        let mut logits = vec![0.0_f32; self.count * width];
        gpu.read(&self.logits, 0..logits.len(), &mut logits)?;
        let mut total = Score::default();
        for (logits, label) in logits.chunks_exact(width).zip(&self.sent_labels) {
            if *label != NO_TARGET {
                total = total + Score::of_logits(&logits[..self.classes], self.classes, &[*label]);
            }
        }
        Ok(total)
    }
}
