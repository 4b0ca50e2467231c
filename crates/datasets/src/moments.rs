//! Running sums over a column's numbers.

/// Sums over some numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Moments {
    pub count: u64,
    pub least: f32,
    pub most: f32,
    /// How many numbers equal `least`.
    lowest: u64,
    /// The first number, which is subtracted from all others for numerical stability.
    origin: f64,
    sum: f64,
    squares: f64,
}

impl Moments {
    pub(crate) fn add(&mut self, value: f32) {
        if self.count == 0 {
            (self.origin, self.least, self.most) = (f64::from(value), value, value);
        }
        self.count += 1;
        self.lowest = if value < self.least { 1 } else { self.lowest + u64::from(value == self.least) };
        (self.least, self.most) = (self.least.min(value), self.most.max(value));
        let away = f64::from(value) - self.origin;
        self.sum += away;
        self.squares += away * away;
    }

    pub(crate) fn mean(&self) -> f64 {
        self.origin + self.sum / self.count.max(1) as f64
    }

    /// If most numbers equal the lowest, as in a column of counts or indicators, the mean distance of the others from it. Otherwise 0.
    pub(crate) fn sparse_step(&self) -> f64 {
        let others = self.count - self.lowest;
        if (1..self.lowest).contains(&others) {
            (self.mean() - f64::from(self.least)) * self.count as f64 / others as f64
        } else {
            0.0
        }
    }

    pub(crate) fn deviation(&self) -> f64 {
        let count = self.count.max(1) as f64;
        ((self.squares - self.sum * self.sum / count) / count).max(0.0).sqrt()
    }
}
