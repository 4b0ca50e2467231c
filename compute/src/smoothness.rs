//! The smoothness constant of a logistic regression, from which EF21's step size is derived.

use crate::model::LogisticShape;

/// The iteration stops when the smaller eigenvalues have shrunk to this relative size.
const TOLERANCE: f64 = 1e-13;

impl LogisticShape {
    /// The smoothness constant L on the rows `features` (m, inputs), to a relative 1e-9: the largest eigenvalue of X^T
    /// X / 4m, plus twice the regularization.
    ///
    /// The time is cubic in the smaller of m and the number of inputs.
    ///
    /// # Panics
    /// If `features` is empty or not a whole number of rows.
    #[must_use]
    pub fn smoothness(&self, features: &[f32]) -> f64 {
        assert!(
            !features.is_empty() && features.len().is_multiple_of(self.inputs),
            "the features must be one or more whole rows"
        );
        let rows = features.len() / self.inputs;
        largest_eigenvalue(gram(features, self.inputs)) / (4.0 * rows as f64)
            + 2.0 * f64::from(self.regularization)
    }
}

/// A square matrix, row-major.
struct Square {
    values: Vec<f64>,
    side: usize,
}

/// X^T X, or X X^T if it is smaller: both have the same eigenvalues but for zeros.
fn gram(features: &[f32], inputs: usize) -> Square {
    let rows = features.len() / inputs;
    let side = rows.min(inputs);
    // Vector i of the smaller kind: a row, or a column.
    let value = |vector: usize, place: usize| {
        let (row, column) = if rows < inputs { (vector, place) } else { (place, vector) };
        f64::from(features[row * inputs + column])
    };
    let product = |i: usize, j: usize| (0..rows.max(inputs)).map(|k| value(i, k) * value(j, k)).sum::<f64>();
    Square { values: (0..side * side).map(|place| product(place / side, place % side)).collect(), side }
}

/// By squaring a matrix whose eigenvalues are not negative over and over, scaled to a trace of 1: with t_k the trace
/// before the k-th scaling, the largest eigenvalue is the product of all t_k^(1 / 2^k). Once the trace of a square stays 1,
/// one eigenvalue is left, and all further factors are 1. Rounding errors of the k-th square count 1 / 2^k.
fn largest_eigenvalue(mut matrix: Square) -> f64 {
    let (mut logarithm, mut share) = (0.0, 1.0);
    // With equal eigenvalues the trace never converges, but after 60 squarings the remaining factors are below
    // rounding error.
    for _ in 0..60 {
        let trace: f64 = matrix.values.iter().step_by(matrix.side + 1).sum();
        if trace == 0.0 {
            return 0.0;
        }
        logarithm += share * trace.ln();
        share *= 0.5;
        if share < 0.5 && (trace - 1.0).abs() < TOLERANCE {
            break;
        }
        matrix.values.iter_mut().for_each(|value| *value /= trace);
        matrix = square(&matrix);
    }
    logarithm.exp()
}

/// A symmetric matrix times itself.
fn square(matrix: &Square) -> Square {
    let side = matrix.side;
    let mut values = vec![0.0; side * side];
    for (row, into) in matrix.values.chunks_exact(side).zip(values.chunks_exact_mut(side)) {
        for (factor, other) in row.iter().zip(matrix.values.chunks_exact(side)) {
            into.iter_mut().zip(other).for_each(|(into, value)| *into += factor * value);
        }
    }
    Square { values, side }
}
