//! The log-likelihood of a site's rows, its first two derivatives, and the scores of single records.

use driftless_datasets::Encoded;
use driftless_protocol::method::cholesky::packed;

use crate::design::{Design, Family};
use crate::selection::Row;

/// The terms of a row that are not zero, in ascending order.
pub(crate) type Terms = [(usize, f64)];

/// What a model makes of one row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fitted {
    pub record: u32,
    /// What rows are ranked by.
    pub risk: f64,
    pub expected: f64,
    pub observed: f64,
}

/// The sums over some rows at some coefficients.
#[derive(Debug)]
pub(crate) struct Likelihood {
    pub log: f64,
    pub score: Vec<f64>,
    pub information: Vec<f64>,
    /// The sum of the outer products of the records' scores, if that is wanted. It is the middle of the sandwich estimator.
    pub products: Option<Vec<f64>>,
    pub fitted: Vec<Fitted>,
}

pub(crate) fn dot(terms: &Terms, coefficients: &[f64]) -> f64 {
    terms.iter().map(|(at, value)| value * coefficients[*at]).sum()
}

/// Adds `weight` times the outer product of the `terms` to the block of a packed matrix that begins at `row` and `column`.
pub(crate) fn add_product(matrix: &mut [f64], (row, column): (usize, usize), weight: f64, terms: &Terms) {
    for (count, (at, value)) in terms.iter().enumerate() {
        let line = &mut matrix[packed(row + at, 0) + column..];
        let others = if row == column { &terms[..=count] } else { terms };
        others.iter().for_each(|(other, factor)| line[*other] += weight * value * factor);
    }
}

/// The values of a vector that are not zero.
pub(crate) fn sparse(vector: &[f64]) -> Vec<(usize, f64)> {
    vector.iter().copied().enumerate().filter(|(_, value)| *value != 0.0).collect()
}

impl Likelihood {
    pub(crate) fn zero(size: usize, wants_products: bool) -> Likelihood {
        let matrix = vec![0.0; packed(size, 0)];
        let products = wants_products.then(|| matrix.clone());
        Likelihood { log: 0.0, score: vec![0.0; size], information: matrix, products, fitted: Vec::new() }
    }

    /// Adds the score of one record, and clears it.
    pub(crate) fn add_record(&mut self, score: &mut [f64]) {
        if let Some(products) = &mut self.products {
            add_product(products, (0, 0), 1.0, &sparse(score));
        }
        self.score.iter_mut().zip(score).for_each(|(sum, own)| *sum += std::mem::take(own));
    }

    /// The sums of a linear, logistic or multinomial model. A linear one has half the negative squared error as its log-likelihood.
    pub(crate) fn of(
        design: &Design,
        table: &Encoded,
        rows: &[Row],
        coefficients: &[f64],
        wants_products: bool,
    ) -> Likelihood {
        let (width, mut sums) = (design.width, Likelihood::zero(coefficients.len(), wants_products));
        let (mut terms, mut means, mut score) = (Vec::new(), Vec::new(), vec![0.0; coefficients.len()]);
        for record in rows.chunk_by(|one, next| one.record == next.record) {
            for Row { index, record } in record.iter().copied() {
                design.terms(table.row(index), &mut terms);
                means.clear();
                means.extend(coefficients.chunks(width).map(|equation| dot(&terms, equation)));
                let (label, is_linear) = (table.labels[index], design.family == Family::Linear);
                let observed = |equation: usize| match is_linear {
                    true => f64::from(f32::from_bits(label)),
                    false => f64::from(label as usize == equation + 1),
                };
                sums.log += if is_linear {
                    -(observed(0) - means[0]).powi(2) / 2.0
                } else {
                    softmax(&mut means, label as usize)
                };
                for (equation, mean) in means.iter().enumerate() {
                    terms.iter().for_each(|(at, value)| {
                        score[equation * width + at] += (observed(equation) - mean) * value
                    });
                    for (other, other_mean) in means[..=equation].iter().enumerate() {
                        let weight =
                            if is_linear { 1.0 } else { mean * (f64::from(other == equation) - other_mean) };
                        add_product(&mut sums.information, (equation * width, other * width), weight, &terms);
                    }
                }
                let (expected, observed) = (means.iter().sum(), (0..means.len()).map(observed).sum());
                sums.fitted.push(Fitted { record, risk: expected, expected, observed });
            }
            sums.add_record(&mut score);
        }
        sums
    }
}

/// Turns the log odds against the first class into probabilities, and returns the log probability of this `class`.
fn softmax(logits: &mut [f64], class: usize) -> f64 {
    let largest = logits.iter().copied().fold(0.0, f64::max);
    let log_total =
        largest + logits.iter().chain([&0.0]).map(|logit| (logit - largest).exp()).sum::<f64>().ln();
    let own = class.checked_sub(1).map_or(0.0, |equation| logits[equation]);
    logits.iter_mut().for_each(|logit| *logit = (*logit - log_total).exp());
    own - log_total
}
