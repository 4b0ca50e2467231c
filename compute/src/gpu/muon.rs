//! The Muon optimizer on the GPU. Matrices of the same shape are orthogonalised together, across layers.

use std::collections::BTreeMap;

use driftless_shaders as shaders;

use super::arrangement::Arrangement;
use super::epilogue::Epilogue;
use super::lanes::{self, SUMS};
use super::matmul::Product;
use super::update::{NUMBERS, Outcomes};
use super::{Array, Dispatch, Gpu, Kernel};
use crate::optimizer::muon::{Block, COEFFICIENTS, ITERATIONS};

/// Matrices of one shape.
struct Group<'a> {
    gpu: &'a Gpu,
    rows: usize,
    columns: usize,
    count: usize,
    /// For each matrix where it begins, and how far its rows are apart, in vectors.
    places: Array,
    /// (count, rows, columns), twice.
    x: Array,
    next: Array,
    /// (count, side, side): the smaller of the two products of a matrix with itself, and its polynomial.
    square: Array,
    polynomial: Array,
    /// (count, shares)
    squares: Array,
}

/// All dispatches of Muon's part of a step, over parameters, momentum and gradients.
pub(super) fn dispatches(
    gpu: &Gpu,
    blocks: &[Block],
    arrangement: &Arrangement,
    outcomes: &Outcomes,
    momentum_of: f32,
    arrays: [&Array; 3],
) -> Vec<Dispatch> {
    let mut groups: BTreeMap<(usize, usize), Vec<[u32; 2]>> = BTreeMap::new();
    for block in blocks {
        let stride = block.columns * block.matrices / 4;
        for (part, place) in arrangement.parts(block.range.clone()) {
            debug_assert_eq!(part, block.range);
            let places = (0..block.matrices).map(|i| [(place + i * block.columns) / 4, stride]);
            let group = groups.entry((block.rows, block.columns)).or_default();
            group.extend(places.map(|place| place.map(|value| value as u32)));
        }
    }
    let of = |((rows, columns), places): ((usize, usize), Vec<[u32; 2]>)| {
        Group::new(gpu, rows, columns, &places).dispatches(outcomes, momentum_of, arrays)
    };
    groups.into_iter().flat_map(of).collect()
}

impl<'a> Group<'a> {
    fn new(gpu: &'a Gpu, rows: usize, columns: usize, places: &[[u32; 2]]) -> Group<'a> {
        let (count, side) = (places.len(), rows.min(columns));
        let array = |name, len| gpu.array(name, count * len);
        let there = array("muon's places", 2);
        gpu.write(&there, 0, places);
        Group {
            gpu,
            rows,
            columns,
            count,
            places: there,
            x: array("muon's matrices", rows * columns),
            next: array("muon's next matrices", rows * columns),
            square: array("muon's squares", side * side),
            polynomial: array("muon's polynomials", side * side),
            squares: array("muon's norms", (rows * columns / 4).div_ceil(256)),
        }
    }

    fn shares(&self) -> usize {
        (self.rows * self.columns / 4).div_ceil(256)
    }

    fn sized(&self, kernel: Kernel) -> Kernel {
        kernel.with("ROWS", self.rows).with("VECTORS", self.columns / 4)
    }

    fn dispatches(
        &self,
        outcomes: &Outcomes,
        momentum_of: f32,
        [parameters, momentum, gradients]: [&Array; 3],
    ) -> Vec<Dispatch> {
        let Group { gpu, places, x, next, squares, .. } = self;
        let each = [self.shares() as u32, self.count as u32, 1];
        let summing = |name, file| {
            self.sized(lanes::kernel(gpu, name, 256, &[SUMS, file])).with("SHARES", self.shares())
        };
        let begin = summing("muon_begin", shaders::MUON_BEGIN).with_float("MOMENTUM", momentum_of);
        let scale = summing("muon_scale", shaders::MUON_SCALE);
        let end = Kernel::new("muon_end", &[NUMBERS, shaders::MUON_END]);
        let end = self.sized(end).with_float("LENGTH", (self.rows.max(self.columns) as f32).sqrt());
        let from = [places, gradients, momentum].map(Array::all);
        let begin_buffers = [&from[..], &[outcomes.outcomes(), x.all(), squares.all()]].concat();
        let mut dispatches = vec![
            gpu.dispatch(&begin, &begin_buffers, each),
            gpu.dispatch(&scale, &[squares.all(), x.all()], each),
        ];
        let (mut x, mut next) = (x, next);
        for _ in 0..ITERATIONS {
            dispatches.extend(self.iteration(x, next));
            std::mem::swap(&mut x, &mut next);
        }
        let buffers = [places.all(), x.all(), parameters.all(), outcomes.numbers(), outcomes.outcomes()];
        dispatches.push(gpu.dispatch(&end, &buffers, each));
        dispatches
    }

    /// `next` = one Newton-Schulz iteration of `x`. A tall matrix is multiplied from the right, so nothing is
    /// transposed.
    fn iteration(&self, x: &Array, next: &Array) -> [Dispatch; 3] {
        let (gpu, batch) = (self.gpu, self.count);
        let (side, long) = (self.rows.min(self.columns), self.rows.max(self.columns));
        let tall = self.rows > self.columns;
        let [first, second, third] = COEFFICIENTS;
        let (square, polynomial) = (&self.square, &self.polynomial);
        let of_itself = match tall {
            true => Product::new(side, side, long).a_transposed(),
            false => Product::new(side, side, long).b_transposed(),
        };
        let into = Epilogue::Replace { into: square.all(), scale: 1.0 };
        let schulz = Epilogue::Polynomial {
            into: polynomial.all(),
            square: square.all(),
            coefficients: [first, second, third],
        };
        let product = Product { batch, ..Product::new(self.rows, self.columns, side) };
        let (a, b) = if tall { (x, polynomial) } else { (polynomial, x) };
        [
            Product { batch, ..of_itself }.dispatch(gpu, x.all(), x.all(), into),
            Product { batch, ..Product::new(side, side, side) }.dispatch(
                gpu,
                square.all(),
                square.all(),
                schulz,
            ),
            product.dispatch(gpu, a.all(), b.all(), Epilogue::Replace { into: next.all(), scale: 1.0 }),
        ]
    }
}
