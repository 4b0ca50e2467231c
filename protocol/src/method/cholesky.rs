//! The Cholesky factorization of an information matrix that may be singular.

/// A coefficient depends on the earlier ones if less than this share of its information is its own, ...
const TOLERANCE: f64 = 1e-10;
/// ... or if that is as small as the rounding of the sums.
const FLOOR: f64 = 1e-11;

/// The place of an entry in a symmetric matrix, of which the lower triangle is stored by rows.
pub fn packed(one: usize, other: usize) -> usize {
    let row = one.max(other);
    row * (row + 1) / 2 + one.min(other)
}

/// A lower triangular factor. The column of a dependent coefficient is zero.
#[derive(Debug)]
pub struct Cholesky {
    size: usize,
    factor: Vec<f64>,
}

impl Cholesky {
    /// Factors a [`packed`] matrix with `size` rows.
    pub fn new(matrix: &[f64], size: usize) -> Cholesky {
        let mut factor = vec![0.0; packed(size, 0)];
        for row in 0..size {
            for column in 0..=row {
                let at = packed(row, column);
                let known: f64 =
                    (0..column).map(|k| factor[packed(row, k)] * factor[packed(column, k)]).sum();
                let (rest, pivot) = (matrix[at] - known, factor[packed(column, column)]);
                if row == column && rest > FLOOR.max(TOLERANCE * matrix[at]) {
                    factor[at] = rest.sqrt();
                } else if pivot > 0.0 {
                    factor[at] = rest / pivot;
                }
            }
        }
        Cholesky { size, factor }
    }

    /// Whether this coefficient has no information beyond that of the earlier ones.
    pub fn is_dependent(&self, at: usize) -> bool {
        self.factor[packed(at, at)] == 0.0
    }

    /// Solves the system without the dependent coefficients, which get zero.
    pub fn solve(&self, right: &[f64]) -> Vec<f64> {
        let mut solution = vec![0.0; self.size];
        let free = || (0..self.size).filter(|at| !self.is_dependent(*at));
        for at in free() {
            let known: f64 = (0..at).map(|k| self.factor[packed(at, k)] * solution[k]).sum();
            solution[at] = (right[at] - known) / self.factor[packed(at, at)];
        }
        for at in free().rev() {
            let known: f64 = (at + 1..self.size).map(|k| self.factor[packed(k, at)] * solution[k]).sum();
            solution[at] = (solution[at] - known) / self.factor[packed(at, at)];
        }
        solution
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_column_is_left_out() {
        // The second row is twice the first. Without it, the system is 4a + 2c = 10 and 2a + 5c = 17.
        let factor = Cholesky::new(&[4.0, 8.0, 16.0, 2.0, 4.0, 5.0], 3);
        assert_eq!([0, 1, 2].map(|at| factor.is_dependent(at)), [false, true, false]);
        assert_eq!(factor.solve(&[10.0, 20.0, 17.0]), [1.0, 0.0, 3.0]);
    }
}
