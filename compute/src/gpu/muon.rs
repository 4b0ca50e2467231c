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
use crate::optimizer::muon::{Block, COEFFICIENTS, ITERATIONS};

/// The most values that are orthogonalised together, unless one tensor has more. It bounds the scratch space.
const AT_ONCE: usize = 1 << 26;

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
    let array = |name, each: fn(&Group) -> usize| {
        gpu.array(name, groups.iter().map(|group| group.places.len() * each(group)).max().unwrap_or(0))
    };
    let scratch = Scratch {
        x: array("Muon's matrices", |group| group.rows * group.columns),
        next: array("Muon's next matrices", |group| group.rows * group.columns),
        square: array("Muon's squares", |group| group.rows.min(group.columns).pow(2)),
        polynomial: array("Muon's polynomials", |group| group.rows.min(group.columns).pow(2)),
        squares: array("Muon's norms", Group::shares),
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
    fn shares(&self) -> usize {
        (self.rows * self.columns / 4).div_ceil(256)
    }

    fn sized(&self, kernel: Kernel) -> Kernel {
        kernel.with("ROWS", self.rows).with("VECTORS", self.columns / 4)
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
            self.sized(lanes::kernel(gpu, name, 256, &[SUMS, file])).with("SHARES", self.shares())
        };
        let begin = summing("muon_begin", shaders::MUON_BEGIN).with_float("MOMENTUM", momentum_of);
        let scale = summing("muon_scale", shaders::MUON_SCALE);
        let end = Kernel::new("muon_end", &[NUMBERS, shaders::MUON_END]);
        let end = self.sized(end).with_float("LENGTH", (self.rows.max(self.columns) as f32).sqrt());
        let begin_buffers = [places.all(), gradients, momentum, outcomes.outcomes(), x.all(), squares.all()];
        let mut dispatches = vec![
            gpu.dispatch(&begin, &begin_buffers, each),
            gpu.dispatch(&scale, &[squares.all(), x.all()], each),
        ];
        let (mut x, mut next) = (x, next);
        for _ in 0..ITERATIONS {
            dispatches.extend(self.iteration(gpu, scratch, x, next));
            std::mem::swap(&mut x, &mut next);
        }
        let buffers = [places.all(), x.all(), parameters, outcomes.numbers(), outcomes.outcomes()];
        dispatches.push(gpu.dispatch(&end, &buffers, each));
        dispatches
    }

    /// `next` = one Newton-Schulz iteration of `x`. A tall matrix is multiplied from the right, so nothing is
    /// transposed.
    fn iteration(&self, gpu: &Gpu, scratch: &Scratch, x: &Array, next: &Array) -> [Dispatch; 3] {
        let batch = self.places.len();
        let (side, long) = (self.rows.min(self.columns), self.rows.max(self.columns));
        let tall = self.rows > self.columns;
        let [first, second, third] = COEFFICIENTS;
        let Scratch { square, polynomial, .. } = scratch;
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
