//! The Muon optimizer on the GPU. Matrices of the same shape are orthogonalised together, across layers.

use std::collections::BTreeMap;
use std::ops::Range;

use driftless_shaders as shaders;

use super::arrangement::Arrangement;
use super::epilogue::Epilogue;
use super::lanes::{self, SUMS};
use super::matmul::Product;
use super::update::{NUMBERS, Outcomes};
use super::{Array, Dispatch, Gpu, Kernel};
use crate::optimizer::muon::{Block, COEFFICIENTS, iterations};

/// The most values that are orthogonalised together, unless one tensor has more. It bounds the scratch space.
const AT_ONCE: usize = 1 << 26;

/// The norm of a matrix that is being orthogonalised. With a norm of 1, its values would be too small for f16.
const NORM: f32 = 256.0;

/// Matrices of one shape that lie in one binding.
struct Group {
    rows: usize,
    columns: usize,
    /// The values that are bound.
    window: Range<usize>,
    /// For each matrix where it begins in the window, and how far its rows are apart, in vectors.
    places: Vec<[u32; 2]>,
}

/// The arrays that the groups use one after another.
struct Scratch {
    /// (count, rows, columns), twice.
    x: Array,
    next: Array,
    /// (count, side, side): the smaller of the two products of a matrix with itself, and its polynomial.
    square: Array,
    polynomial: Array,
    /// Two more of that size, for iterations that are taken at once.
    spare: [Array; 2],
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
    let groups = groups(blocks, arrangement, arrays[0], gpu.most_bound().min(AT_ONCE));
    let len = |each: &dyn Fn(&Group) -> usize| {
        groups.iter().map(|group| group.places.len() * each(group)).max().unwrap_or(0)
    };
    let array = |name, each: &dyn Fn(&Group) -> usize| gpu.operands(name, len(each));
    let scratch = Scratch {
        x: array("Muon's matrices", &|group| group.rows * group.columns),
        next: array("Muon's next matrices", &|group| group.rows * group.columns),
        square: array("Muon's squares", &|group| group.side().pow(2)),
        polynomial: array("Muon's polynomials", &|group| group.side().pow(2)),
        spare: [(); 2].map(|()| {
            array("Muon's products", &|group| {
                if group.iterations(gpu)[0] > 1 { group.side().pow(2) } else { 0 }
            })
        }),
        squares: gpu.array("Muon's norms", len(&Group::shares)),
    };
    groups.iter().flat_map(|group| group.dispatches(gpu, &scratch, outcomes, momentum_of, arrays)).collect()
}

/// Groups the matrices by their shape, within windows of at most `most` values that lie in one buffer of `array`.
fn groups(blocks: &[Block], arrangement: &Arrangement, array: &Array, most: usize) -> Vec<Group> {
    let by_place: BTreeMap<usize, &Block> = blocks
        .iter()
        .flat_map(|block| arrangement.parts(block.range.clone()).map(move |(_, place)| (place, block)))
        .collect();
    let mut groups: Vec<Group> = Vec::new();
    let mut window = None;
    for (place, block) in by_place {
        let end = place + block.range.len();
        let start = window.filter(|start| array.pieces(*start..end, most).count() == 1);
        let start = *window.insert(start.unwrap_or(place - place % Array::ALIGNMENT));
        let &Block { rows, columns, matrices, .. } = block;
        let is_same =
            |group: &Group| (group.window.start, group.rows, group.columns) == (start, rows, columns);
        let index = groups.iter().position(is_same).unwrap_or_else(|| {
            groups.push(Group { rows, columns, window: start..end, places: Vec::new() });
            groups.len() - 1
        });
        let places = (0..matrices).map(|i| [place - start + i * columns, columns * matrices]);
        groups[index].places.extend(places.map(|place| place.map(|values| (values / 4) as u32)));
        groups[index].window.end = end;
    }
    groups
}

impl Group {
    fn side(&self) -> usize {
        self.rows.min(self.columns)
    }

