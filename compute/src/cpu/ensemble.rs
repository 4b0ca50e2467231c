//! What differs in the backward pass of an MLP that holds an ensemble.

use super::matmul::{Matrix, Write, multiply};
use super::mlp::loss_and_gradient;
use super::reduce::{add_bias, add_column_sums};
use super::{Gradients, Values};
use crate::model::Dense;

/// The last layer. A member's output is the bias plus its share of the weights, times the number of members.
pub(super) struct Heads<'a> {
    pub layer: &'a Dense,
    pub members: usize,
    pub labels: &'a [u32],
    pub scale: f32,
}

impl Heads<'_> {
    /// Returns the mean of the members' summed losses. Its gradient, times `scale`, goes into `gradients` for the layer's parameters, and
    /// into `running` for its `input`. `out` (R, outputs) is overwritten.
    pub(super) fn gradient(
        &self,
        values: Values<'_>,
        input: &[f32],
        out: &mut [f32],
        running: &mut [f32],
        gradients: &mut Gradients<'_, '_>,
    ) -> f64 {
        let Dense { inputs, outputs, weight, bias } = self.layer;
        let (rows, width, members) = (self.labels.len(), inputs / self.members, self.members as f32);
        let (mut nats, mut of_weight, mut of_bias) = (0.0, vec![0.0; weight.len()], vec![0.0; bias.len()]);
        for first in (0..*inputs).step_by(width) {
            let units = Matrix::new(&input[first..], rows, width, *inputs);
            let weights = Matrix::new(&values.parameters[weight.clone()][first..], *outputs, width, *inputs);
            multiply(out, *outputs, Write::Replace, members, units, weights.transposed());
            add_bias(out, &values.parameters[bias.clone()]);
            nats += loss_and_gradient(out, self.labels, self.scale / members);
            add_column_sums(out, &mut of_bias);
            let out = Matrix::new(out, rows, *outputs, *outputs);
            multiply(&mut of_weight[first..], *inputs, Write::Replace, members, out.transposed(), units);
            multiply(&mut running[first..], *inputs, Write::Replace, members, out, weights);
        }
        gradients.of(weight).copy_from_slice(&of_weight);
        let [mut vector] = gradients.of_vectors([bias]);
        vector.iter_mut().zip(of_bias).for_each(|(sum, value)| *sum += value);
        nats / f64::from(members)
    }
}

/// Zeroes the entries of a square matrix with this `side` that connect different members.
pub(super) fn keep_blocks(matrix: &mut [f32], side: usize, members: usize) {
    let width = side / members;
    for (unit, row) in matrix.chunks_mut(side).enumerate() {
        let first = unit / width * width;
        row[..first].fill(0.0);
        row[first + width..].fill(0.0);
    }
}

#[cfg(test)]
mod tests {
    use crate::{Batch, CpuEngine, EngineOptions, MlpShape, Optimizer, Sgd, TrainedShape};

    fn gradient(shape: TrainedShape, parameters: &[f32], labels: &[u32]) -> (f32, Vec<f32>) {
        let options = EngineOptions { threads: 1, batch: 3, optimizer: Optimizer::Sgd(Sgd::default()) };
        let (mut engine, mut into) = (CpuEngine::new(shape, options).unwrap(), vec![0.0; parameters.len()]);
        engine.write(0..parameters.len(), parameters);
        let features = [0.5, -1.0, 1.5, 0.25, -0.75, 2.0];
        (engine.gradient(Batch::Rows { features: &features, labels }, &mut into).unwrap(), into)
    }

    /// Each member is also trained as a plain MLP of two units, whose gradients other tests check.
    #[test]
    fn an_ensemble_has_the_mean_of_its_members_losses_and_gradients() {
        for (classes, labels) in [(1, [0.5_f32, -1.0, 2.0].map(f32::to_bits)), (3, [2, 0, 1])] {
            let shape = |hidden| TrainedShape::from(MlpShape { inputs: 2, hidden, layers: 2, classes });
            // Where a member's parameters lie in the whole, and the factor between the two.
            let places = |member: usize| {
                let (m, last) = (2 * member, 32);
                let hidden = [
                    2 * m,
                    2 * m + 1,
                    2 * m + 2,
                    2 * m + 3,
                    8 + m,
                    9 + m,
                    12 + 5 * m,
                    13 + 5 * m,
                    16 + 5 * m,
                    17 + 5 * m,
                    28 + m,
                    29 + m,
                ];
                let head =
                    (0..classes).flat_map(move |class| [0, 1].map(|unit| (last + 4 * class + m + unit, 2.0)));
                hidden
                    .map(|at| (at, 1.0))
                    .into_iter()
                    .chain(head)
                    .chain((0..classes).map(move |class| (last + 4 * classes + class, 1.0)))
            };
            let mut whole = vec![0.0_f32; 32 + 5 * classes];
            places(0).chain(places(1)).for_each(|(at, _)| whole[at] = (at * 7 % 11) as f32 / 10.0 - 0.1);
            let (mut loss, mut expected) = (0.0, vec![0.0; whole.len()]);
            for member in 0..2 {
                let own: Vec<f32> = places(member).map(|(at, factor)| whole[at] * factor).collect();
                let (nats, found) = gradient(shape(2), &own, &labels);
                loss += nats / 2.0;
                places(member)
                    .zip(found)
                    .for_each(|((at, factor), value)| expected[at] += value * factor / 2.0);
            }
            let (nats, found) = gradient(shape(4).with_members(2), &whole, &labels);
            assert!((nats - loss).abs() < 1e-5, "{nats} {loss}");
            assert!(expected.iter().filter(|value| **value != 0.0).count() > 20);
            assert!(
                found.iter().zip(&expected).all(|(found, exact)| (found - exact).abs() < 1e-5),
                "{found:?} {expected:?}"
            );
        }
    }
}