    fn iterations(&self, gpu: &Gpu) -> &'static [usize] {
        iterations(self.rows, self.columns, gpu.f16)
    }

    /// The workgroups that share a matrix in the kernels around the iterations.
    fn shares(&self) -> usize {
        (self.rows * self.columns / 4).div_ceil(1024).min(256)
    }

    fn sized(&self, kernel: Kernel) -> Kernel {
        kernel
            .and(shaders::MUON)
            .with("ROWS", self.rows)
            .with("VECTORS", self.columns / 4)
            .with("SHARES", self.shares())
    }

    fn dispatches(
        &self,
        gpu: &Gpu,
        scratch: &Scratch,
        outcomes: &Outcomes,
        momentum_of: f32,
        arrays: [&Array; 3],
    ) -> Vec<Dispatch> {
        let Scratch { x, next, squares, .. } = scratch;
        let [parameters, momentum, gradients] =
            arrays.map(|array| array.part(self.window.start, self.window.len()));
        let places = gpu.array("Muon's places", 2 * self.places.len());
        gpu.write(&places, 0, &self.places);
        let each = [self.shares() as u32, self.places.len() as u32, 1];
        let summing = |name, file| {
            self.sized(lanes::kernel(gpu, name, 256, &[SUMS, file])).with_float("MOMENTUM", momentum_of)
        };
        let begin = summing("muon_begin", shaders::MUON_BEGIN);
        let scale = summing("muon_scale", shaders::MUON_SCALE)
            .with_float("NORM", NORM)
            .with_stored("matrices", x.all());
        let end = Kernel::new("muon_end", &[NUMBERS, shaders::MUON_END]).with_stored("matrices", x.all());
        let end = self.sized(end).with_float("LENGTH", (self.rows.max(self.columns) as f32).sqrt() / NORM);
        let buffers = [places.all(), gradients, momentum, outcomes.outcomes(), squares.all(), x.all()];
        let mut dispatches =
            vec![gpu.dispatch(&begin, &buffers[..5], each), gpu.dispatch(&scale, &buffers, each)];
        let (mut x, mut next) = (x, next);
        for count in self.iterations(gpu) {
            dispatches.extend(self.iterate(gpu, scratch, *count, x, next));
            std::mem::swap(&mut x, &mut next);
        }
        let buffers = [places.all(), x.all(), parameters, outcomes.numbers(), outcomes.outcomes()];
        dispatches.push(gpu.dispatch(&end, &buffers, each));
        dispatches
    }

    /// `next` = `count` Newton-Schulz iterations of `x`. A tall matrix is multiplied from the right, so nothing is
    /// transposed.
    fn iterate(&self, gpu: &Gpu, scratch: &Scratch, count: usize, x: &Array, next: &Array) -> Vec<Dispatch> {
        let (batch, side, tall) = (self.places.len(), self.side(), self.rows > self.columns);
        let symmetric = |depth| Product { batch, is_symmetric: true, ..Product::new(side, side, depth) };
        let multiply = |product: Product, a: &Array, b: &Array, into: &Array| {
            product.dispatch(gpu, a.all(), b.all(), Epilogue::Replace { into: into.all(), scale: 1.0 })
        };
        let Scratch { square, polynomial: total, spare: [latest, free], .. } = scratch;
        let polynomial = |into: &Array| {
            let epilogue =
                Epilogue::Polynomial { into: into.all(), square: square.all(), coefficients: COEFFICIENTS };
            symmetric(side).dispatch(gpu, square.all(), square.all(), epilogue)
        };
        let of_itself =
            if tall { symmetric(self.rows).a_transposed() } else { symmetric(self.columns).b_transposed() };
        let unscaled = Epilogue::Replace { into: square.all(), scale: 1.0 / (NORM * NORM) };
        let mut all = vec![of_itself.dispatch(gpu, x.all(), x.all(), unscaled), polynomial(total)];
        let (mut applied, mut total, mut free) = (total, total, free);
        for _ in 1..count {
            all.push(multiply(symmetric(side), square, applied, free));
            all.push(multiply(symmetric(side), applied, free, square));
            all.push(polynomial(latest));
            all.push(multiply(symmetric(side), latest, total, free));
            (applied, total, free) = (latest, free, total);
        }
        let (a, b) = if tall { (x, total) } else { (total, x) };
        all.push(multiply(Product { batch, ..Product::new(self.rows, self.columns, side) }, a, b, next));
        all
    }
}
